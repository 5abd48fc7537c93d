"""`StepLoop` runs the `async def` steps of one simulated process, in the time of the simulation.

Running such a step to its end at once would be simpler. But then no timeout, cancellation or kill could come in its
middle, and a step that polls would never end. So each timer of the loop is an event of the simulation.
"""

from __future__ import annotations

import functools
import math
from asyncio import CancelledError, _get_running_loop
from collections.abc import Awaitable, Callable
from contextvars import Context
from types import FrameType
from typing import Any

from zactor.sansio.loop.driven import DrivenLoop
from zactor.sansio.loop.tasks import LoopFuture, LoopTask, LoopTimer
from zactor.sim.calls.async_steps import STEP_LOOPS, Complete, Plan
from zactor.sim.calls.waiting_steps import in_turns, may_ask
from zactor.sim.guards.escapes import escape, sleeps_s
from zactor.system.introspection.frames import PRIMITIVE_MODULES, as_coroutine
from zactor.world import CallCancelled, as_result


class StepLoop(DrivenLoop):
    """The `SimulatedLoop` of a process."""

    def __init__(self, now_ns: Callable[[], int], plan: Plan, complete: Complete) -> None:
        super().__init__()
        self._now_ns = now_ns
        self._plan = plan
        self._complete = complete
        self._steps: dict[int, LoopTask] = {}  # by the tokens of their operations
        self._batches: dict[tuple[int, Callable[[list[bytes]], None]], list[bytes]] = {}  # by time and receiver

    def __del__(self) -> None:
        self.unload()

    # --- for the world
    def begin(self, token: int, awaitable: Awaitable[Any]) -> None:
        """Run a step until it first waits."""
        task = LoopTask(self, as_coroutine(awaitable))
        task.on_end = functools.partial(self._end, token)
        self._steps[token] = task
        self._run()

    def cancel(self, token: int) -> None:
        """Cancel the coroutine of an operation, if that is a step of this loop."""
        if token in self._steps:
            self._steps[token].cancel()

    def report(self, deliver: Callable[[list[bytes]], None], item: bytes) -> None:
        """Do a `StepItems.report`. A function for a thread runs at once, so its item comes after the time it slept."""
        at_ns = self._now_ns() + int(sum(sleeps_s) * 1e9)
        if (at_ns, deliver) not in self._batches:
            self._plan(at_ns, functools.partial(self._deliver, at_ns, deliver))
        self._batches.setdefault((at_ns, deliver), []).append(item)

    def _deliver(self, at_ns: int, deliver: Callable[[list[bytes]], None]) -> None:
        items = self._batches.pop((at_ns, deliver))
        if not self.is_unloaded:
            deliver(items)

    def _end(self, token: int, value: Any, error: BaseException | None) -> None:
        del self._steps[token]
        if isinstance(error, CancelledError):
            error = CallCancelled("the coroutine was cancelled")
        self._complete(token, value, None if error is None else as_result(error))

    def _run(self, timer: LoopTimer | None = None) -> None:
        if self.is_unloaded:
            return
        if timer is not None:
            self.ready.append(timer)
        self.run_ready()
        if self.failure is not None:  # no step can get it, so the test does
            raise self.failure

    # --- for asyncio
    def time(self) -> float:
        """Return the seconds of the simulation."""
        return self._now_ns() / 1e9

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Plan a call after a number of simulated seconds."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Plan a call at a time of the simulation."""
        timer = LoopTimer(callback, args, context)
        timer.due_s = when
        if when != math.inf and not self.is_unloaded:
            self._plan(max(self._now_ns() + 1, math.ceil(when * 1e9)), functools.partial(self._run, timer))
        return timer

    def run_in_executor(
        self, _executor: object, function: Callable[..., Any], /, *values: Any
    ) -> LoopFuture | LoopTask:
        """Call a function at once, as a simulation does for each thread. One that may ask takes turns with the loop."""
        call = functools.partial(function, *values)
        if may_ask(call):
            return LoopTask(self, in_turns(call))
        future = self.create_future()
        try:
            future.set_result(function(*values))
        except Exception as error:
            future.set_exception(as_result(error))
        return future

    def check_caller(self) -> None:
        """Plan a round for a call from outside, such as the signal of an `Attempt`."""
        if _get_running_loop() is not self and not self.is_unloaded:
            self._plan(self._now_ns(), self._run)

    def check_new_future(self, caller: FrameType) -> None:
        """Unbind a lock from this loop. Here a global outlives its process, and serves the loop of the next one."""
        if caller.f_globals.get("__name__") in PRIMITIVE_MODULES:
            caller.f_locals["self"]._loop = None

    def refusal(self, what: str) -> BaseException:
        """Return the error of a step that calls the real world."""
        return escape(f"a step cannot use {what} in a simulation; it needs a stand-in: stand_ins[function] = other")

    def callback_failed(self, error: BaseException) -> None:
        """End the simulation by the error of a callback."""
        self.failure = RuntimeError(f"a callback of a step raised {error!r}")
        self.failure.__cause__ = error

    def stop_spinning(self) -> None:
        """End the simulation, whose time cannot go on."""
        self.failure = escape("the tasks of a step spin, and no simulated time passes meanwhile; sleep for more than 0")


MAKE_LOOP = STEP_LOOPS.provider(StepLoop)
