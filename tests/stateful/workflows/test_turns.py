"""One execution without a node: its rows, its turns at the limits, and what a check says of other code. Pure."""

from __future__ import annotations

import asyncio
import functools
import itertools
import re

import pytest

from tests.stateful.workflows.kinds import Go, Left, Place, Scripted, charge, fee, script
from zactor import GetStatus, Ref, Refused, new_arguments
from zactor.stateful.durable.durable_asks import answer_of, failure_of
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.workflows import history, python_marks, turns
from zactor.stateful.workflows.arrivals import AnswerArrival, CancelArrival, StepArrival
from zactor.stateful.workflows.capacity import RESERVE_ENTRIES, RESERVE_SIZE, RESULTS_SIZE_MAX, HistoryFull
from zactor.stateful.workflows.checking import RunCheck
from zactor.stateful.workflows.history import ENTRIES_MAX, RETURNED, SIZE_MAX, RunHeader, RunTurn, stored
from zactor.stateful.workflows.instances import new_execution
from zactor.stateful.workflows.stored_runs import StoredRun
from zactor.values.storing.stored import dumps

ENTITY = object.__new__(Scripted)
ENTITY._cell = None
PATCH = "put the change under"
UPGRADE = "if you have removed"


def begun(code, **fields):
    script[:] = [lambda self, _go: code(self)]
    execution = new_execution(ENTITY, "runs:1", "")
    for name, value in fields.items():
        setattr(execution, name, value)
    execution.turn(turn := RunTurn(0, history.STARTED, 0, dumps(Go())))
    return execution, turn


def checked(new, *olds, status="running", error="", signals=()):
    rows = [stored(begun(old)[1]) for old in olds]
    script[:] = [lambda self, _go: new(self)]
    check = RunCheck("runs", ENTITY)
    for row in rows:
        check.add(StoredRun("1", RunHeader(status, error=error), [row], list(signals)))
    return check


def paying(self, *cents, function=charge, **named):
    return self.gather(self.sleep(1), self.step(function, *cents, **named))


def test_a_refusal_says_what_the_history_did_what_the_code_does_and_the_ways_on():
    keep = [r"to let these runs .* self.step\(new_arguments\(charge\)", UPGRADE]
    for new, did, does, advice in [
        (lambda self: self.sleep(1), "did `charge`", "waits for `sleep` LINE", []),
        (lambda self: {}[1], "did `sleep`", "raises KeyError: 1 LINE", []),
        (lambda self: self.continue_as_new(Go()), "did `sleep`", "ends", []),
        (lambda self: asyncio.Event().wait(), "did `sleep`", "waits for its tasks", []),
        (lambda self: asyncio.get_running_loop().stop(), "went on", "fails: a run cannot use .* LINE", []),
        (lambda self: self.gather(paying(self, 1), self.step(fee)), "waited for `sleep`", "does `fee` LINE", []),
        (lambda self: paying(self, cents=2), "did `charge`", "gives it another value as argument 1 LINE", keep),
        (lambda self: paying(self, 1, more=2), "did `charge`", "gives it other arguments LINE", keep),
        (paying, "did `charge`", "gives it other arguments LINE", keep),
    ]:
        text = re.sub(r"\(?test_turns.py:\d+\)?", "LINE", checked(new, lambda self: paying(self, 1)).objection())
        first = f"1 run of runs {did} here; the new code {does}; the old line was LINE; see"
        assert re.fullmatch("\n".join(f"{line}.*" for line in (first, *advice, PATCH)), text), text


def test_a_check_names_five_differences_and_none_that_has_parked_its_run_already():
    olds = [lambda self, function=each: self.step(function) for each in (int, str, len, min, max, abs)]
    check = checked(paying, *olds, error="the run did")
    assert (check.objection().splitlines()[5], check.checked, check.only_parked) == (
        "1 more differ in other ways",
        6,
        False,
    )
    assert checked(paying, *olds, status="parked").only_parked
    assert not checked(paying, *olds, status="parked", error="the run did").objection()
    unread = [((1, Go.wire), dumps(Go()))]
    assert not checked(paying, *olds, status="done", signals=unread).objection()
    text = checked(paying, paying, signals=unread).objection()
    assert re.fullmatch(f".*the signal Go is still queued.* in Scripted; see.*\n{UPGRADE}.*\nor wait until.*", text)


def test_new_code_may_add_the_first_draw_of_a_turn_or_remove_all_draws():
    for new, old in itertools.permutations([paying, lambda self: self.rng.random() and paying(self)]):
        assert not checked(new, old).objection()


def test_a_turn_has_at_most_a_hundred_warnings():
    execution, _ = begun(lambda self: self.gather(*(self.step(print, asyncio.Event()) for _ in range(101))))
    assert len(execution.loop.warnings) == 100


def test_a_check_tries_only_the_waiting_results_of_open_calls_on_their_new_types():
    execution, turn = begun(lambda self: self.gather(self.ask(Ref("other"), Left()), self.step(charge)))
    ask, step = execution.keyed
    turn.commands[0].result_type = turn.commands[1].result_type = 1
    ended = functools.partial(StepEnded, step="", key=step, attempt=1, body=dumps(1))
    harmless = [CancelArrival(), *map(StepArrival, (ended(key="gone"), ended(has_failed=True)))]
    harmless.append(AnswerArrival(failure_of(ask, Refused())))
    for more in ([], [StepArrival(ended())], [AnswerArrival(answer_of(ask, Place, "text"))]):
        check = RunCheck("runs", ENTITY)
        check.add(StoredRun("1", RunHeader("parked"), [stored(turn)], [], arrivals=list(map(stored, harmless + more))))
        assert bool(check.objection()) == bool(more)


def test_a_row_has_the_function_of_a_step_once_and_a_type_only_for_a_declared_result():
    def calls(self):
        self.tell(Ref("other"), GetStatus())
        steps = [self.step(each, cents=1) for each in (charge, new_arguments(new_arguments(charge)), dict)]
        return self.gather(*steps, self.ask(Ref("other"), Left()), self.ask(Ref("other"), GetStatus()))

    execution, turn = begun(calls)
    *commands, _mark = turn.commands
    functions = ["", f"{charge.__module__}.", "=", "builtins.", "", "zactor.workflows.messages:GetStatus"]
    assert [each.function for each in commands] == functions
    assert [each.result_type and True for each in commands] == [None, True, True, 0, True, True]
    assert (commands[1].arguments, list(execution.open)) == (commands[2].arguments, [1, 2, 3, 4, 5])


@pytest.mark.parametrize(
    ("name", "most", "is_cancelled", "text"),
    [
        ("size", SIZE_MAX, False, "MiB"),
        ("size", RESULTS_SIZE_MAX + RESERVE_SIZE, True, "MiB"),
        ("length", ENTRIES_MAX - 1, False, "entries"),
        ("length", ENTRIES_MAX + RESERVE_ENTRIES - 1, True, "entries"),
    ],
)
def test_commands_fit_up_to_the_limits_and_a_cancelled_run_has_a_reserve(name, most, is_cancelled, text):
    begun(lambda self: self.sleep(1), is_cancelled=is_cancelled, **{name: most})
    with pytest.raises(HistoryFull, match=f"{text}, which is the most"):
        begun(lambda self: asyncio.wait_for(asyncio.sleep(1), 1), is_cancelled=is_cancelled, **{name: most + 1})


def test_a_full_history_drops_only_the_results_that_no_code_waits_for_and_has_room_for_its_end():
    execution, turn = begun(lambda self: (self.ask(Ref("other"), Left()), self.step(charge))[1])
    ask, step = execution.keyed.values()

    def kept(key=step.key, attempt=1):
        found = turns.step_turn(
            execution, StepEnded(step="", key=key, attempt=attempt, body=b"result"), None, 0, {}.get
        )
        return found is not None and found.body == b"result"

    assert [kept("unknown"), kept(attempt=2)] == [False, False]
    for excess, state in itertools.product((0, 1), ("running", "cancelled", "ended")):
        execution.size = SIZE_MAX + excess
        execution.is_cancelled = step.is_abandoned = state == "cancelled"
        execution.ending.has_ended = state == "ended"
        is_answered = turns.answer_turn(execution, ask, answer_of(ask.key, Left, 1), 0).event == RETURNED
        assert kept() == is_answered == (not excess or state == "running")
    execution.size = RESULTS_SIZE_MAX - len(stored(turn))
    assert turns.row_of(execution, turn) == (stored(turn), len(stored(turn)))
    execution.is_live, execution.size = True, SIZE_MAX // 2
    assert execution.should_continue_as_new
    assert turns.row_of(*begun(lambda self: self.gather(), size=RESULTS_SIZE_MAX))


def test_another_python_may_order_the_variables_of_a_lambda_with_a_loop_otherwise(monkeypatch):
    def code(items, factor, offset=0):
        return lambda self: self.gather(
            self.step(lambda more: [each * factor + more for each in items], offset), self.step(lambda: 1)
        )

    with monkeypatch.context() as patch:
        patch.setattr(python_marks, "THIS_VERSION", "3.12" if python_marks.THIS_VERSION == "3.11" else "3.11")
        run = StoredRun("1", RunHeader("running"), [stored(begun(code([1], 2))[1])], [])
    for values, is_refused in (((2, [1]), False), ((3, [1]), True), (([1], 0, 2), True)):
        begun(code(*values))
        (check := RunCheck("runs", ENTITY)).add(run)
        assert bool(check.objection()) == is_refused, values
