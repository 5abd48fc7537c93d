"""The awaitables that `self` gives a run: commands, `gather` and `first`. Pure.

A promise is no future of asyncio. A cancelled future has no result any more, but a compensation has to await the step
again, to learn whether the step has had an effect. So a cancellation only takes a waiter away from a `Promise`.

One event settles one promise, and tasks go on in the order of waking. So the order of the events decides
everything, and work in parallel replays alike. A change of the order of waking can make stored histories differ.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Collection, Coroutine, Generator, Iterable
from sys import _getframe
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar

from zactor.errors import Cancelled
from zactor.sansio.loop.driven import Unloaded
from zactor.sansio.loop.tasks import DirectWait, LoopTask, Waiter
from zactor.stateful.workflows.history import NO_TIME, STEP, RunCommand
from zactor.system.introspection.frames import as_coroutine

if TYPE_CHECKING:
    from zactor.message import Message, Ref
    from zactor.stateful.workflows.arguments import StepCall
    from zactor.stateful.workflows.execution import Execution
    from zactor.topics import Topic

RACE_PARTS_MIN = 8
"""Commands of one `first` from which a `Race` is used."""

Result_co = TypeVar("Result_co", covariant=True)


class StepHandle(Awaitable[Result_co], Protocol[Result_co]):
    """The awaitable that `self.step` returns in a workflow.

    Await it to get the step's result. You may await it more than once.
    """

    def cancel(self) -> None:
        """Cancel the step: ask its running attempt to stop, and do not retry it.

        To wait until the step has ended, await this handle. If the function finishes in spite of the cancellation, the
        await returns its result or raises its exception. The await raises `StepCancelled` if the function stopped
        because of the cancellation, never started, or was interrupted by a crash.
        """


class Promise(DirectWait):
    """A result that comes later, and may be awaited several times."""

    __slots__ = ("error", "execution", "is_done", "value")

    def __init__(self, execution: Execution) -> None:
        self.execution = execution
        self.is_done = False
        self.value: Any = None
        self.error: BaseException | None = None
        self.loop = execution.loop
        self.waiters = []

    def __await__(self) -> Generator[Promise, None, Any]:
        execution = self.execution
        if execution.is_closed:
            execution.end_task()
        if not self.is_done or execution.is_closed:
            try:
                yield self
            except Unloaded:
                raise GeneratorExit from None
            except GeneratorExit:  # Python frees a run that nobody has closed
                execution.note_collected()
                raise
        if self.error is not None:
            execution.sees_error(self)
            raise self.error
        return self.value

    def settle(self, value: object, error: BaseException | None) -> None:
        """Set the result, and wake all waiters."""
        self.is_done = True
        self.value = value
        self.error = error
        waiters = self.waiters
        self.waiters = []
        for waiter in waiters:
            waiter.wake(self)

    def add_done_callback(self, _callback: object) -> NoReturn:
        """Explain to a caller of `asyncio.wait` that this is no future."""
        raise TypeError("a step, an ask, a sleep or a `receive` is no task: give it to asyncio.create_task first")


class CommandPromise(Promise):
    """The result of a step, an ask, a sleep or a `receive`.

    A signal or a time comes only while the command has a waiter. A step whose waiter has given up `is_abandoned`, and
    so is each step of a cancelled run: no new attempt begins unless the step is awaited again. A step that
    `is_cancelled` gets no new attempt even then. `due_ns` is the end of a sleep, of a timeout, or of a step's pause. A
    status names the oldest wait, unless the newest `is_foreground`, which the maker of a command may set.
    Only the `Execution` writes the other fields.
    """

    __slots__ = (
        "attempt",
        "command",
        "due_ns",
        "is_abandoned",
        "is_cancelled",
        "is_foreground",
        "key",
        "message",
        "number",
        "receiver",
        "step_call",
        "tried_ns",
        "was_awaited",
        "wires",
    )

    def __init__(self, execution: Execution, command: RunCommand, number: int) -> None:
        Promise.__init__(self, execution)
        self.command = command
        self.number = number  # the history's rows name the command by this
        self.step_call: StepCall | None = None  # of a step
        self.message: Message[Any] | None = None  # of an ask, a `tell` or a `publish`
        self.receiver: Ref[Any] | Topic[Any] | None = None  # of a `tell` or a `publish`
        self.wires: Collection[str] = ()  # of a `receive`: the wire names of its signals
        self.key = ""  # the idempotency key of a step or an ask
        self.attempt = 1  # of a step: the number of the attempt that runs, or comes next
        self.tried_ns = 0  # of a step: when it was first tried. With a limit, that is known only after a failure
        self.due_ns = NO_TIME
        self.is_abandoned = False
        self.is_cancelled = False
        self.is_foreground = False
        self.was_awaited = False  # it has ever had a waiter

    def cancel(self) -> None:
        """Cancel a step for good: see `StepHandle.cancel`."""
        if self.command.sort != STEP:
            raise TypeError(f"only a step can be cancelled, and not `{self.command}`: stop awaiting it instead")
        if not (self.is_done or self.is_cancelled or self.execution.is_closed):
            self.execution.cancel_step(self)

    def add_waiter(self, waiter: Waiter) -> None:
        """Add a waiter. The first waiter makes the command awaited, so a signal or a time can end the command."""
        if self.waiters:
            self.execution.leave_race()  # else the order of the waiters would change
        if not self.waiters:
            self.execution.awaits(self)
        self.waiters.append(waiter)

    def remove_waiter(self, waiter: Waiter) -> None:
        """Remove a waiter. A step without waiters is abandoned, and a `receive` takes no signal."""
        self.waiters.remove(waiter)
        if not self.waiters:
            self.execution.gives_up(self)


class Branch(Promise):
    """The result of a task that zactor has made: for `run` itself, or for a coroutine in `gather` or `first`."""

    __slots__ = ("task",)

    def __init__(self, execution: Execution, coroutine: Coroutine[object, None, object]) -> None:
        Promise.__init__(self, execution)
        self.task = LoopTask(execution.loop, coroutine)
        self.task.on_end = self.settle
        if execution.new_errors:
            execution.note_task(self.task)


class Join(Promise):
    """Waits for `count` parts, or with `ends_at_error` for an error. The value is the part that ends the wait."""

    __slots__ = ("_count", "_ends_at_error", "_parts")

    def __init__(self, execution: Execution, parts: Iterable[Promise], count: int, *, ends_at_error: bool) -> None:
        Promise.__init__(self, execution)
        self._count = count
        self._ends_at_error = ends_at_error
        self._parts = dict.fromkeys(parts)
        for part in self._parts:
            if not part.is_done:
                part.add_waiter(self)
        for part in [each for each in self._parts if each.is_done]:
            if part.error is not None:
                execution.sees_error(part)
            self.wake(part)

    def wake(self, part: Promise, /) -> None:
        """Count a part that has ended."""
        if self.is_done:
            return
        self._count -= 1
        if not self._count or (self._ends_at_error and part.error is not None):
            self.leave()
            self.settle(part, None)

    def leave(self) -> None:
        """Wait for no part any more."""
        parts = self._parts
        self._parts = {}
        for part in parts:
            if not part.is_done:
                part.remove_waiter(self)


class Race(Promise):
    """A `first` of many commands. The value is the index of the winner.

    A loop gives the losers to the next `first` at once. A `Join` would cancel and await every loser again each
    time, which takes quadratic time. So a race leaves the losers only at the end of the turn.
    """

    __slots__ = ("parts", "task")

    def __init__(self, execution: Execution) -> None:
        Promise.__init__(self, execution)
        self.parts: list[Promise] = []
        self.task = execution.loop.task

    def wake(self, part: Promise, /) -> None:
        """Take the winner out."""
        self.execution.keep_race(self)
        index = self.parts.index(part)
        del self.parts[index]
        self.settle(index, None)

    def go_on_with(self, awaitables: list[Any]) -> bool:
        """Wait again if `awaitables` has the losers so far, and then only fresh commands. Else return False."""
        new = awaitables[len(self.parts) :]
        if not all(isinstance(each, CommandPromise) and not (each.is_done or each.waiters) for each in new):
            return False
        self.parts += new
        if self.parts != awaitables or len(set(new)) != len(new):
            del self.parts[len(self.parts) - len(new) :]
            return False
        self.is_done = False
        for part in new:
            part.add_waiter(self)
        return True

    def leave(self) -> None:
        """Wait for no part any more."""
        for part in self.parts:
            part.remove_waiter(self)
        self.parts = []


async def gather(execution: Execution, awaitables: tuple[Awaitable[object], ...], return_exceptions: bool) -> list[Any]:
    """Wait for all awaitables. Unlike in asyncio, the first error cancels the other awaitables before being raised."""
    parts = _promises(execution, "gather", awaitables)
    if parts:
        last = await _joined(execution, parts, len(set(parts)), ends_at_error=not return_exceptions)
        if last.error is not None and not return_exceptions:
            raise last.error
    for part in parts:
        if part.error is not None and not isinstance(part.error, Exception):
            raise part.error
    return [part.value if part.error is None else part.error for part in parts]


async def first(execution: Execution, awaitables: tuple[Awaitable[object], ...]) -> tuple[int, Any]:
    """Wait for one awaitable. The others are cancelled, and `first` returns after all compensations."""
    if not awaitables:
        raise TypeError("self.first takes at least one awaitable; with none it would wait for ever")
    if len(awaitables) >= RACE_PARTS_MIN and (race := _race_of(execution, list(awaitables))) is not None:
        try:
            index = await race
        except Cancelled:
            race.leave()
            raise
        return index, await awaitables[index]
    parts = _promises(execution, "first", awaitables)
    winner = await _joined(execution, parts, 1, ends_at_error=True)
    return parts.index(winner), await winner


def _race_of(execution: Execution, awaitables: list[Any]) -> Race | None:
    """Return the race of the last `first` if possible, or else a new race. None: not all are open commands."""
    if execution.is_closed:
        return None
    if (last := execution.take_race()) is not None:
        if last.task is execution.loop.task and last.go_on_with(awaitables):
            return last
        last.leave()
    race = Race(execution)
    return race if race.go_on_with(awaitables) else None


async def _joined(execution: Execution, parts: list[Promise], count: int, *, ends_at_error: bool) -> Promise:
    """Wait for some parts. Then cancel the remaining coroutines, and wait for the compensations."""
    join = Join(execution, parts, count, ends_at_error=ends_at_error)
    cancelled: Cancelled | None = None
    try:
        await join
    except Cancelled as error:
        join.leave()
        cancelled = error
    others = [each for each in dict.fromkeys(parts) if isinstance(each, Branch) and not each.is_done]
    for branch in others:
        branch.task.cancel()
    for branch in others:
        while not branch.is_done:
            ended = Join(execution, [branch], 1, ends_at_error=False)
            try:
                await ended
            except Cancelled as error:  # its compensation goes on
                ended.leave()
                cancelled = error
    for branch in others:
        if branch.error is not None and not isinstance(branch.error, Cancelled):
            raise branch.error
    if cancelled is not None:
        raise cancelled
    last: Promise = join.value
    return last


def _promises(execution: Execution, method: str, awaitables: tuple[Awaitable[object], ...]) -> list[Promise]:
    if execution.is_closed:
        for each in awaitables:
            getattr(each, "close", bool)()  # else Python warns of a coroutine that was never awaited
        return [Promise(execution)]  # never settled: its await ends the task
    for each in awaitables:
        if not (isinstance(each, Promise | asyncio.Future) or inspect.iscoroutine(each)):
            hint = f"write self.{method}(*items)" if isinstance(each, Iterable) else "give it to self.step"
            raise TypeError(
                f"self.{method} takes coroutines, tasks and what self returns, not a {type(each).__name__}: {hint}"
            )
    unique = {id(each): each for each in awaitables}  # a coroutine that is given twice gets one task
    made = {name: each if isinstance(each, Promise) else _branch(execution, each) for name, each in unique.items()}
    return [made[id(each)] for each in awaitables]


def _branch(execution: Execution, awaitable: Any) -> Branch:
    branch = Branch(execution, as_coroutine(awaitable) if isinstance(awaitable, asyncio.Future) else awaitable)
    branch.task.place = execution.loop.place_of(_getframe(1))  # the coroutine of a library has no line of the user
    return branch
