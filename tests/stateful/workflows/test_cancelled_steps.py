"""A run cancels a step, and then waits for its end."""

import asyncio
import contextlib

import pytest

from tests.stateful.workflows.agents.talks import with_resets_applied
from tests.stateful.workflows.kinds import Approve, Go, calls
from zactor import Attempt, Cancelled, Ref, Refused, StepCancelled, start_of


async def gives_up(attempt: Attempt) -> str:
    calls.append("began")
    await attempt.emit("so far")
    await attempt.interrupted()
    await asyncio.sleep(2)
    calls.append("gave up")
    attempt.check()


async def finishes(attempt: Attempt) -> str:
    calls.append("began")
    await asyncio.sleep(3)
    return f"booked, told: {attempt.is_cancelled}"


async def fails(attempt: Attempt) -> str:
    calls.append("began")
    await asyncio.sleep(3)
    raise OSError("down")


async def fails_at_once() -> str:
    calls.append("began")
    raise OSError("down")


async def gives_up_silently(attempt: Attempt) -> str:
    await attempt.interrupted()
    await asyncio.sleep(8.5)
    attempt.check()


async def fails_when_told(attempt: Attempt) -> str:
    await attempt.emit("so far")
    await attempt.interrupted()
    raise OSError("the stream was closed")


async def outcome(step) -> str:
    try:
        return await step
    except (OSError, StepCancelled) as error:
        return type(error).__name__


@pytest.mark.parametrize(
    ("function", "expected", "events"),
    [
        (gives_up, "StepCancelled", ["began", "gave up"]),
        (finishes, "booked, told: True", ["began"]),
        (fails, "OSError", ["began"]),
        (fails_at_once, "StepCancelled", ["began"]),
    ],
)
@pytest.mark.parametrize("cause", ["the code", "CancelRun"])
def test_the_await_ends_with_the_attempt_and_no_other_attempt_begins(runs, function, expected, events, cause):
    async def code(self, _):
        step = self.step(function, retries=5, pause_s=30)
        with contextlib.suppress(Cancelled):
            await (step if cause == "CancelRun" else self.sleep(1))
        step.cancel()
        ended = await outcome(step)
        at_its_end = list(calls)
        await self.sleep(100)
        return [ended, at_its_end]

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(code)
    if cause == "CancelRun":
        runs.stage.cancel("runs:1")

    assert runs.result(within=120) == [expected, events]
    assert calls == events


def test_the_await_of_a_step_without_items_does_not_wait_for_the_watchdog(runs):
    async def code(self, _):
        step = self.step(gives_up_silently)
        await self.sleep(1)
        step.cancel()
        return await outcome(step)

    assert runs.finish(code, within=10) == "StepCancelled"


def test_a_step_that_is_cancelled_in_its_own_turn_never_begins(runs):
    async def code(self, _):
        step = self.step(finishes)
        step.cancel()
        return await outcome(step)

    assert (runs.finish(code), calls) == ("StepCancelled", [])


@pytest.mark.parametrize("crash_at_s", [0.5, 1.5, 4.0])
def test_a_crash_does_not_make_a_cancelled_step_again(runs, crash_at_s):
    async def code(self, _):
        step = self.step(gives_up)
        await self.sleep(1)
        step.cancel()
        ended = await outcome(step)
        await self.receive(Approve)
        return ended

    runs.begin(code, then_s=crash_at_s)
    runs.crash()
    runs.stage.run(20)
    runs.tell(Approve())

    assert runs.result() == "StepCancelled"
    assert calls.count("began") == 1


def test_a_run_ends_without_the_cancelled_step_that_it_does_not_await(runs):
    async def code(self, _):
        step = self.step(fails)
        await self.sleep(1)
        step.cancel()
        return "done"

    assert runs.finish(code) == "done"


@pytest.mark.parametrize("waits_s", [0, 20])
@pytest.mark.parametrize("way", ["first", "cancel"])
@pytest.mark.parametrize("function", [gives_up, fails_when_told])
def test_the_items_of_a_stopped_step_stay(runs, function, way, waits_s):
    async def code(self, _):
        step = self.step(function)
        await self.first(step, self.sleep(1))
        if way == "cancel":
            step.cancel()
        await self.sleep(waits_s)

    runs.stage.allow_failures(OSError, "runs")
    runs.finish(code, within=60)

    assert [item for _, item in runs.stage.follow("runs:1")] == ["so far"]


def test_a_stopped_step_that_is_awaited_again_shows_its_items_once(runs):
    async def twice(attempt: Attempt) -> None:
        await (fails_when_told(attempt) if attempt.number == 1 else attempt.emit("anew"))

    async def code(self, _):
        step = self.step(twice, retries=1)
        await self.first(step, self.sleep(1))
        await self.sleep(5)
        await step

    runs.stage.allow_failures(OSError, "runs")
    runs.finish(code, within=60)

    assert with_resets_applied(runs.stage.follow("runs:1")) == ["anew"]


@pytest.mark.parametrize("again", [False, True])
def test_a_run_starts_another_run_without_waiting_for_its_end(runs, again):
    async def code(self, message):
        if message.number:
            await self.receive(Approve)
            raise Refused("never")
        child = Ref("runs:child")
        statuses = [await self.ask(child, start_of(Go(number=1), again=again)) for _ in range(2)]
        await self.receive(Approve)
        return [f"{status.status} {status.is_new}" for status in statuses]

    runs.begin(code)
    runs.tell(Approve(), after_crash=True)

    assert runs.result() == ["running True", "running False"]
