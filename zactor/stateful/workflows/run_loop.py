"""`RunLoop` is the event loop of one run. The only inputs are the turns of the history. Pure.

Each timer of asyncio is a `sleep` command, and so outlives crashes. All else that could wake a task from outside is
refused. An exception would be too weak for that: `gather(return_exceptions=True)` would swallow the error, and the run
would end with work left out. So a refusal sets the loop's `failure`, which parks the run whatever the code catches.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
from asyncio import CancelledError, Future
from collections.abc import Callable, Iterable
from contextvars import Context
from sys import _getframe
from threading import get_ident
from types import FrameType
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar

from zactor.errors import Cancelled
from zactor.sansio.loop.driven import CALLBACKS_MAX, DrivenLoop
from zactor.sansio.loop.set_order import NumberedGathering, has_fixed_order
from zactor.sansio.loop.tasks import LoopCallback, LoopTask, LoopTimer, TaskCancelled, error_of, has_unread_error
from zactor.stateful.durable.step_jobs import span_ns
from zactor.stateful.introspection.user_code import first_place, global_name_of, place_of, place_of_caller
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.backports import install_backports
from zactor.stateful.workflows.ending import ContinueAsNew
from zactor.stateful.workflows.history import ASK, SLEEP, STEP, TIMEOUT, RunCommand
from zactor.stateful.workflows.plain_agents import plain_agent_hint
from zactor.system.introspection.frames import PRIMITIVE_MODULES, asyncio_function, waiting_frames

if TYPE_CHECKING:
    from zactor.stateful.workflows.execution import Execution

PLACES_MAX = 5
"""Lines of tasks that a status or a warning names."""

WARNINGS_MAX = 100
"""Warnings of one turn."""

_ROUNDING_S = 2e-6
"""A timer has whole microseconds, since a float has no more for the seconds since 1970."""

install_backports()

P = ParamSpec("P")
T = TypeVar("T")


class TurnInterrupted(BaseException):
    """Ends the code of a turn that parks the run whatever the code does."""


class RunWarning(NamedTuple):
    """A log event that the driver writes if the turn is stored."""

    event: str
    fields: dict[str, object]


class _DurableTimer(LoopTimer):
    """A timer of asyncio that waits for a `sleep` command."""

    __slots__ = ("sleep",)

    sleep: CommandPromise | None

    def wake(self, sleep: CommandPromise, /) -> None:
        self.sleep = None
        loop = sleep.execution.loop
        if 0 < self.due_s - loop.time() < _ROUNDING_S:  # else anyio would set its timer again
            loop.earliest_s = self.due_s
        if not sleep.execution.ending.has_ended:
            loop.ready.append(self)
        for other in loop.timers.pop(sleep.due_ns, ()):  # asyncio ends equal times in one round, so one turn has them
            if other.sleep is not None:
                sleep.execution.end_sleep(other.sleep)

    def cancel(self) -> None:
        super().cancel()
        if self.sleep is not None and not self.sleep.loop.is_unloaded:
            self.sleep.remove_waiter(self)
        self.sleep = None


class InlineExecutor(concurrent.futures.Executor):
    """Calls a function at once, for a library that gives each plain callback to a thread.

    A run accepts this executor, since the function is then a part of the run's code.
    """

    def submit(self, function: Callable[P, T], /, *values: P.args, **named: P.kwargs) -> concurrent.futures.Future[T]:
        """Return a future that has the result already. An exception goes to the caller."""
        future: concurrent.futures.Future[T] = concurrent.futures.Future()
        future.set_result(function(*values, **named))
        return future


class RunLoop(DrivenLoop):
    """The loop of an `execution`. The workflow's `module` tells users' lines from lines of libraries."""

    cancellation = TaskCancelled

    earliest_s = 0.0  # the due time of a timer that rounding has woken early
    failure_place = ""  # the user's line for `retrying.place_of_failure`
    warnings: tuple[()] | list[RunWarning] = ()  # of this turn
    new_errors: tuple[()] | list[Future[Any]] = ()  # the tasks and futures that have failed in this turn
    _checked_primitive = 0  # the `id` of the last lock, event or queue that has passed the check
    _has_warned_of_lock = False
    _unread: tuple[()] | list[Future[Any]] = ()  # failed tasks whose errors nobody has read in their turns

    def __init__(self, execution: Execution, module: str) -> None:
        super().__init__()
        self.execution = execution
        self.module = module

    def drop(self, attributes: dict[str, object]) -> None:
        """End all tasks, and leave no cycle. `attributes` are those of the run's `self`."""
        self.unload(attributes)
        if not self.uses_asyncio:  # else a library may still hold the loop
            del self.execution
        self.failure = None
        self._unread = ()

    # --- time
    @functools.cached_property
    def timers(self) -> dict[int, list[_DurableTimer]]:
        """The timers of asyncio by due time. Cancelled timers stay listed."""
        return {}

    def time(self) -> float:
        """Return the time of this turn, in seconds since 1970."""
        return max(self.execution.now_ns / 1e9, self.earliest_s)

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Set a durable timer for a number of seconds."""
        timer = _DurableTimer(callback, args, context)
        timer.due_s = self.time() + delay
        return self._set(timer, delay, _getframe(1))

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Set a durable timer for a time of this loop."""
        timer = _DurableTimer(callback, args, context)
        timer.due_s = when
        return self._set(timer, when - self.time(), _getframe(1))

    def _set(self, timer: _DurableTimer, delay_s: float, caller: FrameType) -> LoopTimer:
        timer.sleep = None
        if self.is_unloaded or delay_s == float("inf"):
            return timer
        if not self.uses_asyncio:
            self.begin_asyncio()
        name = "" if asyncio_function(caller) == "sleep" else TIMEOUT  # `retrying.is_timeout` reads this name
        command = RunCommand(SLEEP, name, "", self.place_of(caller), span_ns("the delay", round(delay_s, 6)))
        timer.sleep = self.execution.command(command)
        timer.sleep.add_waiter(timer)
        self.timers.setdefault(timer.sleep.due_ns, []).append(timer)
        return timer

    # --- users' lines
    def place_of(self, caller: FrameType) -> str:
        """Return the user's line that has led to a call. A library's task has the line that began the task."""
        return place_of_caller(caller, self.module) or ("" if self.task is None else self.task.place)

    def places_of(self, tasks: list[LoopTask]) -> list[str]:
        """Return the first few different lines at which tasks wait."""
        places = (first_place(list(waiting_frames(task.get_coro()))[::-1], self.module) or task.place for task in tasks)
        return [place for place in dict.fromkeys(places) if place][:PLACES_MAX]

    def note_task(self, task: LoopTask, maker: FrameType) -> None:
        """Keep the line of a new task."""
        task.place = self.place_of(maker)
        if self.execution.new_errors:
            self.execution.note_task(task)

    # --- what parks the run
    def fail(self, error: Exception, place: str) -> TurnInterrupted:
        """Have this turn park the run. Return an exception that the code cannot take for the error of a step."""
        if self.failure is None and not self.is_unloaded:
            self.failure = error
            self.failure_place = place
        return TurnInterrupted()

    def _refuse(self, because: str) -> TurnInterrupted:
        waiting = [] if self.task is None else self.places_of([self.task])
        place = place_of_caller(_getframe(1), self.module) or "".join(waiting)
        return self.fail(TypeError(because), place)

    def refusal(self, what: str) -> BaseException:
        """Park the run, which has reached for the outside."""
        hint = "move that call into a function, and give the function to self.step"
        hint = plain_agent_hint(self.tasks.values()) or hint
        return self._refuse(f"a run cannot use {what}, since no replay could repeat that: {hint}")

    def run_in_executor(self, executor: object, function: Callable[..., object], /, *values: object) -> object:
        """Refuse a thread. An `InlineExecutor` has none."""
        if not isinstance(executor, InlineExecutor):
            return super().run_in_executor(executor, function, *values)
        future = self.create_future()
        future.set_result(executor.submit(function, *values).result())
        return future

    def callback_failed(self, error: BaseException) -> None:
        """Park the run. A loop of asyncio would log the error, and go on without the callback's work."""
        failure = error if isinstance(error, Exception) else RuntimeError(f"a callback raised {type(error).__name__}")
        self.fail(failure, place_of(error, self.module))

    def stop_spinning(self) -> None:
        """Park the run, which would else hold up the process for ever."""
        spinning = [each for each in self.ready[-PLACES_MAX:] if isinstance(each, LoopTask)]
        places = self.places_of([*spinning, *reversed(self.tasks.values())])
        what = f"the tasks of the run spin: they have woken each other {CALLBACKS_MAX:,} times without an event"
        hint = "no step ends during asyncio.sleep(0), so await the step, an Event, or a sleep above 0"
        self.fail(RuntimeError(f"{what}; {hint}"), places[0] if places else "")

    def check_caller(self) -> None:
        """Park the run if a step, a thread or another run wakes a task."""
        if self.thread != get_ident() and not (self.is_unloaded or self.execution.is_closed):
            hint = "make them in `run`, and let a step return its result"
            error = RuntimeError(f"only a run's own code may use its tasks, locks, events and queues: {hint}")
            self.fail(error, place_of_caller(_getframe(1), self.module))
            raise RuntimeError(*error.args)

    def check_new_future(self, caller: FrameType) -> None:
        """Park the run instead of waiting for a lock that runs share, or for futures without an order."""
        if caller.f_globals.get("__name__") in PRIMITIVE_MODULES:
            self._check_primitive(caller.f_locals["self"])
        elif asyncio_function(caller) == "_wait" and not has_fixed_order(caller.f_locals["fs"]):
            hint = "wrap a step in asyncio.ensure_future(...), and make a future by the loop's create_future()"
            raise self._refuse(f"asyncio.wait takes only the tasks and futures of the run, which have an order: {hint}")

    def check_shared(self, primitive: object) -> None:
        """Park a run with tasks that gives a step a queue or an event. A run without tasks only gets a warning."""
        hint = "let the step return its result"
        because = f"a step gets the run's {type(primitive).__name__}, and a replay would miss what it does there"
        if self.uses_asyncio and self.execution.is_live:
            raise self._refuse(f"{because}: {hint}")
        self.warn("step_shares_object", because=because, place=self.place_of(_getframe(1)), fix=hint)

    def _check_primitive(self, primitive: Any) -> None:
        if id(primitive) == self._checked_primitive or self.is_unloaded:
            return
        if name := global_name_of(primitive, self.execution.kind):
            primitive._loop = None  # else the next run would get an error of asyncio, which it could swallow
            hint = "make it in `run`, or use it in a step"
            raise self._refuse(f"all runs share the {type(primitive).__name__} `{name}`, and no history has it: {hint}")
        self._checked_primitive = id(primitive)
        if isinstance(primitive, asyncio.Lock | asyncio.Semaphore):
            self._warn_of_begun_step(primitive)

    def _warn_of_begun_step(self, lock: object) -> None:
        """Warn if a task waits for a lock with a step that has begun: a step does not wait for its await."""
        begun = None if self.task is None else _begun_argument(self.task)
        if begun is None or self._has_warned_of_lock:
            return
        self._has_warned_of_lock = self.execution.is_live  # a replay logs nothing, so it does not count
        because = f"`{begun.command}` has begun before its task waits for the {type(lock).__name__}"
        fix = "a step starts when it is called, not when it is awaited, so move the call into the `async with` block"
        self.warn("lock_without_effect", because=because, place=begun.command.place, fix=fix)

    def check_unknown_order(self) -> None:
        """Park the run at the next await. Until then `as_completed` gives each coroutine to a task."""
        hint = "make tasks first, by [asyncio.create_task(each) for each in ...], or give it a list of only coroutines"
        self._refuse(f"asyncio.as_completed would begin these coroutines in another order in a replay: {hint}")

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> LoopCallback:
        """Queue a call. Refuse the start of a task that the loop has not made."""
        if not args and type(task := getattr(callback, "__self__", None)) is asyncio.Task:
            task.get_coro().close()
            raise self._refuse("a run cannot call asyncio.Task(...) itself: use asyncio.create_task(...)")
        return DrivenLoop.call_soon(self, callback, *args, context=context)

    # --- errors and cancellations
    def warn(self, event: str, **fields: object) -> None:
        """Have a warning logged with this turn, unless the turn is a replay or has reached `WARNINGS_MAX`."""
        if self.execution.is_live and len(self.warnings) < WARNINGS_MAX:
            self.warnings = [*self.warnings, RunWarning(event, fields)]

    def take_warnings(self) -> Iterable[RunWarning]:
        """Return the warnings of a turn that is stored, once."""
        warnings = self.warnings
        self.warnings = ()
        return warnings

    def note_error(self, future: Future[Any]) -> None:
        """Keep a failed task or future until the end of the turn, which looks whether the error was read."""
        error = error_of(future)
        if isinstance(error, RuntimeError) and "is bound to a different event loop" in str(error):
            hint = "make locks, events and queues in `run`, and give none to a step"
            hint = plain_agent_hint(self.tasks.values()) or hint
            self.fail(RuntimeError(f"{error}: {hint}"), place_of(error, self.module))
        if not isinstance(error, CancelledError):
            if not isinstance(self.new_errors, list):
                self.new_errors = []
            self.new_errors.append(future)

    def keep_unread(self) -> None:
        """Warn of each task that has failed in this turn without a waiter, and keep the error for the run's end."""
        unread = list(filter(has_unread_error, self.new_errors))
        for failed in unread:
            self.warn_of_error(failed)
        self._unread = [*self._unread, *unread] if unread else self._unread
        self.new_errors = ()

    def unread_failures(self) -> list[Future[Any]]:
        """Return the failed tasks whose errors the code has not read, the oldest task first."""
        unread: list[Any] = list(filter(has_unread_error, (*self._unread, *self.new_errors)))
        unread.sort(key=lambda each: each.number)
        return [each for each in unread if isinstance(each, LoopTask | NumberedGathering)]

    def note_reading(self, task: LoopTask, caller: FrameType, /) -> bool:
        """Return False where asyncio drops an error, or only decides by the error whether to wait on."""
        function = asyncio_function(caller).partition(".")[0]
        if function not in ("gather", "shield"):
            return function != "_wait"
        outer = caller.f_locals.get("outer")
        if outer is None or not (outer.done() or getattr(outer, "_cancel_requested", False)):
            return True
        if function == "shield" or task.cancelling():  # the work that was to outlive a cancellation has failed
            return False
        self.warn_of_error(task)  # the code has got an earlier error of this `gather`
        return True

    def warn_of_error(self, future: Future[Any]) -> None:
        """Log the error of a task that the run's code has not got."""
        error = error_of(future)
        assert error is not None, "it has failed"
        place = place_of(error, self.module) or getattr(future, "place", "")
        self.warn("task_failed", place=place, exc_info=error)

    def note_end_by(self, task: LoopTask, error: BaseException, /) -> bool:
        """Return whether a task counts as cancelled. `continue_as_new` goes on in `run`, past any `gather`."""
        main = self.execution.main
        if isinstance(error, ContinueAsNew) and task.on_end is None and not self.execution.ending.has_returned:
            assert main is not None
            main.task.interrupt(error)
            return True
        return isinstance(error, Cancelled | CancelledError)

    def note_cancellation(self, thrown: CancelledError) -> None:
        """Warn if a second cancellation has cut the block that handles the first one."""
        if isinstance(thrown.__context__, CancelledError) and (place := place_of(thrown, self.module)):
            self.warn(
                "cleanup_cancelled",
                place=place,
                fix="a second cancellation has interrupted the cleanup; to protect the cleanup, await it through "
                "asyncio.shield(...)",
            )


def _begun_argument(task: LoopTask) -> CommandPromise | None:
    """Return a step or an ask that the coroutine of a task has got as an argument, and that nobody has awaited."""
    frame = getattr(task.get_coro(), "cr_frame", None)
    if frame is None:
        return None
    code = frame.f_code
    for value in map(frame.f_locals.get, code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]):
        if isinstance(value, CommandPromise) and value.command.sort in (STEP, ASK) and not value.was_awaited:
            return value
    return None
