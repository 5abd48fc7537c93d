"""`map`: many tasks for one node, with a window, retries and cancellation. Actors and clients share this code.

Asking for all tasks at once would flood the node, and could not read an endless input. So only a *window* of tasks is
open. `TaskWindow` makes all decisions, a `TaskTransport` sends, and a `TaskInput` reads. Three rules are less obvious:

- The loop waits for the input and for answers together. An input that is made from earlier answers would deadlock a
  loop that only waited for the input.
- An error of the input is raised after the answers of all earlier tasks, so that no finished work is lost.
- A task that kills a worker fails the worker's other tasks, too. Repeating these together would fail all again, and
  repeating them one at a time would leave each batch with one task. So such *suspects* are repeated in two halves, one
  after the other. A half that is lost shows that the tasks themselves kill. Each further trial with several suspects
  could then cost a death, of which a worker has only a few. So from then on, suspects go one at a time, and a task that
  is lost by itself is repeated at once: its worker is still down, so its deaths fall on different workers.
  A task's last attempt runs without other suspects.
  A task that was lost with its half has paid an attempt for another task's fault. So its last attempt is *shielded*: it
  waits until no other task is in flight, and new tasks wait for it. Otherwise a second killer could end it. The time of
  that wait counts for no task's timeout.
  Each repeat has the flag `REPEATED`, for which the worker's process gets spare restarts (`zactor/supervision.py`).
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Generator, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, Self, TypeVar

from zactor.errors import ConnectionLost, Failure, Overloaded, Unhandled, WorkerLost
from zactor.kernel.actors.awaiting import wrong_await
from zactor.kernel.actors.tasks import begin, resume
from zactor.kernel.asking.retries import PAUSES_NS, error_of_all, is_passing
from zactor.kernel.cell import FAILURES, Cell, Wait, without_ask
from zactor.kernel.formats.wire import PATIENT, REPEATED
from zactor.message import Message, Ref, detached, is_idempotent, is_stream
from zactor.units import TimeSpan, to_ns
from zactor.values.wire.plain import Unkeepable

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

T = TypeVar("T")

UNSENT_MAX = 8
"""A task that never left this process is sent again this often without using up a retry: for about 1 s in all."""

Ended = Callable[[Any], None]
"""A function that gets the outcome of an ask: an object with `value` and `error`."""


class MapOptions(NamedTuple):
    """The arguments of `Actor.map`."""

    window: int
    ordered: bool
    retries: int
    return_exceptions: bool
    timeout_s: TimeSpan

    def checked(self) -> Self:
        """Return these options. Raises ValueError for a number that makes no sense."""
        for name, value, least in (("window", self.window, 1), ("retries", self.retries, 0)):
            if not isinstance(value, int) or value < least:
                raise ValueError(f"map got {name}={value!r}; expected a whole number of at least {least}")
        if to_ns(self.timeout_s) <= 0:
            raise ValueError(f"map got timeout_s={self.timeout_s!r}; expected a time above 0")
        return self


class TaskTransport(Protocol):
    """The access of a `TaskWindow` to the node and to the time."""

    def now_ns(self) -> int:
        """Return the time."""

    def ask(self, message: Message[object], timeout_ns: int, flags: int, ended: Ended) -> Any:
        """Send a task as an ask with these flags, and return a handle for `cancel`. `ended` is called later."""

    def cancel(self, ask: Any) -> None:
        """Cancel a task in flight."""

    def after(self, pause_ns: int, function: Callable[[], None]) -> None:
        """Call a function after a pause."""

    def news(self) -> Awaitable[Any]:
        """Wait for the next `wake`."""

    def wake(self) -> None:
        """End the wait of `news`, if there is one."""

    def input_of(self, window: TaskWindow, messages: Iterable[Any] | AsyncIterable[Any]) -> TaskInput:
        """Return the reader for the input of an `async for`."""


class TaskInput(Protocol):
    """Adds tasks to a `TaskWindow`, and at last calls `end_input`."""

    def read(self) -> None:
        """Add the tasks that can be had without waiting. If more may come, have the transport woken then."""

    def close(self) -> None:
        """Read no more. The garbage collector may call this."""


class MapTask:
    """One message of a `map`."""

    __slots__ = ("ask", "attempts", "deadline_ns", "error", "had_company", "is_done", "message", "refusals", "value")

    def __init__(self, message: Message[object], deadline_ns: int) -> None:
        self.message = message
        self.deadline_ns = deadline_ns
        self.attempts = 0  # failed attempts that a worker may have begun
        self.refusals = 0  # failed attempts that nobody has begun
        self.is_done = False
        self.had_company = False  # it was repeated together with other suspects
        self.ask: Any = None  # the transport's handle for the attempt in flight
        self.value: Any = None
        self.error: BaseException | None = None

    def result(self, options: MapOptions) -> Any:
        """Return the value that the loop yields for this task, or raise the task's error."""
        if self.error is not None and not (options.return_exceptions and isinstance(self.error, Failure)):
            raise self.error
        outcome = self.value if self.error is None else self.error
        return outcome if options.ordered else (self.message, outcome)


class TaskWindow:
    """The open tasks of one `map`."""

    def __init__(self, transport: TaskTransport, options: MapOptions) -> None:
        self.transport = transport
        self.options = options
        self.done: deque[MapTask] = deque()  # ready to be yielded, in this order
        self.is_closed = False
        self.open_count = 0  # tasks that were sent and not yet yielded
        self.has_input = True  # more tasks may come
        self.input_error: BaseException | None = None
        self._timeout_ns = to_ns(options.timeout_s)
        self._order: deque[MapTask] = deque()  # if `ordered`: tasks from the first one that is not done on
        self._in_flight: dict[MapTask, None] = {}
        self._suspects: list[MapTask] = []  # lost tasks that are in no group yet
        self._groups: deque[list[MapTask]] = deque()  # groups of suspects that wait for their turn
        self._group: set[MapTask] = set()  # the open tasks of the group that has its turn
        self._is_alone = False  # that group began with one task
        self._is_halving = True  # no half has been lost yet
        self._stalled_ns: int | None = None  # since when a shielded attempt waits for the tasks in flight
        self._is_turn_planned = False  # a pause runs, after which the next group is sent
        self._held: list[MapTask] | None = None  # the new tasks, while shielded attempts have their turns

    @property
    def wants_task(self) -> bool:
        """Whether another task should be read."""
        return self.has_input and not self.is_closed and self.open_count < self.options.window

    def end_input(self, error: BaseException | None = None) -> None:
        """Note the end of the input. The loop raises `error` after the last answer."""
        if self.has_input:
            self.has_input = False
            self.input_error = error

    def add(self, message: Message[object]) -> None:
        """Send a task. Raises TypeError for a stream, and for an object that is no message."""
        if not isinstance(message, Message) or is_stream(message):
            raise TypeError(
                f"map takes only messages with a single answer, but got a {type(message).__name__}; "
                "pass a Message that is not a Stream"
            )
        task = MapTask(detached(message), self.transport.now_ns() + self._timeout_ns)
        self.open_count += 1
        if self.options.ordered:
            self._order.append(task)
        if self._held is None:
            self._send(task, self._timeout_ns)
        else:
            self._held.append(task)

    def close(self) -> None:
        """Cancel all tasks, newest first. Otherwise each cancellation would let a worker begin the next task."""
        self.is_closed = True
        while self._in_flight:
            task, _ = self._in_flight.popitem()
            self.transport.cancel(task.ask)

    def _send(self, task: MapTask, timeout_ns: int) -> None:
        flags = PATIENT | REPEATED if task.attempts else PATIENT
        try:
            task.ask = self.transport.ask(task.message, timeout_ns, flags, partial(self._ended, task))
        except Exception as error:  # it is too large, or cannot be encoded
            is_yielded = self.options.return_exceptions and isinstance(error, Unkeepable | UnicodeEncodeError)
            task.error = Unhandled(f"the task cannot be sent: {error}") if is_yielded else error
            self._finish(task)
        else:
            self._in_flight[task] = None

    def _send_again(self, task: MapTask) -> None:
        if not self.is_closed:
            self._send(task, max(1, task.deadline_ns - self.transport.now_ns()))
            if self.done:
                self.transport.wake()

    def _ended(self, task: MapTask, outcome: Any) -> None:
        if self.is_closed:
            return
        del self._in_flight[task]
        task.ask = None
        task.value = outcome.value
        task.error = None if outcome.error is None else error_of_all(task.error, outcome.error)
        if outcome.error is None or not self._plan_retry(task, outcome.error):
            self._finish(task)
            if self.done:
                self.transport.wake()
        if self._held is not None and not self._in_flight:
            self._plan_turn(0)

    def _finish(self, task: MapTask) -> None:
        task.is_done = True
        if task in self._group:
            self._group.remove(task)
            self._plan_turn(0)
        if not self.options.ordered:
            self.done.append(task)
        while self._order and self._order[0].is_done:
            self.done.append(self._order.popleft())

    def _plan_retry(self, task: MapTask, error: BaseException) -> bool:
        """Plan another attempt of a failed task. Return False if no further attempt is allowed."""
        pause_ns = PAUSES_NS.at(task.refusals + task.attempts)
        if self.transport.now_ns() + pause_ns >= task.deadline_ns:
            return False
        is_unsent = isinstance(error, ConnectionLost) and not error.sent and task.refusals < UNSENT_MAX
        if is_unsent or isinstance(error, Overloaded):  # nobody has begun it
            task.refusals += 1
        elif is_passing(error) and is_idempotent(task.message) and task.attempts < self.options.retries:
            task.attempts += 1
            # A lost balancer fails the whole window. Such tasks become suspects only for their last attempt.
            is_suspect = isinstance(error, WorkerLost) or task.attempts == self.options.retries
            keeps_turn = self._is_alone and task in self._group and not self._is_shielded(task)
            if is_suspect and not keeps_turn:
                self._suspect(task)
                self._plan_turn(pause_ns)  # the worker's other tasks fail during this pause
                return True
        else:
            return False
        self.transport.after(pause_ns, partial(self._send_again, task))
        return True

    def _suspect(self, task: MapTask) -> None:
        """Let a lost task wait for a turn. After the loss of a half, only the next group in line stays together."""
        if task in self._group and self._is_alone:
            self._groups.appendleft([task])
        else:
            self._suspects.append(task)
        if task in self._group and not self._is_alone and self._is_halving:
            self._is_halving = False
            planned = list(self._groups)
            self._groups = deque(planned[:1] + [[each] for group in planned[1:] for each in group])
        self._group.discard(task)

    def _is_shielded(self, task: MapTask) -> bool:
        return task.had_company and task.attempts == self.options.retries

    def _plan_turn(self, pause_ns: int) -> None:
        """Have the next group of suspects sent after a pause, unless a group has its turn."""
        is_needed = self._suspects or self._groups or self._held is not None
        if is_needed and not (self._group or self._is_turn_planned):
            self._is_turn_planned = True
            self.transport.after(pause_ns, self._send_group)

    def _send_group(self) -> None:
        """Give the next group its turn, unless that is a shielded attempt and other tasks are still in flight."""
        self._is_turn_planned = False
        self._end_stall()
        self._groups += _groups_of(self._suspects, self.options.retries if self._is_halving else 0)
        self._suspects = []
        group = self._groups[0] if self._groups else []
        if not any(map(self._is_shielded, group)):
            self._send_held()
        elif self._held is None:
            self._held = []
        if not group:
            return
        if self._held is not None and self._in_flight:  # the end of the last of these plans a turn
            self._stalled_ns = self.transport.now_ns()
            return
        self._group = set(self._groups.popleft())
        self._is_alone = len(group) == 1
        for task in group:
            task.had_company |= len(group) > 1
            self._send_again(task)

    def _end_stall(self) -> None:
        """Give the suspects back the time for which they have waited for other tasks, one of which may have hung."""
        if self._stalled_ns is not None:
            waited_ns = self.transport.now_ns() - self._stalled_ns
            self._stalled_ns = None
            for group in self._groups:
                for task in group:
                    task.deadline_ns += waited_ns

    def _send_held(self) -> None:
        held = self._held or []
        self._held = None
        for task in held:
            task.deadline_ns = self.transport.now_ns() + self._timeout_ns  # its time begins when it is sent
            self._send_again(task)


def _groups_of(suspects: list[MapTask], alone_from: int) -> list[list[MapTask]]:
    """Split lost tasks into two halves. Each task with `alone_from` failed attempts or more is a group of its own."""
    shared = [task for task in suspects if task.attempts < alone_from]
    alone = [[task] for task in suspects if task.attempts >= alone_from]
    middle = (len(shared) + 1) // 2
    return [group for group in (shared[:middle], shared[middle:], *alone) if group]


class AsyncMap(Generic[T]):
    """The answers of a `map`, for `async for`. Leaving the loop cancels the tasks that are left, as `close` does."""

    def __init__(self, window: TaskWindow, messages: Iterable[Any] | AsyncIterable[Any]) -> None:
        self._window = window
        self._input: TaskInput | None = None  # for `__del__`, if the next line raises
        self._input = window.transport.input_of(window, messages)

    def __aiter__(self) -> AsyncIterator[T]:
        return _Loop(self)

    async def __anext__(self) -> T:
        window = self._window
        assert self._input is not None
        try:
            while not window.is_closed:
                if window.has_input:
                    self._input.read()
                if window.done:
                    window.open_count -= 1
                    result: T = window.done.popleft().result(window.options)
                    return result
                if not (window.has_input or window.open_count):
                    raise window.input_error or StopAsyncIteration
                await window.transport.news()
            raise StopAsyncIteration
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Cancel the tasks that are left. The loop then ends."""
        self._window.close()
        if self._input is not None:
            self._input.close()

    async def aclose(self) -> None:
        """The same as `close`, for `contextlib.aclosing`."""
        self.close()

    def __del__(self) -> None:
        self.close()


class _Loop(Generic[T]):
    """One `async for` over a `map`. Python frees this object at a `break`, even if a variable still has the map."""

    def __init__(self, answers: AsyncMap[T]) -> None:
        self._answers = answers

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Awaitable[T]:
        return self._answers.__anext__()

    async def aclose(self) -> None:
        self._answers.close()

    def __del__(self) -> None:
        self._answers.close()


class PlainInput:
    """A plain iterator as the input, read in the thread of the actor or of the event loop."""

    def __init__(self, window: TaskWindow, messages: Iterable[Any]) -> None:
        self._window = window
        self._messages = iter(messages)

    def read(self) -> None:
        """Fill the window."""
        while self._window.wants_task:
            self.read_one()

    def read_one(self) -> None:
        """Add the next task, or end the input."""
        try:
            self._window.add(next(self._messages))
        except StopIteration:
            self._window.end_input()
        except Exception as error:
            self._window.end_input(error)

    def close(self) -> None:
        """Do nothing: the iterator belongs to the caller."""


class _HandlerInput:
    """An async iterator as the input of a handler's `map`.

    A handler that awaited the input could yield no answers meanwhile. So this class drives the input's coroutine, and
    lets each `Wait` of the input wake the transport.
    """

    def __init__(self, window: TaskWindow, kernel: Kernel, cell: Cell, messages: AsyncIterable[Any]) -> None:
        self._window = window
        self._kernel = kernel
        self._cell = cell
        self._messages = aiter(messages)
        self._reading: Generator[object, None, object] | None = None  # the `anext` that has begun
        self._wait: Wait | None = None  # what that `anext` waits for

    def read(self) -> None:
        window = self._window
        while window.wants_task:
            if self._reading is None:
                if window.done:  # the answer goes first
                    return
                self._reading = anext(self._messages).__await__()
            elif self._wait is not None and not self._wait.done:
                return
            self._advance(self._reading)

    def _advance(self, reading: Generator[object, None, object]) -> None:
        self._wait = None
        try:
            try:
                wait = reading.send(None)
                while wait.__class__ is not Wait or wait.cell is not self._cell:
                    wait = reading.throw(wrong_await(self._cell, wait, self._messages))
            except StopIteration as read:
                self._reading = None
                self._window.add(read.value)
            else:
                self._wake_after(wait)
        except StopAsyncIteration:
            self._window.end_input()
        except Exception as error:
            self._window.end_input(error)

    def _wake_after(self, wait: Wait) -> None:
        """Wake the loop when a result has come. If others wait for the same result, a further task joins them."""
        kernel = self._kernel
        self._wait = wait
        if wait.notify is None and not wait.is_awaited:
            wait.notify = self._wake
            wait.mail = wait.mail or kernel.current
            return
        mail = without_ask(kernel.current)
        kernel.run_for(mail, begin, kernel, self._cell, self._wake_beside_others(wait), mail, False)
        assert self._cell.tasks, "the result is not there yet"
        next(reversed(self._cell.tasks)).is_handler = False

    def _wake(self, _wait: Wait) -> None:
        self._window.transport.wake()

    async def _wake_beside_others(self, wait: Wait) -> None:
        with contextlib.suppress(*FAILURES):  # the input gets that error when it is resumed
            await wait
        self._kernel.waits.sleep(self._cell, 0).notify = self._wake

    def close(self) -> None:
        """Cancel the ask that the input waits for. Python closes the input itself."""
        wait = self._wait
        self._reading = None
        self._wait = None
        if wait is not None and wait.target is not None and not wait.is_awaited:
            self._window.transport.cancel(wait)


class _ActorTransport:
    """Sends the tasks of a handler. Each attempt is an ordinary ask, so a recording needs nothing special."""

    def __init__(self, kernel: Kernel, cell: Cell, target: Ref[Any]) -> None:
        self._kernel = kernel
        self._cell = cell
        self._target = target
        self._mail = kernel.current
        self._news: Wait | None = None

    def now_ns(self) -> int:
        return self._kernel.now_ns

    def ask(self, message: Message[object], timeout_ns: int, flags: int, ended: Ended) -> Wait:
        wait = self._kernel.ask(self._cell, self._target, message, timeout_ns, None, flags)
        wait.notify = ended
        wait.mail = self._mail
        return wait

    def cancel(self, ask: Wait) -> None:
        if ask.id in self._kernel.pending:  # no output of the actor: Python may free a map at any time
            self._kernel.cancel_ask(ask)

    def after(self, pause_ns: int, function: Callable[[], None]) -> None:
        pause = self._kernel.waits.sleep(self._cell, pause_ns)
        pause.notify = lambda _pause: function()
        pause.mail = self._mail

    def input_of(self, window: TaskWindow, messages: Iterable[Any] | AsyncIterable[Any]) -> TaskInput:
        if isinstance(messages, AsyncIterable):
            return _HandlerInput(window, self._kernel, self._cell, messages)
        return PlainInput(window, messages)

    def news(self) -> Wait:
        self._news = Wait(self._cell, 0)  # not in `Kernel.pending`, so only `wake` ends it
        return self._news

    def wake(self) -> None:
        news = self._news
        self._news = None
        if news is not None:
            news.done = True
            resume(self._kernel, self._cell, news)


def map_tasks(kernel: Kernel, cell: Cell, target: Ref[Any], messages: Iterable[Any], *options: Any) -> AsyncMap[Any]:
    """Return the answers of `Actor.map`. `options` are the fields of `MapOptions`."""
    return AsyncMap(TaskWindow(_ActorTransport(kernel, cell, target), MapOptions(*options).checked()), messages)
