"""Runs a test in an event loop. It also fails if a callback has raised, or if `zactor.live` leaves work in the loop."""

import asyncio
import functools
import inspect
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any

from tests.support.virtual_loop import VirtualLoop

NEVER_CANCELLED = ("BlockPool._look", "BorrowedBlocks._look", "ItemBatches._go_on", "LiveDisk._end")
"""Timers that may outlive the close of their owner."""


def run_checked(work: Coroutine[Any, Any, Any], new_loop: Callable[[], Any] | None = None) -> Any:
    failures: list[object] = []
    with asyncio.Runner(loop_factory=new_loop) as runner:
        loop = runner.get_loop()
        loop.set_exception_handler(lambda _loop, context: failures.append(context))
        result = runner.run(work)
        readers = [key.data[0] for key in loop._selector.get_map().values()]
        callbacks = [handle._callback for handle in (*loop._scheduled, *readers) if handle]
    left = {each.__qualname__ for each in callbacks if inspect.ismethod(each) and "zactor.live" in each.__module__}
    assert not failures, failures
    assert left.issubset(NEVER_CANCELLED), f"timers or readers are left: {left}"
    return result


def in_loop(test: Callable[..., Any], new_loop: Callable[[], Any] | None = None) -> Callable[..., None]:
    """Decorate an async test. A fixture that is an async context manager is entered in the loop."""

    async def main(given: dict[str, Any]) -> None:
        async with AsyncExitStack() as stack:
            for name, value in given.items():
                if hasattr(value, "__aenter__"):
                    given[name] = await stack.enter_async_context(value)
            await test(**given)

    return functools.wraps(test)(lambda **given: run_checked(main(given), new_loop))


in_virtual_time = functools.partial(in_loop, new_loop=lambda: VirtualLoop(1.0, 60.0))
