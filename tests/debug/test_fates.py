"""Each message of a request has its true fate, also if it hangs, never left, or has crashed its process."""

from __future__ import annotations

import json
import re

import msgspec
import pytest

from tests.debug.planted import Plan, PlantedRun, Work, Worker
from zactor.debug.crashes import Reports
from zactor.debug.display.diagram_steps import steps_of
from zactor.debug.request.listing import failed_ones, requests_in
from zactor.debug.request.running import running_at_end
from zactor.debug.request.sentences import note_of
from zactor.debug.runs.run import RunFolder
from zactor.errors import DiskFull
from zactor.message import format_id

pytestmark = pytest.mark.costly


def drawn_notes(run, traces):
    (run.folder / "trial.json").write_bytes(msgspec.json.encode(traces.trial or {}))
    whole = RunFolder(run.folder)
    whole.spans.clear()
    return [step.text for step in steps_of(whole, range(len(whole.messages))) if step.sort == "note"]


def fates(request):
    return [each.fate for each in request.messages]


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize(
    ("step", "seconds", "expected"),
    [
        ("", 1, ["answered", "answered"]),
        ("refuse", 1, ["answered", "refused"]),
        ("raise", 1, ["answered", "failed"]),
        ("hang", 1, ["running", "running"]),
        ("hang", 7, ["answered", "failed"]),
    ],
)
def test_an_ask_has_one_fate_wherever_its_receiver_lives(tmp_path, process, step, seconds, expected):
    run = PlantedRun(tmp_path, {"a": "p", "b": process})
    number = run.work(Plan("a", calls=(Plan("b", step),)), seconds)

    traces = run.traces(is_trial=True)
    request = run.read(number, traces)

    assert fates(request) == expected
    unusual = [each for each in request.messages if each.fate not in ("answered", "refused")]
    assert drawn_notes(run, traces) == [note_of(each) for each in unusual]


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize(("seconds", "expected"), [(2, ["running", "waiting"]), (7, ["answered", "failed"])])
def test_an_ask_behind_a_hanging_handler_names_it(tmp_path, process, seconds, expected):
    run = PlantedRun(tmp_path, {"a": "p", "b": process, "c": process})
    run.client.say("b", Work(plan=Plan("b", "hang")))
    run.virtual.run(seconds=0.1)
    number = run.work(Plan("a", calls=(Plan("b"),)), seconds)
    run.work(Plan("c"), 0.1)

    request = run.read(number, run.traces(is_trial=True))

    assert fates(request) == expected
    assert '"hang"' in request.reasons[0].part.message.text


def test_asks_that_never_left_have_rows(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.virtual.pause("q")
    number = run.work(Plan("a", calls=(Plan("b"),) * 3, is_parallel=True))

    assert fates(run.read(number, run.traces(is_trial=True))) == ["running", "waiting", "waiting", "waiting"]


def test_an_ask_that_never_arrived_is_listed_by_its_asker(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.work(Plan("a", calls=(Plan("b"),)))
    run.virtual.pause("q")
    run.work(Plan("a", calls=(Plan("b"),)), 7)

    listed = [(each.node, each.outcome) for each in requests_in(run.traces(), "Work")]

    assert listed == [("a", "ok"), ("b", "ok"), ("a", "ok"), ("b", "failed")]


def test_a_crash_is_that_of_the_running_handler_and_not_of_the_last_message(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "p", "c": "p"})
    deadly = run.work(Plan("a", "sleep", "die"), 0.1)
    victim = run.work(Plan("b", "hang"), 0.1)
    done = run.work(Plan("c"))

    found = [(each.fate, each.note) for each in (run.read(number).subject for number in (deadly, victim, done))]

    assert found == [
        ("crashed", "p died in this handler: killed by signal 11"),
        ("crashed", "p died while this handler waited: killed by signal 11"),
        ("answered", ""),
    ]
    reports = Reports(run.folder, "zactor")
    report = reports.write(reports.crashes()[0]).read_text()
    assert f"\nMessage\n  {format_id(deadly)} " in report
    notes = [f"CRASHED: {note}" for _, note in found[:2]]
    assert re.findall("CRASHED.*", report) == drawn_notes(run, run.traces()) == notes


def test_a_process_that_dies_between_turns_blames_no_message(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    run.client.say("a", Work(plan=Plan("a")))
    run.virtual.run(seconds=1)
    run.virtual.on_death()
    traces = run.traces()

    assert running_at_end(run.folder / "p.1.rec") is None
    assert fates(run.read(traces.last_of("Work"))) == ["handled"]


def test_a_failed_request_is_preferred_to_a_hidden_failure_and_to_a_refusal(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    for plan in (Plan("a", "refuse"), Plan("a", calls=(Plan("b", "raise"),)), Plan("a", "raise")):
        number = run.work(plan)
        run.work(Plan("a"))

        assert [each.id for each in failed_ones(requests_in(run.traces()))] == [number]


def test_a_node_that_has_only_started_runs_no_handler(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})

    run.virtual.processes["p"].kernel.life.add("late", Worker)

    assert running_at_end(tmp_path / "p.1.rec") is None


@pytest.mark.parametrize(("launcher_ahead_s", "incarnation", "words"), [(-60, 1, "p died"), (60, 0, "still running")])
def test_a_wrong_clock_neither_hides_a_crash_nor_invents_one(tmp_path, launcher_ahead_s, incarnation, words):
    run = PlantedRun(tmp_path, {"a": "p"})
    number = run.work(Plan("a", "die"))
    log = run.folder / "@launcher.jsonl"
    end = json.loads(log.read_text())
    log.write_text(log.read_text().replace(str(end["hlc"]), str(end["hlc"] + launcher_ahead_s * 10**9)))
    fields = {"hlc": end["hlc"], "process": "p", "because": end["because"], "incarnation": incarnation}
    run.virtual.logs.append(("error", "p", "process_crashed", fields))
    traces = run.traces()
    traces.is_running = True

    assert words in run.read(number, traces).subject.note


@pytest.mark.parametrize(("is_witnessed", "sort"), [(True, "code"), (False, "unknown")])
def test_a_turn_without_end_is_own_code_only_if_the_process_was_seen_to_run(tmp_path, is_witnessed, sort):
    run = PlantedRun(tmp_path, {"a": "p"})
    number = run.work(Plan("a", "die"))
    log = run.folder / "@launcher.jsonl"
    stamp = json.loads(log.read_text())["hlc"]
    log.write_text(log.read_text().replace(str(stamp), str(stamp + 10**10)))
    fields = {"hlc": stamp + (10**9 if is_witnessed else -(10**9)), "process": "p"}
    run.virtual.logs.append(("info", "a", "process_blocked", fields))

    assert run.read(number).reasons[0].part.sort == sort


@pytest.mark.parametrize(("how", "fate"), [("full disk", "unknown"), ("cut", "unknown"), ("paused", "lost")])
def test_a_message_after_the_end_of_a_recording_is_lost_only_if_that_recording_is_whole(tmp_path, how, fate):
    run = PlantedRun(tmp_path, {"a": "q", "b": "p"})
    run.work(Plan("a", calls=(Plan("b"),)))
    if how == "full disk":
        run.recorders["p"]._stop(DiskFull("No space left on device"))
    elif how == "cut":
        run.recorders["p"].close()
    else:
        run.virtual.pause("p")
    number = run.work(Plan("a", "hold b"))
    run.virtual.on_death()

    assert fates(run.read(number)) == ["answered", fate]


def test_a_tell_whose_handler_hangs_is_still_running(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    run.client.say("a", Work(plan=Plan("a", "hang")))
    run.virtual.run(seconds=1)
    traces = run.traces(is_trial=True)

    assert fates(run.read(traces.last_of("Work"), traces)) == ["running"]


def test_a_tell_is_not_called_handled_if_the_log_that_would_show_its_failure_is_gone(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    for _ in range(2):
        run.client.say("a", Work(plan=Plan("a")))
        run.virtual.run(seconds=1)
    stamp = run.virtual.processes["p"].wall_ns() - 1500 * 10**6
    (tmp_path / "p.older.jsonl").write_bytes(msgspec.json.encode({"hlc": stamp, "event": "log_rotated"}) + b"\n")

    messages = RunFolder(tmp_path).messages

    assert [each.outcome for each in requests_in(run.traces())] == ["unknown", "ok"]
    assert [messages.ending_of(row).outcome for row in range(2)] == ["unknown", "handled"]
