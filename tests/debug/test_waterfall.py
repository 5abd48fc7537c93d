"""A trace and a diagram fit their screen, and folding hides nothing that matters."""

from __future__ import annotations

import re

import pytest

from tests.debug.planted import Plan, PlantedRun, Work, Worker
from zactor.cli.commands.trace import trace
from zactor.cli.output.waterfall import WaterfallText
from zactor.debug.display.diagram_steps import steps_of_request
from zactor.debug.request.folding import folded, shared_node, unfolded
from zactor.debug.runs.run import RunFolder
from zactor.view.diagram import as_text


def fan_out(folder, steps):
    run = PlantedRun(folder, {"a": "p"} | {f"w{index}": "q" for index in range(len(steps))})
    calls = tuple(Plan(f"w{index}", step) for index, step in enumerate(steps))
    return run, run.read(run.work(Plan("a", calls=calls, is_parallel=True)))


def lines_of(run, request, columns=100):
    return list(WaterfallText(request, run.traces().contents, columns, is_whole=False).lines(folded(request), ""))


def test_alike_branches_and_failures_are_counted_and_the_slow_branch_stays(tmp_path):
    _, request = fan_out(tmp_path, [*[""] * 10, "sleep", *[""] * 10, "raise", "raise", "raise"])

    rows = folded(request).rows

    assert [(row.message.target, row.times) for row in rows] == [("a", 1), ("w0", 20), ("w10", 1), ("w21", 3)]
    assert sum(1 + len(row.folded) for row in rows) == len(unfolded(request).rows) == 25


@pytest.mark.parametrize(("count", "is_folded"), [(7, False), (8, True)])
def test_fewer_than_eight_branches_are_all_shown(tmp_path, count, is_folded):
    assert bool(folded(fan_out(tmp_path, [""] * count)[1]).folds) == is_folded


def test_a_deep_request_fits_each_width_and_keeps_its_culprit(tmp_path):
    run = PlantedRun(tmp_path, {f"n{index}": "p" for index in range(40)})
    plan = Plan("n39", "sleep")
    for index in reversed(range(39)):
        plan = Plan(f"n{index}", calls=(plan,))
    request = run.read(run.work(plan))
    steps = steps_of_request(RunFolder(tmp_path), folded(request))

    for columns in (40, 60, 80, 100, 120):
        lines = lines_of(run, request, columns)
        assert max(map(len, [*lines, *as_text(steps, columns)])) <= columns
        assert any("n39" in line and "|zzz" in line for line in lines)
        assert columns < 80 or len(lines) <= 40


def test_answers_keep_their_secrets_and_fields_stay_text(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})

    text = "\n".join(lines_of(run, run.read(run.ask("a", Worker.token("\x1b[2J\x9b")))))

    assert "and answered ***" in text
    assert text.replace("\n", "").isprintable()


def test_the_sibling_behind_which_the_path_has_waited_keeps_its_row(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    calls = tuple(Plan("b", "sleep" if index == 6 else "") for index in range(12))
    request = run.read(run.work(Plan("a", calls=calls, is_parallel=True)))

    assert request.reasons[0].part.sort == "mailbox"
    assert request.reasons[0].part.message.id in [row.message.id for row in folded(request).rows]


def test_a_counted_row_shows_only_what_its_messages_share(tmp_path):
    run, different = fan_out(tmp_path, [""] * 10)
    same = run.read(run.work(Plan("a", calls=(Plan("w0"),) * 10)))

    assert re.search(r"x Work\(\.\.\.\) = 7 .* w\* ", "\n".join(lines_of(run, different)))
    assert re.search(r"x Work\(plan=.* w0 ", "\n".join(lines_of(run, same)))


@pytest.mark.parametrize(("second", "place"), [("w/0", "w/0"), ("w/1", "w/*, first at w/0")])
def test_counted_errors_of_several_replicas_are_not_put_down_to_one(tmp_path, second, place):
    run, request = fan_out(tmp_path, [""])
    request.events = [{"level": "error", "node": node, "event": "jammed", "hlc": 1} for node in ("w/0", second)]

    assert lines_of(run, request)[-1] == f"2 x error at {place}: jammed"


def test_the_list_of_requests_fits_columns_in_a_pipe(tmp_path, monkeypatch, capsys):
    fan_out(tmp_path, [""])
    monkeypatch.setenv("COLUMNS", "50")

    trace(run=str(tmp_path))

    assert max(map(len, capsys.readouterr().out.splitlines())) <= 50


def test_a_deep_message_is_shown_with_its_first_cause_and_its_nearest_ones(tmp_path):
    run = PlantedRun(tmp_path, {f"n{index}": "p" for index in range(10)})
    plan = Plan("n9")
    for index in reversed(range(9)):
        plan = Plan(f"n{index}", calls=(plan,))
    last = run.read(run.work(plan)).messages[-1]

    waterfall = folded(run.read(last.id))

    assert [shared_node(row) for row in waterfall.rows] == ["n0", "n4", "n5", "n6", "n7", "n8", "n9"]
    assert waterfall.folds == {"causes": 3}


def test_an_inner_message_keeps_its_row_if_it_has_a_notable_part_of_the_path(tmp_path):
    run = PlantedRun(tmp_path, dict.fromkeys("abcd", "p"))
    calls = (Plan("b", "sleep"), Plan("c"), Plan("d", "sleep", "sleep"))
    request = run.read(run.work(Plan("a", "sleep", "sleep", calls)))
    for message in request.messages[1:]:
        message.is_inner = True
        message.kind = "raft.AppendEntries"  # no message with the name of the request counts as inner

    assert [row.message.target for row in folded(request).rows] == ["a", "b", "d"]


def test_the_folds_of_a_finished_request_do_not_grow_with_the_ticks_that_it_has_started(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"}, balancer="front")
    number = run.ask("front", Work(plan=Plan("a", "sleep")), seconds=0.1)
    run.ask("front", Work(plan=Plan("a", "hang")), seconds=0.5)  # so the balancer goes on ticking
    folds = folded(run.read(number)).folds

    run.virtual.run(seconds=5)

    assert folded(run.read(number)).folds == folds
