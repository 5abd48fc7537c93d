"""Time, cancellation and the end of a run have one order; and a retry makes the call again that has parked a run."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Approve, Declined, Go, Note, Release, calls, charge, fee
from tests.stateful.workflows.test_reports import OverLimit
from tests.stateful.workflows.test_turns import ENTITY
from zactor import Actor, ActorFailed, Cancelled, CancelRun, GetResult, Ref, on
from zactor.stateful.durable import step_runner
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.workflows.history import CANCELLED, RETURNED, STARTED, RunTurn, stored
from zactor.stateful.workflows.instances import new_execution


def amounts(name="charge"):
    return [cents for each, cents, _ in calls if each == name]


# --- time
@pytest.mark.parametrize("crashes", [False, True])
def test_a_busy_run_takes_the_signals_from_before_its_deadline_and_no_others(virtual, runs, crashes):
    async def run(self, go):
        closing, taken = self.sleep(10), []
        while (found := await self.first(closing, self.receive(Note)))[0]:
            taken.append(found[1].text)
            await self.sleep(20)
        return taken

    runs.begin(run)
    for second in (3, 6, 9, 12, 15):
        virtual.run(2.8)
        runs.tell(Note(text=str(second)))
        if crashes:
            runs.crash()
    assert runs.result(within=100) == ["3", "6", "9"]


@pytest.mark.parametrize(("after_s", "winner"), [(5, "in time"), (15, "too late")])
@pytest.mark.parametrize("what", ["signal", "step"])
def test_a_parked_run_decides_as_it_would_have_without_the_pause(virtual, runs, what, after_s, winner):
    async def broken(self, divisor):
        await self.receive(Approve)
        return 1 / divisor

    async def run(self, go, divisor=0):
        awaited = self.receive(Note) if what == "signal" else self.ask(self.other, Release())
        return (await self.gather(self.first(self.sleep(10), awaited), broken(self, divisor)))[0][0]

    virtual.allow_failures(ZeroDivisionError, "runs")
    other = virtual.probe("other")
    runs.begin(run)
    runs.tell(Approve())
    virtual.run(after_s)
    if what == "signal":
        runs.tell(Note(text=""))
    else:
        other.expect(Release)
        other.reply(None)
    virtual.run(100)
    runs.retry(lambda self, go: run(self, go, 1))
    assert ("too late", "in time")[runs.result()] == winner


@pytest.mark.parametrize("what", ["signal", "answer", "wait_for"])
def test_a_retry_takes_a_late_one_only_if_the_timeout_would_park_the_run_again(virtual, runs, what):
    async def run(self, go, caught=()):
        try:
            if what == "answer":
                await self.ask(self.stock["tea"], Release(), 1)
            else:
                signal = self.receive(Approve, 1) if what == "signal" else asyncio.wait_for(self.receive(Approve), 1)
                assert (await signal).by == "ada"
        except caught:
            return "too late"
        return "taken"

    virtual.allow_failures(TimeoutError, "runs")
    virtual.allow_failures("AskTimeout", "runs")
    virtual.begin()
    for key, caught, result in (("1", (), "taken"), ("2", Exception, "too late")):
        virtual._backend.heap.pause("stock")
        runs.begin(run, key, then_s=2)
        virtual._backend.heap.resume("stock")
        runs.tell(Approve(by="ada"), key)
        virtual.run(3)
        assert runs.status(key).status == "parked"
        runs.retry(lambda self, go, caught=caught: run(self, go, caught))
        assert runs.result(key) == result


def test_signals_of_one_moment_all_wait_for_a_receive_without_time(virtual, runs):
    async def run(self, go):
        return [(await self.receive(Note, timeout_s=0)).text for _ in range(42)]

    runs.script(run)
    for message in (*(Note(text=text) for text in "abc" * 14), Go()):
        virtual.tell("runs:1", message)
    assert runs.result() == ["a", "b", "c"] * 14


# --- cancellation
@pytest.mark.parametrize("how", ["gather", "one by one", "first"])
def test_no_step_begins_after_its_cancellation(virtual, runs, monkeypatch, how):
    async def run(self, go):
        steps = [self.step(charge, cents) for cents in range(50)]
        if how == "first":
            await self.first(self.gather(*steps), self.receive(Approve))
        for step in [self.gather(*steps)] if how == "gather" else steps if how == "one by one" else ():
            await step

    monkeypatch.setattr(step_runner, "RUNNING_MAX", 1)
    runs.script(run)
    virtual.tell("runs:1", Go())
    virtual.until(lambda: calls)
    virtual.ask("runs:1", Approve() if how == "first" else CancelRun())
    begun = len(calls)
    virtual.run(30)
    assert (len(calls), begun < 50) == (begun, True)
    assert runs.status().status == ("done" if how == "first" else "cancelled")


def test_a_cancellation_that_has_waited_for_a_parked_run_lets_no_step_begin(virtual, runs):
    async def run(self, go, divisor=0):
        await self.step(charge, 1 / divisor)

    virtual.allow_failures(ZeroDivisionError, "runs")
    runs.begin(run)
    virtual.cancel("runs:1")
    runs.retry(lambda self, go: run(self, go, 1))
    virtual.run(30)
    assert (runs.status().status, calls) == ("cancelled", [])


def test_a_run_that_outlives_its_cancellation_finishes_the_steps_that_nobody_awaits(virtual, runs):
    async def run(self, go):
        self.step(charge, 1, retries=1, pause_s=5)
        self.ask(self.ref, GetResult())  # the end does not wait for an ask
        with contextlib.suppress(Cancelled):
            await self.receive(Approve)
        return "done"

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    virtual.cancel("runs:1")
    runs.crash()
    assert (runs.result(within=20), amounts()) == ("done", [1, 1])


@pytest.mark.parametrize("continues", [False, True])
def test_a_cancellation_after_the_end_of_the_code_cancels_only_the_next_history(virtual, runs, continues):
    async def run(self, go):
        if go.number:
            await self.receive(Approve)
        self.step(charge, 1, retries=1, pause_s=5)
        if continues:
            self.continue_as_new(Go(number=1))

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    virtual.cancel("runs:1")
    runs.crash()
    virtual.run(20)
    assert (runs.status().status, amounts()) == ("cancelled" if continues else "done", [1, 1])


def test_a_cancellation_in_an_older_history_leaves_the_steps_that_nobody_awaits():
    async def run(self, go):
        self.step(charge, 1)
        await self.receive(Approve)

    kinds.script[:] = [run]
    first, second = (new_execution(ENTITY, "runs:1", "nonce") for _ in range(2))
    turns = [RunTurn(0, STARTED, 0, stored_value(Go(), "")), RunTurn(1, CANCELLED, 0, b"")]
    for turn in turns:
        first.turn(turn)
    second.replay(map(stored, turns))
    second.turn(RunTurn(2, RETURNED, 0, stored_value("", "")))
    assert isinstance(second.main.error, Cancelled)


# --- the end
@pytest.mark.parametrize("sleep_s", [0, 5], ids=["after the end", "before it"])
@pytest.mark.parametrize("error", [Declined("no"), OSError("down")], ids=["refused", "parked"])
def test_a_step_that_nobody_awaits_ends_the_run_alike_whenever_it_fails(virtual, runs, sleep_s, error):
    async def run(self, go):
        self.step(charge, 1)
        self.step(fee, 100)
        await self.sleep(sleep_s)
        return "done"

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[error])
    runs.crash()
    virtual.run(10)
    status = runs.status()
    assert (status.status, str(error) in status.error) == ("refused" if isinstance(error, Declined) else "parked", True)
    if status.status == "parked":
        assert status.place == f"test_order.py:{run.__code__.co_firstlineno + 1}"
        runs.retry()
        assert (runs.result(), amounts(), amounts("fee")) == ("done", [1, 1], [100])


@pytest.mark.parametrize("after_s", [0, 1])
def test_the_refusal_of_a_child_keeps_its_attributes_and_its_cause(runs, after_s):
    async def run(self, go):
        if self.key == "child":
            await self.sleep(after_s)
            raise OverLimit("visa", cents=5) from KeyError("limit")
        try:
            await self.ask(Ref("runs:child"), GetResult())
        except OverLimit as error:
            await self.receive(Approve)
            return error.cents, str(error), repr(error.__cause__)

    runs.begin(run, "child")
    runs.begin(run)
    runs.tell(Approve(), after_crash=True)
    assert runs.result() == (5, "visa does not have 5", "KeyError('limit')")


# --- retries
class Cashier(Actor, durable=True):
    @on
    def pay(self, go: Go) -> None:
        charge(go.number, "")


async def in_a_finally(self):
    try:
        return await self.step(charge, 1)
    finally:
        self.tell(self.stock["tea"], Release())
        try:
            await self.step(fee, 100)
        except OSError:
            await self.step(fee, 200)


@contextlib.asynccontextmanager
async def lease(self):
    try:
        yield
    finally:
        await self.gather(self.step(fee, 100), self.ask(self.stock["tea"], Release()))


async def in_a_with(self):
    async with lease(self):
        return await self.step(charge, 1)


async def in_a_branch(self):
    async def other():
        async with lease(self):
            await self.sleep(3)

    return (await self.gather(self.step(charge, 1), other()))[0]


async def before_a_branch_and_a_race(self):
    async def release():
        async with lease(self):
            await self.first(*(self.sleep(0) for _ in range(8)))

    try:
        return await self.step(charge, 1)
    finally:
        await self.gather(release())


async def before_its_await(self):
    charging = self.step(charge, 1)
    await self.sleep(1)
    async with lease(self):
        return await charging


@pytest.mark.parametrize("run", [in_a_finally, in_a_with, in_a_branch, before_a_branch_and_a_race, before_its_await])
def test_an_error_that_passes_a_cleanup_parks_the_run_before_it_and_a_retry_goes_on(virtual, runs, run):
    virtual.allow_failures(OSError, "runs")
    runs.begin(lambda self, go: run(self), failures=[OSError("down")] * 2)
    for _ in range(2):
        virtual.run(2)
        assert (runs.status().error, amounts("fee"), runs.left()) == ("OSError: down", [], 10)
        runs.crash()
        runs.retry()
    assert (runs.result(), amounts("fee"), runs.left()) == ("receipt-1", [100], 11)
    assert len({key for name, _, key in calls if name == "charge"}) == 1


def test_a_cleanup_runs_at_once_if_the_error_is_caught_after_it(runs):
    runs.stage.allow_failures(OSError, "runs")
    replays = []

    async def run(self, go):
        replays.append(1)
        for _ in range(5):
            with contextlib.suppress(OSError):
                await in_a_with(self)

    runs.finish(run, failures=[OSError()] * 5)
    assert (len(amounts("fee")), len(replays)) == (5, 2)


def test_no_retry_makes_a_step_again_whose_compensation_has_run(runs):
    async def run(self, go):
        try:
            await self.step(charge, 1)
        except OSError:
            await self.step(fee, -100)
            raise

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError("down")])
    with pytest.raises(ActorFailed):
        runs.retry()
    assert "the run has gone on after this error of `charge`, so no retry makes that again" in runs.status().error
    assert (amounts(), amounts("fee")) == ([1], [-100])


@pytest.mark.parametrize("how", ["gather", "one by one", "nobody"])
def test_one_retry_is_enough_for_a_fan_out_that_an_outage_has_failed(virtual, runs, how):
    async def run(self, go):
        steps = [self.step(charge, cents) for cents in range(5)]
        if how == "gather":
            await self.gather(*steps)
        await self.sleep(1)
        for step in steps if how == "one by one" else ():
            await step

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()] * 5, then_s=2)
    runs.retry()
    assert (runs.result(), sorted(amounts())) == (None, sorted([*range(5)] * 2))


def test_a_run_is_parked_at_its_own_line_with_the_first_error_of_a_group(runs):
    async def run(self, go):
        with contextlib.ExitStack() as stack:
            stack.callback(contextlib.chdir, 1, 2)

    runs.stage.allow_failures((TypeError, ExceptionGroup), "runs")
    runs.begin(run)
    assert runs.status().place == f"test_order.py:{run.__code__.co_firstlineno + 1}"
    runs.begin(lambda self, go: self.step(charge, 1), "2", failures=[ExceptionGroup("tasks", [KeyError("tea")])])
    assert runs.status("2").error.endswith("the first is KeyError: 'tea'")
    assert runs.stage.retry("runs:2").status == "running"


@pytest.mark.parametrize("how", ["steps", "tasks", "gather"])
def test_a_retry_repeats_no_step_that_was_refused_has_succeeded_or_stands_in_another_line(virtual, runs, how):
    async def run(self, go):
        steps = [self.step(charge, 0)]
        steps += [self.step(charge, cents) for cents in range(1, 5)]
        if how == "gather":
            await self.gather(steps[1], steps[2])
        steps = list(map(asyncio.create_task, steps)) if how == "tasks" else steps
        await self.sleep(1)
        await steps[1]
        return [type(each).__name__ for each in await self.gather(*steps, return_exceptions=True)], self.history_length

    virtual.allow_failures((OSError, KeyError), "runs")
    runs.begin(run, failures=[KeyError(), OSError(), OSError(), Declined()], then_s=2)
    runs.retry()
    assert (*runs.result(), sorted(amounts()[5:])) == (["KeyError", "str", "str", "Declined", "str"], 6, [1, 2])


@pytest.mark.parametrize("use", ["a command", "an argument"])
def test_no_retry_takes_back_the_error_of_a_task_from_which_something_has_followed(virtual, runs, use):
    async def run(self, go):
        task = asyncio.create_task(self.step(charge, 1))
        await (asyncio.wait([task]) if use == "a command" else self.sleep(1))
        await self.step(fee, int(task.done()))
        await task

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()], then_s=2)
    assert "no retry makes that again" in virtual.retry("runs:1").error


@pytest.mark.parametrize("how", ["steps", "tasks", "asks"])
def test_a_retry_repeats_the_calls_of_its_line_that_have_failed_after_the_run_was_parked(virtual, runs, how):
    async def run(self, go):
        begun = [self.ask(self.other, Go(number=n)) if how == "asks" else self.step(charge, n) for n in range(3)]
        for each in list(map(asyncio.create_task, begun)) if how == "tasks" else begun:
            await each

    virtual.allow_failures((OSError, ActorFailed), "runs")
    virtual.allow_failures(OSError, "other")
    virtual.add("other", Cashier)
    runs.begin(run, failures=[OSError()] * 3)
    runs.crash()
    runs.retry()
    assert (runs.result(), amounts()) == (None, [0, 1, 2] * 2)


def test_a_late_failure_stands_if_it_is_a_refusal_has_retries_left_or_is_of_another_line(virtual, runs):
    async def run(self, go):
        steps = [self.step(charge, cents, retries=int(cents == 2), pause_s=9) for cents in range(5)]
        steps.append(self.step(charge, 5))
        await steps[0]
        return [type(each).__name__ for each in await self.gather(*steps, return_exceptions=True)]

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError(), Declined(), *[OSError()] * 4])
    virtual.retry("runs:1")
    virtual.run(5)
    assert amounts()[6:] == [0, 3, 4]
    assert runs.result(within=20) == ["str", "Declined", "str", "str", "str", "OSError"]


@pytest.mark.parametrize("call", ["step", "ask"])
@pytest.mark.parametrize("block", ["finally", "raises again", "catches"])
def test_a_retry_repeats_a_late_failure_of_another_line_if_that_would_end_its_task(virtual, runs, call, block):
    async def sibling(self):
        try:
            await (self.step(charge, 2) if call == "step" else self.ask(self.other, Go(number=2)))
        except Exception:
            if block != "finally":
                await self.step(fee, 2)
            if block != "catches":
                raise
        finally:
            await self.step(fee, 1)

    async def run(self, go):
        first = self.step(charge, 1) if call == "step" else self.ask(self.other, Go(number=1))
        task = asyncio.create_task(sibling(self))
        await first
        await task

    virtual.allow_failures((OSError, ActorFailed), "runs")
    virtual.allow_failures(OSError, "other")
    virtual.add("other", Cashier)
    runs.begin(run, failures=[OSError()] * 2, then_s=2)
    runs.crash()
    runs.retry()
    expected = ([1, 1, 2], 2) if block == "catches" else ([1, 1, 2, 2], 1)
    assert (runs.result(), sorted(amounts()), len(amounts("fee"))) == (None, *expected)


def test_a_sleep_without_await_gets_a_warning_and_the_run_goes_on(runs):
    async def run(self, go):
        self.sleep(3600)

    with pytest.warns(RuntimeWarning, match="self.sleep.* was never awaited"):
        runs.finish(run)
