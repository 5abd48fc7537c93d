"""A worker whose handler runs a function of the test."""

import inspect
from collections.abc import Callable
from typing import Any

from tests.kernel.pools import Pool, Worker
from zactor import Message, on


class Run(Message[Any]):
    pass


class RunAlone(Message[Any]):
    pass


class Scripted(Worker):
    @on(concurrency=9)
    async def run(self, message: Run) -> Any:
        result = self.script(self)
        return await result if inspect.isawaitable(result) else result

    @on
    async def run_alone(self, message: RunAlone) -> Any:
        return await self.script(self)


def start_script(pool: Pool, script: Callable[[Any], Any], kind: type[Message[Any]] = Run) -> Any:
    """Let a handler of the pool's `Scripted` call `script` with the actor, and return the ask for the result."""
    pool.actor().script = script
    (ask,) = pool.start(kind())
    pool.run()
    return ask
