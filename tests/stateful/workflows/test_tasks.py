"""asyncio and anyio inside a run: what works, what is refused, and what unloading leaves."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import gc
import io
import linecache
import logging
import pdb
import socket

import anyio
import httpx
import pytest

from tests.stateful.workflows.kinds import (
    Approve,
    Declined,
    Go,
    Release,
    Scripted,
    calls,
    charge,
    fee,
    script,
)
from zactor import Cancelled, CancelRun
from zactor.sansio.loop import driven
from zactor.stateful.entities.replay import _break_where_run_goes_on
from zactor.stateful.workflows import execution

pytestmark = pytest.mark.costly


def line_at(place):
    file, _, number = place.partition(":")
    assert file == "test_tasks.py"
    return linecache.getline(__file__, int(number)).strip()


def charged():
    """Return the argument of each step, once for each idempotency key."""
    return [cents for _, cents, _ in dict.fromkeys(calls)]


async def paid(self, cents, after_s=0):
    await asyncio.sleep(after_s)
    return int((await self.step(charge, cents)).removeprefix("receipt-"))


async def with_a_semaphore(self, go):
    places = asyncio.Semaphore(2)

    async def bounded(work):
        async with places:
            return await work

    return await asyncio.gather(*(bounded(paid(self, cents, 2)) for cents in (1, 2, 3)), return_exceptions=True)


async def with_a_group(self, go):
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(paid(self, cents, 2 * cents)) for cents in (1, 2, 3)]
    assert isinstance(tasks[0], asyncio.Task)
    assert asyncio.all_tasks() == {asyncio.current_task()}
    return [task.result() for task in tasks]


async def with_wait(self, go):
    pending = {asyncio.create_task(paid(self, cents, 3 * cents)) for cents in (3, 1, 2)}
    results = []
    while pending:
        done, pending = await asyncio.wait(pending, timeout=2, return_when=asyncio.FIRST_COMPLETED)
        results += [task.result() for task in done]
    return results


async def with_as_completed(self, go):
    return [await each for each in asyncio.as_completed([paid(self, cents, 3 * cents) for cents in (3, 1, 2)])]


async def with_timeouts(self, go):
    slow = asyncio.create_task(paid(self, 3, 12))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.shield(slow), 1)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await self.receive(Approve)
    return [await asyncio.wait_for(paid(self, 1), 60), await paid(self, 2), await slow]


async def with_a_queue_and_a_condition(self, go):
    queue = asyncio.Queue(1)
    changed = asyncio.Condition()
    results = []

    async def work():
        while True:
            cents = await paid(self, await queue.get(), 2)
            async with changed:
                results.append(cents)
                changed.notify_all()

    worker = asyncio.create_task(work())
    for cents in (1, 2, 3):
        await queue.put(cents)
    async with changed:
        await changed.wait_for(lambda: len(results) == 3)
    worker.cancel()
    return results


async def with_steps_as_tasks(self, go):
    first = await asyncio.create_task(self.step(charge, 1))
    _, second = await self.first(asyncio.ensure_future(self.step(charge, 2)), asyncio.Event().wait())
    (third,) = await asyncio.gather(self.step(charge, 3))
    return [int(receipt[-1]) for receipt in (first, second, third)]


async def with_anyio(self, go):
    sender, receiver = anyio.create_memory_object_stream()
    limiter = anyio.CapacityLimiter(1)

    async def work(cents):
        async with limiter:
            with anyio.move_on_after(1.7):
                await anyio.sleep_forever()
            await sender.send(await paid(self, cents))

    async with sender, receiver, anyio.create_task_group() as group:
        for cents in (1, 2, 3):
            group.start_soon(work, cents)
        return [await receiver.receive() for _ in range(3)]


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("run", [each for name, each in list(globals().items()) if name.startswith("with_")])
def test_the_tools_of_asyncio_work_in_a_run(virtual, runs, run, crashes):
    runs.begin(run)
    for _ in range(12 if crashes else 0):
        runs.crash()
        virtual.run(1.3)

    assert runs.result(within=60) == charged() == [1, 2, 3]
    assert not virtual.logged("task_failed") + virtual.logged("tasks_cancelled") + virtual.logged("cleanup_cancelled")


@pytest.mark.parametrize("copies", [1, pytest.param(3, marks=pytest.mark.extra)])
def test_tasks_outlive_a_kill_of_their_process_at_every_await(simulated, copies):
    script[:] = [with_anyio]
    simulated.add("runs", Scripted, shards=1, replicas=copies, copies=copies)
    simulated.crash_at_every_await("runs")
    simulated.start("runs:1", Go(), 30)

    assert simulated.result("runs:1", 300) == charged() == [1, 2, 3]
    assert simulated.faults["kill"] >= 6


def test_a_run_has_its_own_loop_within_a_task_of_another(runs):
    async def outer():
        task = asyncio.current_task()
        runs.begin(with_a_group)
        return runs.result(within=60), asyncio.current_task() is task

    assert asyncio.run(outer()) == ([1, 2, 3], True)


def test_asyncio_sleep_is_durable_and_has_the_line_of_the_user(virtual, runs):
    async def run(self, go):
        began_s = asyncio.get_running_loop().time()
        async with asyncio.timeout(7200):
            await asyncio.sleep(3600)
        return round(asyncio.get_running_loop().time() - began_s)

    runs.begin(run, then_s=1000)
    runs.crash()
    assert (runs.status().waits_for, line_at(runs.status().place)) == ("sleep", "await asyncio.sleep(3600)")
    assert runs.result(within=3000) == 3600


def test_the_debugger_stops_in_the_task_that_goes_on(runs):
    async def work(seconds):
        await asyncio.sleep(seconds)
        return seconds

    runs.begin(lambda self, go: asyncio.gather(work(3), work(2)))
    shown = io.StringIO()
    debugger = pdb.Pdb(stdin=io.StringIO("p seconds * 100\nc\n"), stdout=shown, nosigint=True, readrc=False)
    _break_where_run_goes_on(debugger, Scripted.__module__)
    assert runs.result() == [3, 2]
    assert "-> return seconds\n(Pdb) 200" in shown.getvalue()


def test_as_completed_begins_bare_coroutines_in_the_order_given(runs):
    async def run(self, go):
        for each in asyncio.as_completed([*(paid(self, cents) for cents in range(1, 40)), self.step(charge, 0)]):
            await each

    runs.finish(run)
    assert charged() == list(range(40))


def test_anyio_cancels_the_oldest_task_first(runs):
    async def work(self, cents):
        with anyio.CancelScope():
            try:
                await anyio.sleep_forever()
            finally:
                with anyio.CancelScope(shield=True):
                    await self.step(charge, cents)

    async def run(self, go):
        async with anyio.create_task_group() as group:
            for cents in range(20):
                group.start_soon(work, self, cents)
            await anyio.sleep(2)
            group.cancel_scope.cancel()

    runs.finish(run)
    assert charged() == list(range(20))


def test_a_scope_of_anyio_waits_for_a_compensation_without_spinning(runs):
    async def work(self):
        try:
            await self.sleep(60)
        except Cancelled:
            await paid(self, 1, 2)
            raise

    async def run(self, go):
        with anyio.move_on_after(1) as scope:
            await self.gather(work(self))
        return scope.cancelled_caught

    assert (runs.finish(run), charged()) == (True, [1])


def test_first_in_a_loop_awaits_each_step_once_and_still_cancels_its_losers(runs, monkeypatch):
    async def run(self, go):
        pending = [self.step(charge, 0, retries=5, pause_s=2), *(self.sleep(60) for _ in range(10))]
        receipts = []
        for cents in range(1, 30):
            pending.append(self.step(charge, cents))
            index, receipt = await self.first(*pending)
            receipts.append((await pending.pop(index), receipt))
        await self.sleep(go.number)
        return receipts

    runs.stage.allow_failures(OSError, "runs")
    awaited = []
    awaits = execution.Execution.awaits
    monkeypatch.setattr(execution.Execution, "awaits", lambda *values: awaited.append(awaits(*values)))
    runs.begin(run, number=4, failures=[OSError()])

    assert list(map(tuple, runs.result())) == [(f"receipt-{cents}",) * 2 for cents in range(1, 30)]
    assert (len(calls), len(awaited)) == (30, 41)


# --- bad input
SHARED = asyncio.Semaphore(0)


async def spins():
    while True:  # noqa: ASYNC110
        await asyncio.sleep(0)


async def has_a_bad_callback():
    asyncio.get_running_loop().call_soon(lambda: 1 / 0)
    await asyncio.sleep(1)


async def waits_for_a_global():
    await SHARED.acquire()


@pytest.mark.parametrize(
    ("begin", "text"),
    [
        (lambda: asyncio.open_unix_connection("no.socket"), "a socket.*self.step"),
        (lambda: asyncio.to_thread(calls.append, "thread"), "a thread.*self.step"),
        (lambda: anyio.to_thread.run_sync(calls.append, "thread"), "a thread.*self.step"),
        (lambda: asyncio.wrap_future(concurrent.futures.Future()), "a thread.*self.step"),
        (lambda: asyncio.create_subprocess_exec("true"), "a subprocess.*self.step"),
        (lambda: asyncio.gather(*asyncio.as_completed({asyncio.sleep(1) for _ in "ab"})), "make tasks first"),
        (lambda: asyncio.wait([asyncio.Future(), asyncio.Future()]), "create_future"),
        (lambda: asyncio.Task(asyncio.sleep(1)), "use asyncio.create_task"),
        (waits_for_a_global, "all runs share the Semaphore `SHARED`"),
        (has_a_bad_callback, "ZeroDivisionError"),
        (spins, "the tasks of the run spin"),
    ],
)
def test_what_no_replay_could_repeat_parks_the_run_whatever_it_catches(runs, monkeypatch, begin, text):
    async def stubborn():
        with contextlib.suppress(BaseException):
            await begin()

    async def run(self, go):
        self.step(charge, 1)
        await asyncio.gather(stubborn(), return_exceptions=True)

    monkeypatch.setattr(driven, "CALLBACKS_MAX", 1000)
    for key in "12":
        runs.begin(run, key)
        with pytest.raises(Exception, match=f"is parked at test_tasks.py.*{text}"):
            runs.result(key)
    assert not calls


def test_a_step_that_wakes_a_task_parks_the_run(runs):
    async def run(self, go):
        event = asyncio.Event()
        await asyncio.gather(event.wait(), self.step(event.set), return_exceptions=True)

    runs.stage.allow_failures(RuntimeError, "runs")
    runs.begin(run)
    assert "only a run's own code may use" in runs.status().error


@pytest.mark.parametrize("has_tasks", [True, False])
def test_no_step_fills_a_queue_of_its_run_without_a_word(virtual, runs, has_tasks):
    async def run(self, go):
        queue = asyncio.Queue()
        if has_tasks:
            await asyncio.gather(self.sleep(0))
        await self.step(lambda: queue.put_nowait(1))

    virtual.allow_failures(TypeError, "runs")
    runs.begin(run)
    assert "gets the run's Queue" in (runs.status().error if has_tasks else str(virtual.logged("step_shares_object")))


def test_httpx_in_a_run_parks_it_before_it_connects(runs):
    async def run(self, go):
        with contextlib.suppress(Exception):
            async with httpx.AsyncClient(trust_env=False) as client:
                await client.get(f"http://127.0.0.1:{go.number}")

    runs.stage.allow_failures(TypeError, "runs")
    with socket.create_server(("127.0.0.1", 0)) as server:
        runs.begin(run, number=server.getsockname()[1])
    assert "cannot use a socket" in runs.status().error
    assert line_at(runs.status().place).startswith("await client.get")


def test_a_full_history_parks_a_run_with_tasks(runs, monkeypatch):
    monkeypatch.setattr(execution, "ENTRIES_MAX", 4)
    runs.begin(with_a_semaphore)
    runs.expect_error(Exception, match=r"parked at test_tasks.py.*HistoryFull")


def test_a_run_that_only_a_cancellation_can_wake_says_where_its_tasks_wait(virtual, runs):
    async def take(queue):
        await queue.get()

    async def run(self, go):
        await asyncio.gather(take(asyncio.Queue()), take(asyncio.Queue()))

    runs.begin(run)
    text, _, places = runs.status().waits_for.partition(": its tasks wait at ")
    assert text == "nothing but a cancellation"
    assert [line_at(place)[:15] for place in places.split(", ")] == ["await asyncio.g", "await queue.get"]
    assert places.startswith(runs.status().place + ",")
    assert virtual.ask("runs:1", CancelRun()).status == "cancelled"


# --- errors, and their retries
async def fails_without_a_task(self, go):
    assert await self.step(charge, 1) == "receipt-1"


async def fails_in_a_group(self, go):
    async with asyncio.TaskGroup() as group:
        group.create_task(paid(self, 1))
        group.create_task(asyncio.sleep(2))


async def fails_before_its_await(self, go):
    task = asyncio.create_task(paid(self, 1))
    await asyncio.sleep(1)
    await task


async def fails_and_is_never_awaited(self, go):
    self.task = asyncio.create_task(paid(self, 1))
    await asyncio.sleep(1)


async def fails_and_leaves_the_run_stuck(self, go):
    done = asyncio.Event()

    async def work():
        await paid(self, 1)
        done.set()

    self.task = asyncio.create_task(work())
    await done.wait()


async def fails_in_wait(self, go):
    await asyncio.wait([asyncio.create_task(paid(self, 1))], return_when=asyncio.FIRST_EXCEPTION)


async def fails_behind_a_shield(self, go):
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.shield(paid(self, 1, 2)), 1)


async def fails_through_a_finally(self, go):
    async def release():
        await self.sleep(1)

    try:
        await asyncio.gather(paid(self, 1))
    finally:
        await asyncio.wait_for(release(), 5)


@pytest.mark.parametrize("run", [each for name, each in list(globals().items()) if name.startswith("fails_")])
def test_the_error_of_a_step_in_a_task_parks_the_run_and_a_retry_makes_that_step_again(virtual, runs, run):
    virtual.allow_failures((OSError, ExceptionGroup), "runs")
    runs.begin(run, failures=[OSError("down")], then_s=5)
    status = runs.status()
    assert (status.status, "OSError: down" in status.error) == ("parked", True)
    assert "self.step(charge" in line_at(status.place)

    runs.retry()
    runs.result()
    assert (len(calls), charged()) == (2, [1])


def test_a_refusal_in_a_group_ends_the_run(runs):
    runs.begin(fails_in_a_group, failures=[Declined("no")])
    runs.expect_error(Declined)


def test_a_second_error_of_a_gather_is_logged(virtual, runs):
    async def run(self, go):
        with contextlib.suppress(OSError):
            await asyncio.gather(paid(self, 1), paid(self, 2, 1))
        await asyncio.sleep(3)

    runs.finish(run, failures=[OSError("first"), OSError("second")])
    (event,) = virtual.logged("task_failed")
    assert "second" in str(event)


# --- unloading, and new code
@pytest.mark.parametrize("is_closed", [True, False])
def test_unloading_has_no_effect_and_no_warning(virtual, runs, caplog, monkeypatch, is_closed):
    async def pages(self):
        try:
            yield
        finally:
            left.append("pages")
            await self.step(fee, 0)

    async def work(self, places, unstarted):
        try:
            async for _ in pages(self):
                async with asyncio.timeout(900), places:
                    await self.receive(Approve)
                    await unstarted
        except Cancelled:
            calls.append("cancelled")
        finally:
            logging.getLogger("shop").warning("left")
            self.emit("left")
            left.append("work")
            self.tell(self.stock["tea"], Release())
            await asyncio.gather(paid(self, 1), asyncio.sleep(1))

    async def run(self, go):
        places = asyncio.Semaphore(2)
        async with asyncio.TaskGroup() as group:
            for _ in range(150):
                group.create_task(work(self, places, paid(self, 2)))
            await asyncio.Event().wait()

    left = []
    with monkeypatch.context() as patch:
        gc.disable()  # so the run stays in the youngest generation, which is quick to collect
        if not is_closed:  # as in a process that a simulation kills
            patch.setattr(execution.Execution, "close", lambda self: None)
        runs.begin(run)
        runs.crash()
    gc.collect(0)
    gc.enable()
    assert (calls, runs.left(), runs.status().status) == ([], 10, "running")
    assert not virtual.logged("left")
    assert left == ["work"] * 150 + ["pages"] * 150
    assert not [each for each in caplog.records if each.name == "asyncio"]


def test_continue_as_new_in_a_task_cannot_be_swallowed(runs):
    async def renew(self):
        await asyncio.sleep(1)
        self.continue_as_new(Go(number=1))

    async def other(self):
        try:
            await asyncio.sleep(60)
        finally:
            await self.step(charge, 7)

    async def run(self, go):
        if not go.number:
            async with asyncio.TaskGroup() as group:
                group.create_task(other(self))
                await asyncio.gather(renew(self), return_exceptions=True)
        return go.number

    assert (runs.finish(run), charged()) == (1, [7])


@pytest.mark.parametrize("is_patched", [True, False])
def test_a_new_step_in_a_task_needs_patched(runs, is_patched):
    def version(is_new):
        async def work(self):
            if is_new and (not is_patched or self.patched("fee")):
                await self.step(fee, 100)
            await asyncio.sleep(3)

        return lambda self, go: asyncio.gather(work(self), work(self))

    runs.stage.allow_failures("the new code", "runs")
    runs.begin(version(False))
    runs.begin(version(True), "2")
    runs.result("2")
    assert (runs.status().status, charged()) == ("done" if is_patched else "parked", [100, 100])
