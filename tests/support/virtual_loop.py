"""An event loop in virtual time, for tests of code that runs in asyncio and not in an actor."""

from __future__ import annotations

import asyncio
import selectors
from typing import Any


class _Clock(selectors.DefaultSelector):
    def __init__(self, start_s: float, duration_s_max: float) -> None:
        super().__init__()
        self.now_s = start_s
        self._end_s = start_s + duration_s_max

    def select(self, timeout: float | None = None) -> list[Any]:
        if events := super().select(0):  # what a pair of sockets is sent has arrived when the call returns
            return events
        assert timeout is not None, "the test waits for something that never happens"
        assert self.now_s < self._end_s, "the test does not end"
        self.now_s += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """A loop that never waits, and that does the work of threads itself. It fails after `duration_s_max`."""

    def __init__(self, start_s: float, duration_s_max: float) -> None:
        self._clock = _Clock(start_s, duration_s_max)
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now_s

    def run_in_executor(self, _executor: Any, work: Any, *values: Any) -> Any:
        async def done() -> Any:
            return work(*values)

        return self.create_task(done())
