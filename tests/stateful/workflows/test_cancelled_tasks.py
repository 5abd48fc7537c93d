"""The rules of the manual for cancelled tasks, and for the tasks that a run leaves."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tests.stateful.workflows.kinds import Approve, calls, charge, fee
from zactor import Cancelled, CancelRun, RunCancelled


def made():
    return [name for name, _, _ in dict.fromkeys(calls)]


async def undoing(self, caught=Cancelled, waits=None):
    try:
        await (self.receive(Approve) if waits is None else waits())
    except caught:
        await asyncio.sleep(2)
        await self.step(fee, 1)
        raise


async def fail_soon():
    await asyncio.sleep(1)
    raise OSError("down")


async def by_cancel_run(self, work):
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(work)
        self.tell(self.ref, CancelRun())
        await self.sleep(30)


async def by_first(self, work):
    async def grouped():
        async with asyncio.TaskGroup():
            await work

    await self.first(grouped(), self.sleep(1))


async def by_timeout(self, work):
    async with asyncio.timeout(1):
        await work


async def by_wait_for(self, work):
    await asyncio.wait_for(work, 1)


async def by_a_sibling(self, work):
    async with asyncio.TaskGroup() as group:
        group.create_task(work)
        group.create_task(fail_soon())
        await self.sleep(30)


async def by_cancel(self, work):
    task = asyncio.create_task(work)
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.sleep(5)
    await task


async def by_the_end(self, work):
    async def grouped():
        async with asyncio.TaskGroup() as group:
            group.create_task(work)

    self.task = asyncio.create_task(grouped())
    await asyncio.sleep(1)


@pytest.mark.parametrize(("caught", "waits"), [(Cancelled, lambda: asyncio.sleep(99)), (asyncio.CancelledError, None)])
@pytest.mark.parametrize(
    ("cancel", "outside"),
    [
        (by_cancel_run, "Cancelled"),
        (by_first, None),
        (by_timeout, "TimeoutError"),
        (by_wait_for, "TimeoutError"),
        (by_a_sibling, "ExceptionGroup"),
        (by_cancel, "Cancelled"),
        (by_the_end, None),
    ],
)
def test_the_table_of_cancellations(virtual, runs, cancel, outside, caught, waits):
    async def run(self, go):
        try:
            await cancel(self, undoing(self, caught, waits))
        except (caught, Exception) as error:
            return type(error).__name__

    assert (runs.finish(run, within=20), made()) == (outside, ["fee"])
    assert bool(virtual.logged("tasks_cancelled")) == (cancel is by_the_end)
    assert not virtual.logged("cleanup_cancelled")


@pytest.mark.parametrize("timeout_s", [0, 0.5])
def test_a_cancelled_task_begins_no_new_attempt_and_takes_no_signal(runs, timeout_s):
    async def run(self, go):
        charging = self.step(charge, 1, retries=5)
        for each in (charging, self.receive(Approve)):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(each, timeout_s)
        await asyncio.sleep(10)
        return (await self.receive(Approve)).by, await charging

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()], then_s=5)
    runs.tell(Approve(by="ada"))
    assert len(calls) == 1
    assert tuple(runs.result(within=20)) == ("ada", "receipt-1")


def test_a_timeout_and_a_group_work_within_a_compensation(runs):
    async def run(self, go):
        try:
            await self.sleep(60)
        except Cancelled:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):
                    await self.sleep(60)
            with contextlib.suppress(ExceptionGroup):
                await by_a_sibling(self, asyncio.sleep(60))
            await self.step(fee, 1)
            raise

    runs.begin(run)
    runs.tell(CancelRun())
    runs.expect_error(RunCancelled)
    assert made() == ["fee"]


@pytest.mark.parametrize("cancel", [by_timeout, by_a_sibling])
def test_a_cancel_run_during_a_compensation_is_not_lost_and_cuts_none_without_a_word(virtual, runs, cancel):
    async def run(self, go):
        with contextlib.suppress(Exception):
            await cancel(self, undoing(self))
        await self.sleep(60)

    runs.begin(run, then_s=1.5)
    runs.tell(CancelRun())
    runs.expect_error(RunCancelled)
    assert len(made()) + len(virtual.logged("cleanup_cancelled")) == 1


def test_the_end_of_a_cancelled_run_waits_for_a_shielded_coroutine_and_for_all_compensations(runs):
    async def commit(self):
        await asyncio.gather(asyncio.sleep(4))
        await self.step(charge, 1)

    runs.begin(lambda self, go: asyncio.gather(asyncio.shield(commit(self)), undoing(self)))
    runs.tell(CancelRun())
    runs.expect_error(RunCancelled)
    assert made() == ["fee", "charge"]


def test_a_compensation_that_fails_behind_a_cancelled_gather_parks_the_run(runs):
    async def work(self):
        try:
            await self.sleep(60)
        except Cancelled:
            await self.step(charge, 1)

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(lambda self, go: asyncio.gather(work(self), return_exceptions=True), failures=[OSError("down")])
    runs.tell(CancelRun())
    assert (runs.status().status, runs.status().error) == ("parked", "OSError: down")


def test_a_cancelled_task_does_not_make_its_run_cancelled(virtual, runs):
    virtual.allow_failures(RuntimeError, "runs")
    runs.begin(lambda self, go: by_cancel(self, asyncio.sleep(60)), then_s=10)
    assert "nobody has cancelled the run" in runs.status().error


def test_a_cancellation_ends_a_task_that_holds_up_the_end_and_keeps_the_result(runs):
    async def stubborn():
        with contextlib.suppress(Cancelled):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    async def run(self, go):
        self.task = asyncio.create_task(stubborn())
        return await asyncio.sleep(0, "kept")

    runs.begin(run)
    assert runs.status().waits_for.startswith("nothing but a cancellation")
    runs.tell(CancelRun())
    assert runs.result() == "kept"


def test_a_generator_that_was_left_halfway_is_closed_at_the_end(runs):
    async def pages(self):
        try:
            yield
        finally:
            await self.step(fee, 1)

    async def run(self, go):
        for _ in range(70):
            await anext(pages(self))
        await self.step(charge, 1)

    runs.finish(run)
    assert made() == ["charge"] + ["fee"] * 70


@pytest.mark.parametrize(
    ("protect", "is_made"),
    [
        (lambda work: asyncio.shield(asyncio.gather(work)), True),
        (lambda work: asyncio.shield(asyncio.gather(asyncio.gather(work))), True),
        (lambda work: asyncio.shield(asyncio.create_task(work)), False),
        (lambda work: asyncio.wait([asyncio.create_task(work)]), False),
    ],
)
def test_a_cancelled_run_ends_the_work_that_it_leaves_or_warns(virtual, runs, protect, is_made):
    async def work(self):
        await asyncio.sleep(3)
        await self.step(fee, 1)

    runs.begin(lambda self, go: protect(work(self)))
    runs.tell(CancelRun(), after_crash=True)
    runs.expect_error(RunCancelled)
    assert (bool(made()), bool(virtual.logged("tasks_cancelled"))) == (is_made, not is_made)
