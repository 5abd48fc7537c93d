"""Runs and steps at their bounds, and messages that only they themselves may send."""

from __future__ import annotations

import asyncio

import pytest

from tests.stateful.workflows.kinds import Approve, Go, Note, calls, charge
from zactor import Actor, ActorFailed, Attempt, CancelRun, Failure, GetResult, Message, Ref, on
from zactor.sim.virtual import VirtualWorld
from zactor.stateful.durable import step_runner
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.workflows import driver
from zactor.stateful.workflows.awaiting import RACE_PARTS_MIN
from zactor.stateful.workflows.messages import EraseRun, RetryRun
from zactor.values.storing.stored import dumps

pytestmark = pytest.mark.costly


async def wait(seconds: float) -> float:
    calls.append(("wait", seconds, ""))
    await asyncio.sleep(seconds)
    return seconds


async def notes_after_approval(self, go):
    await self.receive(Approve)
    return [(await self.receive(Note)).text for _ in range(go.number)]


@pytest.mark.parametrize("bound", [("SIGNALS_MAX", 2), ("SIGNALS_SIZE_MAX", 2 * len(dumps(Note(text="a" * 1000))))])
def test_a_run_with_too_many_signals_refuses_all_but_the_one_for_which_it_waits(runs, monkeypatch, bound):
    monkeypatch.setattr(driver, *bound)
    monkeypatch.setattr(driver, "SHORT_TURNS", 1)
    runs.begin(notes_after_approval, number=2)
    for letter in "ab":
        runs.stage.ask("runs:1", Note(text=letter * 1000))

    with pytest.raises(ActorFailed, match="signals wait for runs:1 already"):
        runs.stage.ask("runs:1", Note(text="c" * 1000))
    runs.stage.ask("runs:1", Approve(by="d" * 1000))

    assert runs.result() == ["a" * 1000, "b" * 1000]


def test_a_run_with_more_turns_than_one_transaction_takes_goes_on_by_itself(runs, monkeypatch):
    monkeypatch.setattr(driver, "TURNS_MAX", 2)
    runs.begin(notes_after_approval, number=7)
    for letter in "abcdefg":
        runs.stage.ask("runs:1", Note(text=letter))

    runs.tell(Approve())

    assert runs.result(within=0.1) == list("abcdefg")


async def fails_twice(number: int, attempt: Attempt) -> None:
    calls.append(("fails_twice", number, attempt.number))
    if attempt.number > 1:
        await asyncio.sleep(5 if number == 0 else 50)
    raise ConnectionError("the service is away")


def test_a_step_keeps_to_its_retries_while_its_passivated_run_has_many_steps_past_their_pauses(runs):
    async def script(self, go):
        steps = [self.step(fails_twice, n, retries=1, pause_s=1 if n else 0.1, timeout_s=99) for n in range(go.number)]
        await self.gather(*steps, self.sleep(1000))

    runs.stage.allow_failures(ConnectionError, "runs")
    runs.begin(script, number=driver.TURNS_MAX + 10, then_s=3)
    for key in "23":  # the node keeps two runs in memory
        runs.begin(script, key, number=1)

    runs.stage.run(2.5)

    assert runs.status().status == "parked"
    runs.stage.run(60)
    assert calls.count(("fails_twice", 0, 2)) == 3  # once in each run


def test_signals_keep_their_order_and_the_time_of_a_run_does_not_go_back_with_the_clock(runs, monkeypatch):
    async def script(self, go):
        began_ns = self.wall_ns()
        return await notes_after_approval(self, go), self.wall_ns() >= began_ns

    true = VirtualWorld.wall_ns
    runs.begin(script, number=3)
    runs.stage.ask("runs:1", Note(text="a"))
    monkeypatch.setattr(VirtualWorld, "wall_ns", lambda world: true(world) - 3600 * 10**9)
    runs.stage.kernel("runs").hlc = 0  # as in a new process
    runs.crash()

    for message in (Note(text="b"), Note(text="c"), Approve()):
        runs.stage.ask("runs:1", message)

    assert runs.result() == (list("abc"), True)


def test_a_cancellation_or_a_retry_changes_nothing_of_a_run_that_has_ended(runs):
    runs.begin(lambda self, go: self.step(charge, 1))

    assert [runs.stage.ask("runs:1", each).status for each in (CancelRun(), RetryRun())] == ["done", "done"]
    assert (runs.result(), len(calls)) == ("receipt-1", 1)


def test_first_of_many_gives_each_result_once_in_the_order_of_their_ends(runs):
    seconds = [3, 9, 1, 7, 5, 10, 2, 8, 4, 6]
    assert len(seconds) > RACE_PARTS_MIN

    async def script(self, go):
        sleeps = [self.sleep(each) for each in seconds]
        left = list(seconds)
        ended = []
        while sleeps:
            index, _ = await self.first(*sleeps)
            del sleeps[index]
            ended.append(left.pop(index))
        return ended

    runs.begin(script, then_s=2)
    runs.crash()

    assert runs.result(within=20) == sorted(seconds)


class Wait(Message[list[str]]):
    spans: list[tuple[float, float]]


class Waited(Message[None]):
    result: float = 0
    error: str = ""


class Clerk(Actor, durable=True):
    def on_start(self) -> None:
        self.ends: list[object] = []

    @on
    def begin(self, message: Wait) -> list[str]:
        return [self.step(wait, seconds, then=Waited, retries=0, timeout_s=most) for seconds, most in message.spans]

    @on
    def waited(self, message: Waited) -> None:
        self.ends.append(message.result or message.error.partition(":")[0])


def test_steps_beyond_the_bound_begin_in_order_and_their_timeouts_count_from_then(virtual, monkeypatch):
    monkeypatch.setattr(step_runner, "RUNNING_MAX", 2)
    virtual.add("clerk", Clerk)
    virtual.ask("clerk", Wait(spans=[(seconds, 1.5) for seconds in (1.0, 1.2, 1.1, 1.3, 0.9)]))
    begun = []

    for _ in range(4):
        virtual.run(0.55)
        begun.append(len(calls))
    virtual.run(2)

    assert begun == [2, 3, 4, 5]
    assert virtual.actor("clerk").ends == [1.0, 1.2, 1.1, 1.3, 0.9]


def test_each_step_times_out_at_its_own_time(virtual):
    virtual.add("clerk", Clerk)
    virtual.ask("clerk", Wait(spans=[(60, most) for most in (3, 1, 4, 2)]))
    virtual.run(0.5)

    for count in range(5):
        assert virtual.actor("clerk").ends == ["TimeoutError"] * count
        virtual.run(1)


def test_no_stranger_ends_the_step_of_a_durable_actor(virtual):
    virtual.add("clerk", Clerk)
    (key,) = virtual.ask("clerk", Wait(spans=[(1.0, 9)]))

    with pytest.raises(Failure, match="only clerk itself"):
        virtual.ask("clerk", StepEnded(step="wait", key=key, attempt=1, body=dumps(7.0)))
    virtual.run(2)

    assert virtual.actor("clerk").ends == [1.0]


class Meddler(Actor):
    @on
    async def go(self, message: Go) -> None:
        await self.ask(Ref("runs:1"), EraseRun())


def test_no_stranger_ends_the_step_of_a_run_and_no_actor_erases_a_run(runs):
    runs.stage.allow_failures(OSError, "runs")
    runs.stage.add("meddler", Meddler)
    runs.begin(lambda self, go: self.step(charge, 1, retries=1), failures=[OSError()])
    [(_, _, key)] = calls

    with pytest.raises(Failure, match="only runs:1 itself"):
        runs.stage.ask("runs:1", StepEnded(step="charge", key=key, attempt=2, body=dumps("forged")))
    with pytest.raises(Failure, match="only the command line or a client may erase"):
        runs.stage.ask("meddler", Go())

    assert runs.result() == "receipt-1"


def test_a_run_whose_new_code_ends_where_it_has_waited_is_parked_and_has_no_result(runs):
    async def before(self, go):
        approval = self.receive(Approve)
        await approval

    async def ends_early(self, go):
        self.receive(Approve)

    runs.stage.allow_failures("the new code", "runs")
    runs.stage.allow_failures("receive()", "runs")
    runs.begin(before)
    runs.script(ends_early)
    runs.tell(Approve(), after_crash=True)

    assert (runs.status().status, "the new code ends" in runs.status().error) == ("parked", True)


def test_a_workflow_beyond_the_bound_of_askers_gets_an_error_and_the_others_the_result(runs, monkeypatch):
    async def script(self, go):
        if self.key == "child":
            return (await self.receive(Approve)).by
        try:
            return await self.ask(Ref("runs:child"), GetResult())
        except Failure as error:
            return str(error)

    monkeypatch.setattr("zactor.stateful.workflows.callers.ASKERS_MAX", 1)
    for key in ("child", "first", "second"):
        runs.begin(script, key)

    runs.tell(Approve(by="ada"), "child")

    assert runs.result("first") == "ada"
    assert "workflows wait for runs:child already" in runs.result("second")
