"""`ProgramLoop` is the event loop of one `AsyncioActor`: a `DrivenLoop` with timers, and with a `Network` for sockets.

The loop runs only within a turn of its actor, and no time passes meanwhile. Begin with `run`.
"""

from __future__ import annotations

import heapq
import inspect
import itertools
import math
import random
import signal
import sys
import traceback
from asyncio import BaseEventLoop, Future, iscoroutine, sleep
from asyncio.log import logger
from asyncio.tasks import _register_task
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from functools import partial
from types import FrameType
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from zactor.errors import is_own_file
from zactor.sansio.loop.set_order import NumberedGathering
from zactor.sansio.loop.tasks import LoopCallback, LoopFuture, LoopTask
from zactor.sim.asyncio_actor.failures import FailedFuture
from zactor.sim.asyncio_actor.handles import ProgramHandle, ProgramTimer
from zactor.sim.asyncio_actor.network import Network, Outside
from zactor.sim.asyncio_actor.socket_loop import SocketLoop, collecting
from zactor.sim.asyncio_actor.threads import THREAD_S_MAX, WorkerThreads
from zactor.sim.guards.escapes import escape, frames_of_program, is_of_python, place_of
from zactor.sim.guards.programs import ProgramGuard
from zactor.system.introspection.frames import PRIMITIVE_MODULES, as_coroutine, waiting_frames

RESTS_MAX = 10_000
"""So often the loop may rest and go on in one turn. More is spinning, as with a handler that fails again and again."""

RECHECKS_MAX = 8
"""When the loop rests, it looks at so many of the failed futures that the program held, in turns."""

_WAYS_OUT = {
    "TLS": "turn TLS off for the simulation",
    "sendfile": "write the bytes",
    "a socket of Unix": "use TCP at 127.0.0.1",
    "a selector of its own": "use the loop's add_reader",
    "a thread": "use asyncio.to_thread",
    "an event loop of its own": "await the coroutine in `main`, and leave the loop as it is",
}
"""The advice of an escape, by the thing that the program has used."""


class LoopOwner(Outside, Protocol):
    """The functions by which a loop reaches its actor."""

    def now_ns(self) -> int:
        """Return the actor's clock."""

    def wake_in(self, span_ns: int) -> None:
        """Have `run` called after a time, unless it is to be called earlier."""

    def failed(self, error: BaseException) -> None:
        """Report an error that nobody reads."""

    def may_fail(self, error: BaseException, is_read: Callable[[], bool]) -> None:
        """Report an error at the end of the run, unless somebody has read it by then."""

    def reading(self, source: str, value: Any) -> Any:
        """Return a value that no input of the actor decides. A replay gets the recorded value instead."""


class ProgramLoop(SocketLoop):
    """The loop of the actor `name`."""

    is_eager_in_any_context = True
    callbacks_factor = 4  # each round has an entry for its end
    slow_callback_duration = 0.1  # no callback takes any simulated time

    def __init__(self, name: str, owner: LoopOwner, rng: random.Random) -> None:
        super().__init__()
        self.network = Network(name, owner, rng, self)
        self.threads = WorkerThreads(self, rng)
        self.signal_handlers: dict[int, object] = {}  # of `signal.signal`
        self._owner = owner
        self._guard = ProgramGuard(name, partial(setattr, self, "failure"))
        self._guard.loop = self
        self._now_ns: int | None = None  # while `run` runs
        self._timers: list[tuple[int, int, Any]] = []  # a heap by time and order
        self._order = itertools.count()
        self._round_end = LoopCallback(self._end_round, (), Context())
        self._failed: list[FailedFuture] = []  # since the loop last rested
        self._held: deque[FailedFuture] = deque()
        self._handler: Callable[..., object] | None = None
        self._handled: object = None  # the error that the handler has now
        self._signals: set[int] = set()
        self._asyncgens: WeakKeyDictionary[Any, None] = WeakKeyDictionary()  # unlike a WeakSet, it keeps their order

    # --- for the actor
    def run(self) -> None:
        """Run rounds until all tasks wait."""
        self._now_ns = self._owner.now_ns()
        try:
            with self._guard:
                for _ in range(RESTS_MAX):
                    self.ready.append(self._round_end)
                    self.run_ready()
                    self._report_failed()
                    if not self.ready or self.failure is not None:
                        break
                else:
                    self.stop_spinning()
            if self.failure is not None:
                raise self.failure
            self._plan_timer(self._now_ns)
        finally:
            self._now_ns = None

    def _end_round(self) -> None:
        """Queue the ready sockets and the due timers, as asyncio does between two rounds."""
        assert self._now_ns is not None
        self.poll()
        while self._timers and self._timers[0][0] <= self._now_ns:
            self.ready.append(heapq.heappop(self._timers)[2])
        if self.ready[-1] is not self._round_end:
            self.ready.append(self._round_end)

    def add_task(self, coroutine: Any) -> LoopTask:
        """Make a task for the `run` that the caller is about to begin."""
        task = LoopTask(self, coroutine)
        _register_task(task)
        return task

    def unload(self, attributes: dict[str, object] | None = None) -> None:
        """End all connections and tasks, when the simulation is over. A task's open `StreamWriter` would warn."""
        self.is_unloaded = True
        self.abort_transports()
        with self._guard:
            super().unload(attributes)

    @property
    def is_in_run(self) -> bool:
        """Whether the caller is called by `run`."""
        return self._now_ns is not None

    def _plan_timer(self, now_ns: int) -> None:
        while self._timers and self._timers[0][2].cancelled():
            heapq.heappop(self._timers)
        if self._timers:
            self._owner.wake_in(self._timers[0][0] - now_ns)

    def expect_reading(self, future: Future[Any]) -> None:
        """Have the error of a future count, unless the program reads it."""
        if self._failed and self._failed[-1].future is future:  # `note_error` has taken it for a plain future
            self._failed.pop()
        self._failed.append(FailedFuture(future, counts=True))

    def _report_failed(self) -> None:
        """Report the unread errors of futures that the program has dropped. One that it holds may be awaited later."""
        fresh = self._failed
        self._failed = []
        for failed in [self._held.popleft() for _ in range(min(len(self._held), RECHECKS_MAX))]:
            self._report_or_keep(failed)
        for failed in fresh:
            if self._report_or_keep(failed) and failed.counts:
                self._owner.may_fail(failed.error, failed.is_settled)

    def _report_or_keep(self, failed: FailedFuture) -> bool:
        """Return whether an error has to wait for its reader."""
        if failed.is_settled():
            return False
        if self._owner.reading("held", failed.is_held()):  # a replay collects garbage at other moments
            self._held.append(failed)
            return True
        self.call_soon(self._handle if failed.counts else self._call_handler, failed.take_context())
        return False

    # --- for `DrivenLoop`
    def make_callback(self, callback: Any, args: tuple[Any, ...], context: Context | None) -> ProgramHandle:
        """Return the handle for a call."""
        return ProgramHandle(callback, args, self, context)

    def note_generator(self, generator: Any) -> None:
        """Note an async generator without holding it, so that the program can drop it."""
        self._asyncgens[generator] = None

    def end_generator(self, generator: Any) -> None:
        """Close an async generator that the program has dropped, as asyncio does."""
        if not (collecting or self.is_unloaded):
            self.create_task(as_coroutine(generator.aclose()))

    def note_task(self, task: LoopTask, maker: FrameType) -> None:
        """Note the program's line for a task that runs a coroutine of asyncio, such as `open_connection`."""
        frame = getattr(task.get_coro(), "cr_frame", None)
        if frame is not None and is_of_python(frame) and (frames := frames_of_program(maker)):
            task.place = place_of(frames)

    def note_error(self, future: Future[Any]) -> None:
        """Remember a task that has failed. `gather` reads the errors of its tasks, so its future stands for them."""
        if isinstance(future, LoopTask) and isinstance(future.unread_error, SystemExit):
            self.callback_failed(future.unread_error)
            return
        is_failed_gather = isinstance(future, NumberedGathering) and isinstance(future.unread_error, Exception)
        if is_failed_gather or isinstance(future, LoopTask):
            self.expect_reading(future)
        elif self._handler is not None:
            self._failed.append(FailedFuture(future, counts=False))

    def callback_failed(self, error: BaseException) -> None:
        """Report an error that has left a callback. As in asyncio, the loop goes on, except after `sys.exit`."""
        if isinstance(error, SystemExit):
            self.failure = error  # type: ignore[assignment]
        self._handle({"message": "Exception in callback", "exception": error})

    def check_caller(self) -> None:
        """Plan a run for a call from a handler of the actor, such as a `put_nowait`."""
        if not (self.is_in_run or self.is_unloaded):
            self._owner.wake_in(0)

    def check_new_future(self, caller: FrameType) -> None:
        """Unbind a lock from this loop. Here a global outlives its process, and serves the loop of the next one."""
        if caller.f_globals.get("__name__") in PRIMITIVE_MODULES:
            caller.f_locals["self"]._loop = None

    def refusal(self, what: str, way_out: str = "") -> BaseException:
        """Return the error for something that is not simulated, with the program's lines."""
        stack = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
        frames = list(itertools.takewhile(lambda frame: frame is not self._guard.base, stack))
        frames += reversed(list(waiting_frames(self.task.get_coro()))) if self.task else ()
        way_out = way_out or _WAYS_OUT.get(what, "replace that call for the simulation")
        return escape(f"{_program_place(frames)} uses {what}, which an AsyncioActor cannot simulate; {way_out}")

    def stop_spinning(self) -> None:
        """Fail the actor, whose time cannot go on."""
        tasks = (each for each in reversed([*self.tasks.values(), *self.ready]) if isinstance(each, LoopTask))
        frames = list(waiting_frames(next(tasks).get_coro())) if self.tasks else []
        self.failure = escape(
            f"{_program_place(frames[::-1])} spins, and no simulated time passes meanwhile; sleep for more than 0"
        )

    # --- time
    def time(self) -> float:
        """Return the seconds of the actor's clock."""
        return (self._owner.now_ns() if self._now_ns is None else self._now_ns) / 1e9

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> ProgramTimer:
        """Plan a call after a number of simulated seconds."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> ProgramTimer:
        """Plan a call at a time of the actor's clock."""
        timer = ProgramTimer(when, callback, args, self, context)
        if when != math.inf:
            due_ns = math.ceil(max(0, when) * 1e9)
            if self._now_ns is not None and when <= self._now_ns / 1e9:  # the rounding must not put it off
                due_ns = min(due_ns, self._now_ns)
            heapq.heappush(self._timers, (due_ns, next(self._order), timer))
            self.check_caller()
        return timer

    def _timer_handle_cancelled(self, _timer: ProgramTimer) -> None:
        """Hear from asyncio's `TimerHandle` of its end. The timer stays in the heap until it is the first."""

    # --- errors
    def set_exception_handler(self, handler: Callable[..., object] | None) -> None:
        """Have a function called with each error that asyncio cannot raise. The error still counts."""
        if not (handler is None or callable(handler)):
            raise TypeError(f"A callable object or None is expected, got {handler!r}")
        self._handler = handler

    def get_exception_handler(self) -> Any:
        """Return the function of `set_exception_handler`."""
        return self._handler

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an error that asyncio cannot raise. The finalizer of a future comes at no certain moment."""
        is_of_finalizer = "future" in context and str(context.get("message")).endswith(" was never retrieved")
        if self.is_in_run and not (is_of_finalizer or collecting):
            self._handle(context)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Count an error, or log a message without one. An error that a task has raised, too, counts once."""
        error = context.get("exception")
        if error is None:
            logger.error(context.get("message") or "Unhandled exception in event loop")
        elif error is not self._handled and not any(
            each.counts and each.error is error and not each.is_settled() for each in self._failed
        ):
            self._owner.failed(error)

    def _handle(self, context: dict[str, Any]) -> None:
        if self.is_unloaded or self.failure is not None:
            return
        if self._handler is None or context.get("exception") is not None:
            self.default_exception_handler(context)
        self._call_handler(context)

    def _call_handler(self, context: dict[str, Any]) -> None:
        if self._handler is not None:
            self._handled = context.get("exception")
            try:
                self._handler(self, context)
            except Exception as error:
                self.default_exception_handler({"exception": error})
            self._handled = None

    # --- the process
    def run_in_executor(self, executor: object, func: Callable[..., Any], *args: Any) -> LoopFuture:
        """Call a function as a thread would."""
        return self.threads.submit(executor, func, args)

    def set_default_executor(self, executor: object) -> None:
        """Set the executor that `run_in_executor` takes for None."""
        if not isinstance(executor, ThreadPoolExecutor):
            raise TypeError("executor must be ThreadPoolExecutor instance")
        self.threads.default = executor

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ARG002
        """Refuse further calls in the default executor, and wait for the earlier ones, which never take long."""
        self.threads.is_default_shut = True
        await sleep(2 * THREAD_S_MAX)

    shutdown_asyncgens = BaseEventLoop.shutdown_asyncgens

    def add_signal_handler(self, sig: int, callback: object, *_args: object) -> None:
        """Note that a signal has a handler. It is never called, since a simulated process gets no signal."""
        if iscoroutine(callback) or inspect.iscoroutinefunction(callback):
            raise TypeError("coroutines cannot be used with add_signal_handler()")
        if signal.Signals(sig) in (signal.SIGKILL, signal.SIGSTOP):
            raise RuntimeError(f"sig {sig:d} cannot be caught")
        self._signals.add(sig)

    def remove_signal_handler(self, sig: int) -> bool:
        """Undo `add_signal_handler`, and return whether the signal had a handler."""
        had_handler = signal.Signals(sig) in self._signals
        self._signals.discard(sig)
        return had_handler

    def set_debug(self, enabled: bool) -> None:
        """Refuse the debug mode, whose checks need a real clock and real threads."""
        if enabled:
            raise self.refusal("the debug mode of asyncio", "leave it off in the simulation")


def _program_place(frames: Iterable[FrameType]) -> str:
    """Return the place of the frames that belong neither to zactor nor to Python."""
    others = (each for each in frames if not is_own_file(each.f_code.co_filename))
    return place_of([each for each in others if not is_of_python(each)])
