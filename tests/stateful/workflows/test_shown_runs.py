"""What `state list`, `state get` and the viewer show of stored runs. Pure."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import astuple, replace

from zactor.deploys.code.loaded_code import checksum_of
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.durable.stored_errors import stored_error
from zactor.stateful.workflows import cli_runs, history, run_reports, stored_runs
from zactor.stateful.workflows.arrivals import StepArrival
from zactor.stateful.workflows.history import RAISED, RETRYING, RETURNED, STEP, RunCommand, RunHeader, RunTurn, stored
from zactor.stateful.workflows.stored_runs import StoredRun
from zactor.stateful.workflows.viewer.run_details import details_of
from zactor.stateful.workflows.viewer.run_list import RunFilter, RunList
from zactor.values.storing.stored import dumps

CHARGE = RunCommand(STEP, "charge", "", "a.py:1", function="shop.")
TELL = RunCommand(history.TELL, "Note", "log", "a.py:1")
ASK = RunCommand(history.ASK, "Left", "stock", "a.py:1", 9)
SLEEP = RunCommand(history.SLEEP, "", "", "a.py:1", 5)
MARKS = [RunCommand(history.PATCH, name, "", "") for name in ("fee", "$python 3.11")]
DOWN = stored_error(OSError("down"))


def start(*commands, at_ns=1, waits_for="charge", place="a.py:1"):
    return RunTurn(at_ns, history.STARTED, 0, dumps(1), 0, list(commands), waits_for, place, dumps("x" * 1998))


def run_of(status, *turns, key="1", **header):
    return StoredRun(key, RunHeader(status, **header), list(map(stored, turns)), [])


def details(run, files=()):
    return details_of(run, Entries({}), dict(files), "zactor", "shop", 0)


TURNS = [
    start(*MARKS, CHARGE, TELL, ASK, SLEEP, RunCommand(STEP, "mail", "", "")),
    RunTurn(2, RAISED, 4, DOWN),
    RunTurn(3, history.CANCELLED, 0, b"", commands=[RunCommand(history.RECEIVE, "Go", "", "")]),
    RunTurn(4, RETURNED, 5, dumps(7)),
    RunTurn(5, RETRYING, 0, b"slow", 2, waits_for="charge", place="a.py:1"),
]
RUNS = [
    run_of("done", start(), key="old", ended_ns=8),
    run_of("done", start(), key="new", ended_ns=9),
    run_of("running", start(waits_for="sleep"), key="sleeps"),
    run_of("running", start(waits_for="receive Go", at_ns=2), key="waits"),
    run_of("running", start(at_ns=3), key="pays"),
    run_of("running", *TURNS, key="retries"),
    run_of("running", start(waits_for="nothing but a cancellation", at_ns=5, place=""), key="stuck"),
    run_of("parked", key="bug", started_ns=6, place="a.py:2", error="KeyError"),
    run_of("", key="early"),
]


def test_each_command_is_shown_with_its_own_outcome():
    run = run_of("running", *TURNS)
    assert [(*astuple(each)[:5], each.function, each.value, len(each.attempts)) for each in details(run).history] == [
        ("start", 1, "done", 1, 0, "", "1", 0),
        ("patched fee", 1, "done", 1, 0, "", "", 0),
        ("charge", 1, "waiting", 0, 0, "shop.charge", "", 1),
        ("tell Note", 1, "done", 1, 0, "", "", 0),
        ("ask Left", 1, "open", 0, 10, "", "", 0),
        ("sleep", 1, "open", 0, 6, "", "", 0),
        ("mail", 1, "failed", 2, 0, "mail", "OSError: down", 0),
        ("cancel", 3, "done", 3, 0, "", "", 0),
        ("receive Go", 3, "done", 4, 0, "", "7", 0),
    ]
    report = run_reports.run_report(run, is_whole=False)
    entries = [[each[name] for name in each if name not in ("at", "ended", "place")] for each in report.pop("history")]
    assert entries[:4] == [["start", 1], ["patched fee"], ["charge", "shop.charge", 1, "slow"], ["tell Note", "log"]]
    assert entries[5:] == [["sleep", "5ns"], ["mail", "OSError: down"], ["cancel"], ["receive Go", 7]]
    assert report == {"status": "running", "place": "a.py:1", "waits_for": "charge"}
    assert run_reports.run_report(run_of(""), is_whole=False) == {"status": "not started", "history": []}
    assert run_reports.described(replace(run, signals=[((1, "shop.Go"), dumps(7))]))["signals"] == [{"Go": 7}]


@pytest.mark.parametrize(("command", "first"), [(CHARGE, "waiting"), (ASK, "waiting"), (SLEEP, "open")])
def test_a_running_run_waits_for_all_calls_of_its_line_and_only_for_its_last_sleep(command, first):
    turn = start(command, command, replace(command, place="a.py:2"), waits_for=str(command))
    for status, states in {"running": [first, "waiting", "open"], "parked": ["open"] * 3}.items():
        assert [each.state for each in details(run_of(status, turn)).history[1:]] == states


def test_the_page_of_a_run_has_its_outcome_its_arrivals_and_the_commands_for_its_status():
    ends = [StepEnded(step="a", key="", attempt=1, body=each, has_failed=each is DOWN) for each in (DOWN, dumps(1))]
    parked = replace(run_of("parked", error="x" * 400), arrivals=[stored(StepArrival(each)) for each in ends])
    pages = [details(run) for run in (parked, run_of("running"), run_of("running", *TURNS), run_of("done", start()))]
    assert [list(page.commands)[:-2] for page in pages] == [["Retry", "Cancel"], ["Cancel"], ["Cancel"], []]
    assert [(len(page.row.error), len(page.result)) for page in pages] == [(400, 0), (0, 0), (4, 0), (0, 2000)]
    assert [each.name for each in pages[0].arrivals] == ["error of a", "result of a"]
    assert details(run_of("done", replace(start(), outcome=dumps("x" * 1999)))).result.endswith("(2,001 characters)")


def test_code_is_shown_only_from_the_one_unchanged_file_of_that_name(tmp_path):
    (file := tmp_path / "a.py").write_text("pass")
    files = {str(file): checksum_of(str(file)), "/extra.py": 0}
    run, older = (run_of("running", start(at_ns=file.stat().st_ctime_ns - age_ns)) for age_ns in (0, 1))
    assert details(run, files).source.text == ["pass"]
    assert details(older, files).source.text == details(run, {str(file): 0}).source.text == []
    assert details(run, files | {"/other/a.py": 0}).source is None
    assert details(run_of("running", start(place="a.py:")), files).source is None


def test_a_step_with_the_name_sleep_is_listed_before_runs_that_sleep():
    step = RunCommand(STEP, "sleep", "", "a.py:2", function="time.")
    later = RunTurn(3, RETURNED, 1, dumps(None), waits_for="sleep", place="a.py:2")
    runs = RunList(0)

    runs.add([run_of("running", start(SLEEP, waits_for="sleep"), key="sleeps")])
    runs.add([run_of("running", start(step, CHARGE), later, key="hangs")])

    page = runs.page(RunFilter())
    assert [row.key for row in page.rows] == ["hangs", "sleeps"]
    assert [line.place for line in page.lines] == ["a.py:2", "a.py:1"]


def test_the_list_has_trouble_first_and_keeps_to_its_filter():
    runs = RunList(0)
    runs.add(RUNS)
    for wanted, keys in [
        (RunFilter(), "retries stuck bug pays sleeps waits new old early"),
        (RunFilter(status="not started"), "early"),
        (RunFilter(place="a.py:1", waits_for="charge"), "retries pays"),
        (RunFilter(place="a.py:2"), "bug"),
        (RunFilter(waits_for="nothing but a cancellation"), "stuck"),
        (RunFilter(q=" W"), "waits new"),
    ]:
        assert [row.key for row in runs.page(wanted).rows] == keys.split()
    page = runs.page(RunFilter())
    assert [(row.attempts, row.error) for row in page.rows[:3]] == [(1, "slow"), (0, ""), (0, "KeyError")]
    assert [astuple(line)[3:] for line in page.lines] == [(3, 2, 1), (5, 1, 1), (6, 1, 1), (1, 1, 0), (2, 1, 0)]


def test_runs_are_counted_by_line_with_their_lowest_key(monkeypatch, capsys):
    async def pages(*_given):
        yield RUNS

    monkeypatch.setattr(cli_runs, "stored_runs", pages)
    monkeypatch.setattr(cli_runs, "is_workflow", lambda *_: True)
    assert asyncio.run(cli_runs.keys_of_runs(None, "jobs", "done", 1, [])) == ["new", "old"]
    for prefix, as_json in (("", False), ("pa", True)):
        cli_runs.show_counts(asyncio.run(cli_runs.count_runs(None, "jobs", prefix, 1, [])), as_json=as_json)
    *lines, as_json = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert lines[1:3] == ["1 parked a.py:2 - bug", "2 running a.py:1 charge pays"]
    assert lines[6:] == ["2 done - - new", "1 not started - - early", "bug is parked at a.py:2: KeyError"]
    assert as_json.endswith('"pays"}')


def test_the_timer_of_a_run_is_named_by_the_wait_that_ends_then():
    for status, alarm_ns, purpose in [
        ("running", 4, "a check that no step or ask was lost"),
        ("running", 6, "the end of `sleep` at a.py:1"),
        ("running", 7, "the next attempt of a step"),
        ("running", 10, "the timeout of `ask Left` at a.py:1"),
        ("cancelled", 6, "the end of its retention"),
    ]:
        report = run_reports.run_report(run_of(status, *TURNS, alarm_ns=alarm_ns), is_whole=True)
        assert report["$timers"][0]["for"] == purpose


def test_a_long_history_keeps_its_ends_its_open_calls_and_its_last_errors():
    def shown(tells, *, is_whole=False):
        turns = [start(TELL, TELL, *[CHARGE] * 8, *[TELL] * tells), RunTurn(2, RETRYING, 2, b"slow")]
        turns += [RunTurn(2, RAISED, number, DOWN) for number in range(4, 9)]
        turns += [RunTurn(2, RETURNED, number, dumps(1)) for number in (2, 3)]
        return run_reports.run_report(run_of("running", *turns), is_whole=is_whole)["history"]

    assert (len(shown(9)), len(shown(10, is_whole=True)), len(shown(10))) == (20, 21, 16)
    assert shown(10)[3] == {"left_out": {"charge": 2}, "with_errors": 1, "hint": "--all shows these"}
    assert shown(10)[10] == {"left_out": {"tell Note": 5}, "hint": "--all shows these"}


def test_a_hold_says_what_each_run_would_do_next(monkeypatch):
    monkeypatch.setattr(stored_runs, "run_of", lambda _key, run: run)
    moves = [stored_runs.next_move("", run) for run in (None, run_of("running"), run_of("parked"), run_of("done"))]
    assert moves == ["goes on", "goes on", "is parked", "answers its askers, or ends its retention"]
