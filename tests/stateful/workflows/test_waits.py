"""Unusual ways to wait in a run. Each program asserts what it sees, in its live turns and in a replay."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect

import pytest

from tests.stateful.workflows.kinds import calls, charge
from tests.stateful.workflows.test_reports import after_a_crash
from zactor import Cancelled, StepCancelled

TENANT = contextvars.ContextVar("tenant", default="")


async def first_of_many_takes_ended_repeated_and_other_awaitables(self):
    never = [self.sleep(99) for _ in range(8)]
    soon, twice, later = self.sleep(1), self.sleep(2), self.sleep(3)
    for last in ([soon], [soon], [twice, twice], [self.gather()], [self.sleep(0), later]):
        assert (await self.first(*never, *last))[0] == 8
    assert (await self.first(later, *never))[0] == 0


async def a_wait_goes_on_while_any_task_wants_it(self):
    shared = self.step(asyncio.sleep, 2)
    patient = asyncio.gather(self.first(shared, *(self.sleep(99) for _ in range(8))))
    assert await self.first(shared, self.sleep(1)) == (1, None)
    assert await patient == [(0, None)]


async def a_short_sleep_ends_while_a_step_runs(self):
    step = self.step(asyncio.sleep, 0.5)
    await self.sleep(0.1)
    assert await self.first(step, self.sleep(0.1)) == (1, None)
    await step


async def gather_and_first_take_what_has_ended_before(self):
    paid, failed, also_failed = self.step(charge, 1), self.step(int, "x"), self.step(int, None)
    await self.sleep(1)
    assert await self.first(paid, failed) == (0, "receipt-1")
    assert list(map(type, await self.gather(paid, failed, return_exceptions=True))) == [str, ValueError]
    with pytest.raises(ValueError, match="invalid literal"):
        await self.gather(failed, also_failed, self.sleep(99))


async def a_loser_may_swallow_its_cancellation_and_gather_never_does(self):
    async def loser():
        with contextlib.suppress(Cancelled):
            await self.sleep(99)

    async def cancels_itself():
        asyncio.current_task().cancel("why")

    assert await self.first(loser(), self.sleep(1)) == (1, None)
    with pytest.raises(Cancelled, match="why"):
        await self.gather(cancels_itself(), return_exceptions=True)


async def the_error_of_a_loser_of_first_is_not_lost_and_gather_takes_one_step_twice(self):
    async def loser():
        with contextlib.suppress(Cancelled):
            await self.sleep(9)
        raise KeyError

    with pytest.raises(KeyError):
        await self.first(self.sleep(0.1), loser())
    step = self.step(charge, 1)
    assert (await self.gather(step, step), len(calls)) == (["receipt-1"] * 2, 1)


async def equal_times_end_together_as_in_asyncio(self):
    tasks = [asyncio.create_task(asyncio.sleep(seconds)) for seconds in (2, 2, 2, 4)]
    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    await tasks[-1]
    assert done == set(tasks[:3])


async def a_cancelled_step_ends_also_after_it_has_lost_a_race(self):
    step = self.step(int, "x", retries=1, pause_s=99)
    await self.sleep(1)
    step.cancel()
    await self.first(step, self.gather())
    with pytest.raises(StepCancelled):
        await step


async def tasks_and_callbacks_have_their_names_and_the_given_contexts(self):
    async def tenant():
        return TENANT.get(), asyncio.current_task().get_name()

    context = contextvars.copy_context()
    asyncio.get_running_loop().call_soon(TENANT.set, "acme", context=context)
    assert await asyncio.create_task(tenant(), context=context, name="own") == ("acme", "own")
    assert await asyncio.create_task(tenant()) == ("", "Task-3")


async def each_as_completed_has_its_own_steps_and_all_tasks_has_the_run(self):
    await asyncio.sleep(1)
    assert asyncio.all_tasks() == {asyncio.current_task()}
    for cents in (1, 2):
        assert [await each for each in asyncio.as_completed([self.step(charge, cents)])] == [f"receipt-{cents}"]


async def two_tasks_race_for_their_own_and_for_shared_commands(self):
    never = [self.sleep(99) for _ in range(8)]
    for others in (never, [self.sleep(99) for _ in range(8)]):
        soon = self.sleep(1)
        assert await self.gather(self.first(soon, *never), self.first(*others, soon)) == [(0, None), (8, None)]


async def a_callback_sets_a_timer_and_an_unread_future_fails_no_run(self):
    loop, event = asyncio.get_running_loop(), asyncio.Event()
    loop.call_soon(loop.call_later, 1, event.set)
    loop.create_future().set_exception(OSError())
    await event.wait()


async def a_task_that_was_woken_can_be_cancelled_until_it_has_ended(self):
    task = asyncio.create_task((event := asyncio.Event()).wait())
    await asyncio.sleep(0)
    event.set()
    assert task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), task.cancel()) == (True, False)


async def a_lambda_takes_keywords_and_may_name_a_variable_without_a_value(self):
    number = 1
    assert await self.step(lambda items: items.pop() + number, items=(given := [1])) == 2
    later = await self.step(lambda: number or later)
    assert (given, later) == ([1], 1)


@pytest.mark.parametrize("program", list(filter(inspect.iscoroutinefunction, globals().values())))
def test_a_program_sees_the_same_in_a_replay(runs, program):
    runs.stage.allow_failures((ValueError, TypeError, OSError), "runs")
    after_a_crash(runs, program)


def test_a_run_that_awaits_no_command_shows_its_timeout_and_not_the_pause_of_a_step(runs):
    async def run(self, go):
        self.step(int, "x", retries=1)
        await asyncio.wait_for(asyncio.Event().wait(), 99)

    runs.stage.allow_failures(ValueError, "runs")
    runs.begin(run)
    assert runs.status().waits_for == "timeout"
