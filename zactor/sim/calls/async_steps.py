"""The seam for the steps of a simulated process: `async def` steps need an event loop, and items need a delivery.

Only durable actors and workflows have steps. So a process gets its loop from the platform when it first needs the loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeAlias

from zactor.seams import Seam

Plan: TypeAlias = Callable[[int, Callable[[], None]], None]
"""Calls a function at a time of the simulation, in nanoseconds."""

Complete: TypeAlias = Callable[[int, Any, BaseException | None], None]
"""Takes the token of an operation, with its value or its error."""


class SimulatedLoop(Protocol):
    """Runs the steps of one process in the time of the simulation."""

    def begin(self, token: int, awaitable: Awaitable[Any]) -> None:
        """Run a step until its first wait. The step's result completes the operation `token`."""

    def cancel(self, token: int) -> None:
        """Cancel the coroutine of an operation, if the operation is a step of this loop."""

    def report(self, deliver: Callable[[list[bytes]], None], item: bytes) -> None:
        """Take an item that a step reports, and have `deliver` called with it later: see `StepItems.report`."""

    def unload(self) -> None:
        """End all steps at once, since the process has ended. No step runs afterwards."""


STEP_LOOPS: Seam[Callable[[Callable[[], int], Plan, Complete], SimulatedLoop]] = Seam("step_loops")


class LoopOnDemand:
    """A `SimulatedLoop` that creates the real loop only when the first step or item needs the loop."""

    def __init__(self, now_ns: Callable[[], int], plan: Plan, complete: Complete) -> None:
        self._now_ns = now_ns
        self._plan = plan
        self._complete = complete
        self._loop: SimulatedLoop | None = None
        self._is_unloaded = False

    def begin(self, token: int, awaitable: Awaitable[Any]) -> None:
        (self._loop or self._make_loop()).begin(token, awaitable)

    def cancel(self, token: int) -> None:
        if self._loop is not None:
            self._loop.cancel(token)

    def report(self, deliver: Callable[[list[bytes]], None], item: bytes, _store: object = None) -> None:
        (self._loop or self._make_loop()).report(deliver, item)

    def unload(self) -> None:
        """End all steps at once, including steps that begin later."""
        self._is_unloaded = True
        if self._loop is not None:
            self._loop.unload()

    def _make_loop(self) -> SimulatedLoop:
        self._loop = STEP_LOOPS.get("a step")(self._now_ns, self._plan, self._complete)
        if self._is_unloaded:
            self._loop.unload()
        return self._loop
