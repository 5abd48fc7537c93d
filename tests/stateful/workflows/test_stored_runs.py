"""The stored parts of a run: its commands, the arrivals that wait, and its retention. Pure."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.stateful.workflows.kinds import Declined, Go
from zactor import GetStatus, RunStatus, Table
from zactor.clocks.hlc import WALL_MASK
from zactor.stateful.durable import outbox
from zactor.stateful.durable.durable_asks import AskAnswered, answer_of, failure_of
from zactor.stateful.durable.entries import with_shapes
from zactor.stateful.durable.step_jobs import PAUSE_NS_MAX, StepEnded, step_options
from zactor.stateful.workflows import arrivals, history
from zactor.stateful.workflows.arrivals import (
    AnswerArrival,
    Arrived,
    AskAgainArrival,
    Backlog,
    CancelArrival,
    StepArrival,
)
from zactor.stateful.workflows.calls import ask_class_of
from zactor.stateful.workflows.capacity import SentAmounts
from zactor.stateful.workflows.history import RunCommand, RunHeader, RunTurn, read_turn, stored
from zactor.stateful.workflows.recorded_state import state_without_places
from zactor.stateful.workflows.retention import RetentionLoss, expiry_ns, has_late_alarm
from zactor.stateful.workflows.value_migration import RunTables, migrated
from zactor.values.storing.stored import dumps

SECOND_NS = 10**9
NOW_NS = 1000 * SECOND_NS & WALL_MASK
CHARGE = RunCommand(history.STEP, "charge", "", "shop.py:1", function="shop.")


def result(key: str) -> StepArrival:
    return StepArrival(StepEnded(step="charge", key=key, attempt=1, body=b""))


@pytest.mark.parametrize("change", [{"sort": history.ASK}, {"name": "refund"}, {"target": "a"}, {"function": "b."}])
def test_a_command_differs_by_its_sort_name_target_or_function_and_not_by_its_line(change) -> None:
    assert not CHARGE.is_same_as(replace(CHARGE, **change))
    assert CHARGE.is_same_as(replace(CHARGE, place="shop.py:2"))


def test_shortened_functions_are_spelled_out_as_they_were() -> None:
    functions = ["shop.", "", "shop.", "mail.", "shop.", "shop.", "", "mail."]
    commands = [replace(CHARGE, function=each) for each in functions]

    history.shorten_functions(commands)
    history.spell_out_functions(commands)

    assert [each.function for each in commands] == functions


@pytest.mark.parametrize("number", range(3))
def test_commands_are_numbered_across_turns_without_their_patches(number: int) -> None:
    patch = replace(CHARGE, sort=history.PATCH)
    turns = [[patch, CHARGE], [], [CHARGE, patch, CHARGE]]
    rows = {index: stored(RunTurn(0, history.RETURNED, 0, b"", commands=each)) for index, each in enumerate(turns)}

    history.set_result_type(rows, number, 77)

    steps = [each for row in rows.values() for each in read_turn(row).commands if each.sort == history.STEP]
    assert [each.result_type for each in steps] == [77 if index == number else None for index in range(3)]


def test_stored_arrivals_keep_their_times_and_their_order_and_none_replaces_another() -> None:
    table: Table[int, bytes] = Table({NOW_NS + 1: stored(result("earlier"))})
    Backlog(Arrived(NOW_NS, result(key)) for key in "ab").write(table, 0)

    read = Backlog()
    read.read(table)

    assert list(read) == [Arrived(NOW_NS, result(key), has_waited=True) for key in ("earlier", "a", "b")]


def test_a_full_run_leaves_out_only_new_results_and_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "ARRIVALS_SIZE_MAX", 10)
    new = [result("new"), AnswerArrival(AskAnswered(key="new"))]
    kept = [Arrived(NOW_NS, result("old"), has_waited=True), Arrived(NOW_NS, CancelArrival())]
    kept.append(Arrived(NOW_NS, AskAgainArrival("key")))
    table: Table[int, bytes] = Table({0: bytes(11)})

    left_out = Backlog([*(Arrived(NOW_NS, each) for each in new), *kept]).write(table, 11)

    assert (left_out, len(table)) == (new, 1 + len(kept))
    for size, run_size in ((10, 11), (11, 10)):
        assert not Backlog([Arrived(NOW_NS, new[0])]).write(Table({0: bytes(size)}), run_size)


def test_a_cancellation_overtakes_all_arrivals_once_and_leaves_their_order() -> None:
    backlog = Backlog(Arrived(NOW_NS, each) for each in (result("a"), result("b")))
    assert not backlog.has_cancellation
    backlog.extend([Arrived(NOW_NS, CancelArrival())] * 2)

    assert backlog.has_cancellation
    backlog.advance_cancellation()

    assert [each.arrival for each in backlog] == [CancelArrival(), result("a"), result("b")]


@pytest.mark.parametrize("bound", [("MESSAGES_MAX", 2), ("SIZE_MAX", 20)], ids=str)
def test_a_turn_sends_each_receiver_as_much_as_an_outbox_takes(monkeypatch, bound) -> None:
    monkeypatch.setattr(outbox, *bound)
    sent = SentAmounts()
    sent.add("ledger", 10)

    for trial in (sent.copy(), sent.copy()):
        assert [trial.add(target, 10) for target in ("ledger", "other", "ledger")] == [True, True, False]


def test_the_retention_counts_from_the_end_or_else_from_the_last_signal() -> None:
    header = RunHeader(history.DONE, ended_ns=2 * NOW_NS, signals=NOW_NS + 3, alarm_ns=7)
    unstarted = replace(header, status=history.UNSTARTED)

    assert [expiry_ns(each, 5) for each in (header, unstarted)] == [2 * NOW_NS + 5, NOW_NS + 5]
    assert expiry_ns(replace(unstarted, signals=3), 5) == 7  # version 0.2.0 stored no time with a signal
    for status, table, is_late in [("done", "_history", True), ("running", "_history", False), ("done", "own", False)]:
        late = stored(replace(header, status=status, alarm_ns=3 * NOW_NS))
        assert has_late_alarm(dumps({history.HEADER: late, table: 0}), 5) == is_late


@pytest.mark.parametrize(
    ("status", "age_ns", "expected"),
    [
        (history.DONE, 9, "earlier than before"),
        (history.DONE, 10, "erases 1 ended run"),
        (history.REFUSED, 19, "erases 1 ended run"),
        (history.WITHDRAWN, 19, "erases 1 ended run"),
        (history.DONE, 20, ""),
        (history.RUNNING, 15, ""),
        (history.PARKED, 15, ""),
    ],
)
def test_a_lower_retention_is_a_loss_just_for_the_runs_between_both_times(status, age_ns: int, expected: str) -> None:
    loss = RetentionLoss("runs", 10, NOW_NS)

    loss.add(RunHeader(status, ended_ns=NOW_NS - age_ns, signals=NOW_NS), 20)

    text = loss.loss() or loss.warning()
    assert expected in text
    assert bool(text) == bool(expected)


def test_pauses_between_attempts_double_up_to_a_minute_and_a_longer_one_stays() -> None:
    assert [step_options(9, 20, 1).pause_after(each) for each in (1, 2, 3)] == [20e9, 40e9, PAUSE_NS_MAX]
    assert [step_options(9, 90, 1).pause_after(each) for each in (1, 2)] == [90e9, 90e9]


def test_each_sort_of_arrival_outlives_a_migration_and_has_its_classes_among_the_shapes() -> None:
    answer, plain = (AnswerArrival(answer_of("0001", GetStatus, RunStatus("done"))) for _ in range(2))
    ask = replace(CHARGE, function=f"{GetStatus.__module__}:GetStatus")
    rows = [stored(RunTurn(0, history.RETRYING, 0, b"down", commands=[each])) for each in (CHARGE, ask)]
    arrivals.give_stored_form(answer, ask_class_of(dict(enumerate(rows)), "0001"))
    waiting = [arrivals.BeginArrival(dumps(Go())), answer, plain, AnswerArrival(failure_of("", Declined()))]
    tables = RunTables(rows, [], list(map(stored, [*waiting, CancelArrival()])))
    shapes = with_shapes(None, frozenset((Go, RunStatus, Declined)))

    assert migrated(tables, shapes, history.PARKED) == (tables, shapes)
    assert migrated(tables, shapes, history.WITHDRAWN)[0] == tables
    unknown = RunTables([], [((1, Go.wire), dumps(Go()).replace(b"Go", b"No"))], [])
    assert migrated(unknown, None, history.RUNNING)[0] == unknown  # a version without shapes has left it unread, too


def test_the_recorded_state_of_a_parked_run_is_that_of_0_6_which_stored_no_cause() -> None:
    old = {history.HEADER: stored(RunHeader(history.PARKED))}
    before, now = dumps(old), dumps(old | {history.CAUSE: "key"})

    assert state_without_places([now], now) == state_without_places([before], before)
    rows = [(b"", dumps(stored(RunTurn(0, history.STARTED, 0, b"", commands=each)))) for each in ([], [CHARGE])]
    assert state_without_places(rows[:1], now) != state_without_places(rows[1:], now)
