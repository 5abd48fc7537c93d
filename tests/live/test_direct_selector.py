"""A direct reader runs within the loop's wait, and nothing that it schedules is overlooked."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextvars import ContextVar

import pytest

from tests.live.running import PATIENCE_S
from zactor.live.loop import NodeLoop
from zactor.system import polling

PLACE: ContextVar[str] = ContextVar("place", default="outside")


def _after_a_read(deed: Callable[[NodeLoop, asyncio.Future[object]], object], *, reads: int = 1) -> object:
    """Let a reader do a deed at each read, in a loop that waits for nothing else. Return the future's result."""

    async def main() -> object:
        done = loop.create_future()

        def read() -> None:
            here.recv(1)
            deed(loop, done)

        PLACE.set("inside")
        polling.add_reader(here.fileno(), read)
        there.send(b"x" * reads)
        late = loop.call_later(PATIENCE_S, done.cancel)
        try:
            return await done
        finally:
            assert loop.time() < late.when(), "only the last timer has woken the loop"
            polling.remove_reader(loop, here.fileno())

    loop = NodeLoop()
    here, there = socket.socketpair()
    with here, there, asyncio.Runner(loop_factory=lambda: loop) as runner:
        return runner.run(main())


def test_a_callback_of_a_reader_runs_and_the_reader_has_its_context() -> None:
    assert _after_a_read(lambda _loop, done: done.set_result(PLACE.get())) == "inside"


def test_a_timer_of_a_reader_fires() -> None:
    assert _after_a_read(lambda loop, done: loop.call_later(0.001, done.set_result, "timer")) == "timer"


def test_a_reader_that_is_always_ready_starves_no_timer_and_no_other_socket() -> None:
    async def main() -> list[str]:
        loop = asyncio.get_running_loop()
        seen: list[str] = []
        polling.add_reader(here.fileno(), lambda: None)
        there.send(b"never read")
        await asyncio.sleep(0.002)
        seen.append("timer")
        there.setblocking(False)
        loop.call_soon(here.send, b"socket")
        seen.append((await loop.sock_recv(there, 10)).decode())
        polling.remove_reader(loop, here.fileno())
        return seen

    here, there = socket.socketpair()
    with here, there, asyncio.Runner(loop_factory=NodeLoop) as runner:
        assert runner.run(main()) == ["timer", "socket"]


def test_an_error_in_a_reader_reaches_the_loop() -> None:
    def fail(loop: NodeLoop, done: asyncio.Future[object]) -> None:
        loop.set_exception_handler(lambda _loop, context: done.set_exception(context["exception"]))
        raise ValueError("a bug")

    with pytest.raises(ValueError, match="a bug"):
        _after_a_read(fail)
