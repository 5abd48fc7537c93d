"""Programs with threads, contexts, handles and handlers of exceptions see the same as on asyncio's own loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

from zactor import AsyncioActor
from zactor.testing import Simulated

PLACE = contextvars.ContextVar("place", default="nowhere")


def outcome(function, *values):
    try:
        return function(*values)
    except Exception as error:
        return type(error)


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.001)


def handled(loop):
    """Return the list in which a handler of exceptions notes what it gets."""
    seen = []

    def handle(loop, context):
        seen.append((sorted(context), type(context.get("exception"))))
        loop.default_exception_handler(context)

    loop.set_exception_handler(handle)
    return seen


async def fail():
    await asyncio.sleep(0.001)
    raise LookupError("no ink")


async def other_tasks_run_during_a_thread(loop):
    seen = []
    for run in (asyncio.to_thread, anyio.to_thread.run_sync):
        loop.call_soon(seen.append, "other")
        # From Python 3.15 on, the result of a thread that has already ended is there without a wait.
        seen.append(await run(sum, (1 for _ in range(1_000_000))))
    return seen


async def a_thread_has_its_own_context_and_no_loop(loop):
    def look():
        seen = PLACE.get(), outcome(asyncio.get_running_loop)
        PLACE.set("thread")
        return seen

    PLACE.set("main")
    seen = [await asyncio.to_thread(look), await anyio.to_thread.run_sync(look), await loop.run_in_executor(None, look)]
    return seen, PLACE.get()


async def polling_by_threads_lets_time_pass(loop):
    timer = asyncio.create_task(asyncio.sleep(0.05))
    while not await asyncio.to_thread(timer.done):
        pass


async def anyio_s_thread_keeps_its_limiter_and_outlasts_a_cancellation(loop):
    limiter = anyio.CapacityLimiter(1)
    with anyio.CancelScope() as scope:
        borrowed = await anyio.to_thread.run_sync(lambda: limiter.borrowed_tokens, limiter=limiter)
        await anyio.to_thread.run_sync(anyio.from_thread.check_cancelled)
        await anyio.to_thread.run_sync(loop.call_soon_threadsafe, scope.cancel)
        return borrowed, scope.cancel_called


async def executors_keep_their_order_and_shut_down(loop):
    ended = []
    with ThreadPoolExecutor(1) as executor:
        futures = [loop.run_in_executor(executor, int, number) for number in range(20)]
        for future in futures:
            future.add_done_callback(lambda done: ended.append(done.result()))
        await until(lambda: len(ended) == len(futures))
    await loop.shutdown_default_executor()
    refused = [outcome(loop.run_in_executor, each, int) for each in (executor, None)]
    assert ended == sorted(ended) or isinstance(loop, asyncio.BaseEventLoop)  # a real thread may outrun the loop
    return refused, outcome(loop.set_default_executor, 1)


async def protocols_have_the_context_of_their_opener(loop):
    seen = {}

    class Looker(asyncio.Protocol, asyncio.DatagramProtocol):
        def __init__(self):
            self.name = PLACE.get()

        def connection_made(self, transport):
            self.transport = transport
            seen[self.name, "made"] = PLACE.get()

        def data_received(self, _data):
            seen[self.name, "data"] = PLACE.get()
            PLACE.set("reader")
            self.transport.close()

        def datagram_received(self, data, _source):
            self.data_received(data)

        def connection_lost(self, _error):
            seen[self.name, "lost"] = PLACE.get()

    PLACE.set("server")
    server = await loop.create_server(Looker, "127.0.0.1", 0)
    PLACE.set("client")
    stream, _ = await loop.create_connection(Looker, *server.sockets[0].getsockname())
    PLACE.set("datagrams")
    datagrams, _ = await loop.create_datagram_endpoint(Looker, ("127.0.0.1", 0))
    PLACE.set("later")
    stream.write(b"?")
    datagrams.sendto(b"?", datagrams.get_extra_info("sockname"))
    await until(lambda: len(seen) == 8)
    server.close()
    return seen


async def the_handler_gets_callbacks_tasks_and_messages(loop):
    seen = handled(loop)
    loop.call_soon({}.__getitem__, "ink")
    loop.call_exception_handler({"message": "only words"})
    loop.create_task(fail())
    await until(lambda: len(seen) == 3)
    return seen, outcome(loop.set_exception_handler, 1)


async def the_handler_gets_errors_of_protocols_but_none_of_the_system(loop):
    seen = handled(loop)
    errors = [LookupError("no ink"), BrokenPipeError()]

    class Failing(asyncio.Protocol):
        def data_received(self, _data):
            raise errors.pop()

    async with await loop.create_server(Failing, "127.0.0.1", 0) as server:
        while errors:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(b"?")
            await reader.read()
            writer.close()
    return seen


async def a_failed_task_that_is_held_is_awaited_later(loop):
    seen = handled(loop)
    holder = type("Holder", (), {"task": loop.create_task(fail())})
    await until(holder.task.done)
    await asyncio.sleep(0.01)
    with contextlib.suppress(LookupError):
        await holder.task
    return seen


async def an_eager_task_begins_at_once_in_its_context(loop):
    async def note():
        seen.append(PLACE.get())

    seen = []
    context = contextvars.copy_context()
    context.run(PLACE.set, "given")
    task = loop.create_task(note(), context=context, **({"eager_start": True} if sys.version_info >= (3, 14) else {}))
    seen.append("made")
    await task
    return seen


async def timers_and_sockets_come_between_rounds(loop):
    near, far = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    with near, far:
        near.bind(("127.0.0.1", 0))
        far.bind(("127.0.0.1", 0))
        near.sendto(b"?", far.getsockname())
        await asyncio.sleep(0.01)
        seen = []
        loop.add_reader(far, lambda: seen.append(far.recv(1)))
        loop.call_later(0, seen.append, "timer")
        for number in range(3):
            seen.append(number)
            await asyncio.sleep(0)
        loop.remove_reader(far)
    return seen


async def handles_are_those_of_asyncio(loop):
    soon, early, late = loop.call_soon(int), loop.call_at(1e12, int), loop.call_at(2e12, int)
    late.cancel()
    kinds = isinstance(soon, asyncio.Handle), isinstance(early, asyncio.TimerHandle)
    return kinds, early < late, early.when(), early.cancelled(), late.cancelled(), hasattr(soon, "get_context")


async def generators_are_shut_down(loop):
    closed = []

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(0.001)
            closed.append(True)

    generator = numbers()
    await anext(generator)
    await loop.shutdown_asyncgens()
    return list(closed)


async def handlers_of_signals_are_kept(loop):
    earlier = signal.signal(signal.SIGUSR1, print)
    seen = [signal.getsignal(signal.SIGUSR1), signal.signal(signal.SIGUSR1, earlier)]
    seen += [outcome(signal.signal, number, print) for number in (signal.SIGKILL, 1000)]
    seen += [outcome(loop.add_signal_handler, number, print) for number in (signal.SIGUSR2, signal.SIGKILL, 1000)]
    seen += [outcome(loop.add_signal_handler, signal.SIGUSR2, fail)]
    seen += [await asyncio.to_thread(outcome, signal.signal, signal.SIGUSR1, print)]
    return seen, [loop.remove_signal_handler(signal.SIGUSR2) for _ in range(2)]


PROGRAMS = [
    other_tasks_run_during_a_thread,
    a_thread_has_its_own_context_and_no_loop,
    polling_by_threads_lets_time_pass,
    anyio_s_thread_keeps_its_limiter_and_outlasts_a_cancellation,
    executors_keep_their_order_and_shut_down,
    protocols_have_the_context_of_their_opener,
    the_handler_gets_callbacks_tasks_and_messages,
    the_handler_gets_errors_of_protocols_but_none_of_the_system,
    a_failed_task_that_is_held_is_awaited_later,
    an_eager_task_begins_at_once_in_its_context,
    timers_and_sockets_come_between_rounds,
    handles_are_those_of_asyncio,
    generators_are_shut_down,
    handlers_of_signals_are_kept,
]


@pytest.mark.skipif(sys.platform != "linux", reason="the simulated loop follows that of Linux")
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_sees_the_same_on_a_real_loop(program):
    async def run():
        async with asyncio.timeout(30):
            return await program(asyncio.get_running_loop())

    class Host(AsyncioActor):
        async def main(self):
            self.seen = await run()

    with Simulated(1) as stage:
        if program.__name__.startswith("the_handler_gets"):
            stage.allow_failures(LookupError)
        stage.add("a", Host)
        stage.run(40)
        seen = stage.actor("a").seen

    assert seen == asyncio.run(run())
