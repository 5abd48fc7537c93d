"""The steps of a durable actor: what their functions get, how their ends come back, and what their runner knows."""

from __future__ import annotations

import asyncio
import functools
import math
import operator
import sys
from contextvars import Context
from unittest import mock

import pytest

from tests.stateful.durable.harness import Doer, Ground, Plain, see
from tests.stateful.durable.shapes import JOURNAL, KEYED, only_in
from zactor import ActorFailed, Attempt, Cancelled, Message, on
from zactor.kernel.versions import read_body
from zactor.recording.values import LostValue
from zactor.stateful.durable import step_traces
from zactor.stateful.durable.attempt_hooks import HookedFunction, hooks_of
from zactor.stateful.durable.attempts import BY_NAME, traits_of
from zactor.stateful.durable.durable_asks import DurableAsk, key_of_ask, wrapped
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.envelopes import FORMS
from zactor.stateful.durable.kept_conversion import converted
from zactor.stateful.durable.lost_steps import ALONE, EXCUSED, HELD, IN_COMPANY
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.durable.step_jobs import StepEnded, StepJob, StepsInterrupted, step_name
from zactor.stateful.durable.step_runner import StepRunner
from zactor.stateful.durable.steps import StepDue, StepDueByPermit
from zactor.stateful.durable.stored_errors import stored_error
from zactor.values.storing.stored import dumps

pytestmark = pytest.mark.costly


class Strict(Message[None]):
    result: str | None
    error: str


class Loose(Message[None]):
    error: str | None
    result: str = "default"


class Stepper(Doer):
    @on
    def ended(self, message: Strict | Loose) -> None:
        self.seen.append((message.result, message.error))


async def work(seconds: float, idempotency_key: str, *, attempt: Attempt) -> str:
    attempt.emit(idempotency_key)
    await asyncio.sleep(seconds)
    attempt.check()
    if idempotency_key == "fails":
        raise OSError("no")
    if idempotency_key == "quits":
        raise Cancelled("nobody has asked for that")
    if idempotency_key == "cancels":
        raise asyncio.CancelledError
    return idempotency_key


@pytest.mark.parametrize(
    ("values", "named", "seen"),
    [
        ((0, "own"), {"then": Strict, "timeout_s": math.inf}, ("own", "")),
        ((0,), {"then": Loose, "idempotency_key": "named"}, ("named", None)),
        ((0, "own"), {"then": Strict(result="", error="kept")}, ("own", "kept")),
        ((0, "fails"), {"then": Strict}, (None, "OSError: no")),
        ((0, "fails"), {"then": Loose}, ("default", "OSError: no")),
        ((0, "quits"), {"then": Strict}, (None, "RuntimeError: the function raised Cancelled")),
        ((0, "cancels"), {"then": Strict}, (None, "CallCancelled: the coroutine was cancelled")),
        ((math.inf,), {"then": Strict, "timeout_s": 1}, (None, "TimeoutError: the step work has not ended in 1 s")),
    ],
)
def test_the_end_of_a_step_fills_one_field_and_leaves_the_other_as_given_or_empty(values, named, seen):
    ground = Ground(p={"a": Stepper})
    ground.call(lambda actor: actor.step(work, *values, **named))
    ground.run(1.5)
    assert ground.ask("self.seen") == [seen]
    assert ["key" in each for each in ground.logged("step_failed")] == [False] * (": " in str(seen))


@pytest.mark.parametrize(("name", "value"), [("then", 5), ("retries", 1.0), ("retries", 1 << 62), ("pause_s", "1s")])
def test_a_wrong_option_is_named(name, value):
    with pytest.raises(ActorFailed, match=f"{name}(=| is ){value!r}; expected"):
        Ground(p={"a": Stepper}).call(lambda actor: actor.step(work, **{"then": Strict, name: value}))


def test_a_result_whose_handler_is_gone_is_parked():
    ground = Ground(p={"a": Stepper})
    ground.call(lambda actor: actor.step(work, 0.5, then=Strict))
    ground.deploy(type(Doer)("Stepper", (Doer,), {}))
    ground.run()
    assert "Stepper has no handler for durable.Strict any more" in ground.ask(ListAside())[0].because


def test_late_messages_about_a_step_that_is_gone_or_about_another_attempt_change_nothing():
    ground = Ground(p={"a": Stepper})
    ground.call(lambda actor: actor.step(work, 0.5, "own", then=Strict))
    for late in (
        StepDue(step="work", key="gone"),
        StepDueByPermit(step="work", key="gone", limit="crm", limit_key="", priority=0, since_ns=1, is_async=True),
        StepsInterrupted(attempts={"gone": 1}),
        StepEnded(step="work", key=ground.ask("min(self._steps)"), attempt=2, body=dumps("other")),
    ):
        ground.call(operator.methodcaller("after", 0, late))
    ground.run()
    assert (ground.ask("self.seen"), ground.ask(ListAside())) == ([("own", "")], ())


def test_a_function_that_begins_to_wait_after_a_stop_does_not_wait_for_ever(monkeypatch):
    monkeypatch.setattr("zactor.stateful.durable.attempts.STOPPED_S", 0)
    attempt = Attempt(is_stopping=True)
    attempt._asker = lambda _ask: None  # its kernel has stopped
    asyncio.run(asyncio.wait_for(attempt.interrupted(), 1))
    for call in (attempt.check, lambda: attempt.ask("a", see(1), 0)):
        with pytest.raises(Cancelled, match="stop"):
            call()


@pytest.mark.parametrize(("has_django", "has_threads"), [(False, True), (True, False), (True, True)])
def test_the_hook_of_a_coroutine_runs_in_the_thread_of_djangos_queries(monkeypatch, has_django, has_threads):
    asgiref = mock.Mock(**{"sync_to_async.return_value": mock.AsyncMock()})
    monkeypatch.setitem(sys.modules, "asgiref.sync", asgiref)
    monkeypatch.setitem(sys.modules, "django.db", mock.Mock() if has_django else None)
    unfit = staticmethod(functools.partial(asyncio.sleep, 0))
    hooks = hooks_of(type("Hooked", (), {"after_attempt": staticmethod(list), "before_attempt": unfit}))
    assert asyncio.run(HookedFunction(hooks, abs, is_async=True, has_threads=has_threads)(-1)) == 1
    assert asgiref.sync_to_async.call_args_list == [mock.call(list)] * (has_django and has_threads)


def test_the_parameters_for_key_and_attempt_are_found_through_wrappers_unless_they_are_bound():
    def decorated(function):
        return functools.wraps(function)(lambda *values: function(*values))

    bound = functools.partial(work, idempotency_key="own")
    assert traits_of(decorated(work)) == (True, 1, BY_NAME, "attempt")
    assert traits_of(decorated(lambda idempotency_key, /: None)) == (False, None, None, "")
    assert (step_name(bound), traits_of(bound)) == ("work", (True, None, BY_NAME, "attempt"))


class Owners:
    """Stands for the shell around a runner. The first letter of a step's key is the key of its owner."""

    def __init__(self) -> None:
        self.ground = Ground(q={"plain": Plain})
        self.held, self.ends, self.items = [], [], []
        self.runner = StepRunner(
            self.ground.cell("a"), lambda *effect: self.held.append(effect), lambda job, _: self.items.append(job.key)
        )

    def add(self, key: str, function=work, timeout_ns=10**10, **fields) -> StepJob:
        job = StepJob(f"a:{key[0]}", self.ends.append, "work", key, 1, function, (1,), {}, timeout_ns, **fields)
        self.runner.add(job)
        return job

    def commit(self, seconds: float = 0.01) -> list[object]:
        """Commit the turn, let time pass, and return the ends that came."""
        self.ends.clear()
        held, self.held = self.held, []
        self.ground.call(lambda _actor: [function(*values) for function, *values in held])
        self.ground.run(seconds)
        return [repr(each).split(", ")[1] if isinstance(each, StepEnded) else each.attempts for each in self.ends]


def test_an_end_comes_again_until_its_owner_has_taken_that_very_attempt():
    owners = Owners()
    runner = owners.runner
    job = owners.add("fails")
    assert (runner.has_begun("fails", 1), runner.longest_wait_ns(), owners.commit()) == (False, 0, [])
    runner.replace(owners.add("fails"))  # the runner has ignored this second job
    assert (runner.has_begun("fails", 1), runner.has_begun("fails", 2), runner.has_begun("x", 1)) == (1, 0, 0)
    attempt = job.signals
    assert owners.commit(1) == ["error='OSError: no'"]
    with pytest.raises(Cancelled):
        attempt.emit("late")
    runner.forget("fails", 2)
    owners.add("fails")
    assert (owners.commit(), owners.items, runner.keys_of("a:f")) == (["error='OSError: no'"], ["fails"], [])
    runner.forget("fails", 1)
    assert (runner.is_busy, owners.commit(), runner.is_busy) == (True, [], False)
    counts = [runner.losses_after("a:x", "work", "lost", before) for before in (EXCUSED, IN_COMPANY, HELD)]
    assert (counts, len(owners.ground.logged("step_held"))) == ([0, HELD, HELD], 1)
    owners.ground.run(20)
    owners.ground.ask("None")
    assert [runner.losses_after("a:x", "work", key, HELD) for key in ("lost", "next")] == [ALONE, HELD]
    owners.add("queued")
    for key in ("queued", "unknown"):  # before the commit
        runner.drop_queued(key)
    assert (owners.commit(1.5), runner.job_of("queued")) == ([], None)


@only_in(JOURNAL, KEYED)  # one shape for each store
def test_an_owner_withdraws_only_its_own_waiting_steps_and_none_that_outlives_it(monkeypatch, shape):
    monkeypatch.setattr("zactor.stateful.durable.step_runner.RUNNING_MAX", 1)
    owners = Owners()
    jobs = [owners.add(key, is_alone=key == "x3", has_emitted=key[1] == "1") for key in ("x1", "x2", "x3", "y1")]
    owners.commit()
    assert (owners.runner.keys_of("a:x"), owners.runner.emitting_jobs("a:x")) == (["x1", "x2"], jobs[:1])
    owners.runner.withdraw_waiting("a:x")
    assert [owners.commit(1) for _ in range(4)] == [["result='x1'"], ["result='x3'"], ["result='y1'"], []]
    assert owners.items == (["x1", "y1"] if shape.is_keyed else ["x1", "x3", "y1"])  # only an entity is erased


@pytest.mark.parametrize("pool_size", [0, 1])
@pytest.mark.parametrize("resumes", [False, True])
def test_a_drain_begins_no_attempt_and_gives_each_back_to_its_owner_unless_it_resumes(monkeypatch, resumes, pool_size):
    monkeypatch.setattr(Doer, "thread_pool_size", pool_size, raising=False)
    owners = Owners()
    owners.ground.cell("a").kernel.log_debug = True
    first = owners.add("x1")
    owners.commit()
    owners.runner.drain()
    assert owners.runner.gate.is_paused
    owners.add("x2", abs)
    owners.add("x3", is_alone=True)
    assert (owners.commit(), owners.items, owners.runner.losses_after("a:x", "work", "lost", 1)) == ([], ["x1"], 1)
    owners.runner.drain()
    if resumes:
        owners.held.append((owners.runner.resume,))
        assert (owners.commit(1.5), owners.items) == (["result=1", {"x1": 1}, "result='x3'"], ["x1", "x3"])
    else:
        first.signals.emit("too late")
        assert [owners.runner.leave() for _ in range(2)] == [["work of a:x"], []]
        owners.runner.resume()
        assert (owners.commit(1.5), owners.items) == ([{"x1": 1, "x2": 1}, {"x3": 1}], ["x1"])
    owners.runner.withdraw("x2")
    assert (len(owners.ground.logged("step_began")), owners.runner.has_begun("x2", 1)) == (3 if resumes else 1, True)


def test_a_plain_actor_is_asked_once_and_the_failure_of_an_ask_is_final_and_no_failure_of_a_step():
    owners = Owners()
    owners.ground.pause("q")
    job = owners.add("x1", see(1), 10**8, target="plain")
    for key, target in {"x2": "a", "x3": "nobody"}.items():  # asks from before a crash have no message
        owners.add(key, None, target=target)
    owners.runner.withdraw("x1")
    replaced = owners.add("x4", see(4), 10**8, target="plain")
    assert owners.runner.keys_of("a:x") == []
    owners.held += [(owners.runner.ask_once, key) for key in ("x1", "x1", "x2", "x4", "unknown")]
    owners.held.append((owners.runner.replace, replaced))
    assert ([each[:17] for each in owners.commit(11)], job.ended.is_final) == (["error='AskTimeout"], True)
    assert (owners.runner.job_of("x2").ended, owners.runner.job_of("x3")) == (None, None)
    assert (owners.runner.has_begun("x1", 1), owners.ground.logged("step_failed")) == (True, [])


def test_a_kept_message_and_a_parked_step_follow_a_class_that_has_moved(monkeypatch):
    entries = Entries({})
    message = entries.message(Loose(error=None))
    step = entries.message(StepDue(step="work", key="", row=dumps(Loose(error=None))))
    ask = entries.message(DurableAsk(message=wrapped(Loose(error=None)), asker="a", key="k"))
    moved = type(Loose)("Moved", (Loose,), {"__module__": __name__}, wire=Loose.wire)
    monkeypatch.setitem(globals(), "Moved", moved)
    monkeypatch.setitem(globals(), "Loose", moved)
    assert b"Moved" in read_body(StepDue, entries.opaque(step)).row
    assert (key_of_ask(entries.opaque(ask)), entries.opaque(ask).layout) == ("k", entries.as_written(ask).layout)
    monkeypatch.delitem(globals(), "Loose")
    assert converted(moved.wire, message[1], entries.shapes_of_kept(message)).value == moved(error=None)


def test_tools_show_the_end_of_a_step_as_a_value_also_if_a_recording_has_left_it_out():
    lost = LostValue("too long")
    ends = [(dumps(7), False), (stored_error(OSError("no")), True), (lost, False)]
    shown = [FORMS[StepEnded.wire].fields(["work", "key", 1, *end])[1][:2] for end in ends]
    assert shown == [("result", 7), ("error", "OSError: no"), ("result", lost)]
    assert FORMS[DurableAsk.wire].message([["Pay", lost, "mark", lost]]).layout == b""


def test_only_the_latest_sampled_steps_keep_their_spans_for_further_attempts(monkeypatch):
    monkeypatch.setattr(step_traces, "OPEN_STEPS_MAX", 2)
    cell = mock.Mock(**{"spans.skips.side_effect": [True] + [False] * 6})
    cell.name, cell.spans.reserve.side_effect = "a", [b"\1" * 25] * 3 + [None, bytes(25)]
    traces = step_traces.StepTraces(cell)
    for key in ("skipped", "oldest", "older", "latest", "latest", "no trace", "not sampled"):
        traces.begin_attempt(StepJob("a:x", print, "work", key, 1, work), Context())
    assert (list(traces.open), cell.spans.start.call_count) == (["older", "latest"], 6)
