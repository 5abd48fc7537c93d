"""`map`: many tasks for one node, with a window, retries and cancellation. Actors and clients share this code.

`TaskWindow` decides which task is sent again and which answer is next. A `TaskTransport` sends for it, and a
`TaskInput` reads for it. Invariants: the loop waits for its input only together with its answers; an error of the input
comes after the answers of all earlier tasks; and at most one retry that may have killed a worker is in flight, so such
a task does not take the others along again.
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
from zactor.kernel.asking.retries import PAUSES_NS, is_passing
from zactor.kernel.cell import FAILURES, Cell, Wait, without_ask
from zactor.kernel.formats.wire import PATIENT
from zactor.message import Message, Ref, detached, is_idempotent, is_stream
from zactor.units import TimeSpan, to_ns
from zactor.values.plain import Unkeepable

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

T = TypeVar("T")

UNSENT_MAX = 8
"""How often a task that never left its process is sent again without counting as a retry. The pauses add up to 1 s."""

Ended = Callable[[Any], None]
"""A function that gets the outcome of an ask: an object with `value` and `error`."""


class MapOptions(NamedTuple):
    """The arguments of `map`, as `Actor.map` describes them."""

    window: int
    ordered: bool
    retries: int
    return_exceptions: bool
    timeout_s: TimeSpan

    def checked(self) -> Self:
        """Return these options. Raises ValueError for a number that makes no sense."""
        for name, value, least in (("window", self.window, 1), ("retries", self.retries, 0)):
            if not isinstance(value, int) or value < least:
                raise ValueError(f"map got {name}={value!r}; expected a whole number from {least} on")
        if to_ns(self.timeout_s) <= 0:
            raise ValueError(f"map got timeout_s={self.timeout_s!r}; expected a time above 0")
        return self


class TaskTransport(Protocol):
    """The access of a `TaskWindow` to its node and to the time."""

    def now_ns(self) -> int:
        """Return the time."""

    def ask(self, message: Message[Any], timeout_ns: int, ended: Ended) -> Any:
        """Send a task, and return what `cancel` takes. `ended` is called later."""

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
    """Gives a `TaskWindow` its tasks, and at last calls its `end_input`."""

    def read(self) -> None:
        """Add the tasks that can be had without waiting. If more may come, have the transport woken then."""

    def close(self) -> None:
        """Read no more. The collector may call this."""


class MapTask:
    """One message of a `map`. `ask` is its attempt in flight; `attempts` and `refusals` count failed ones."""

    __slots__ = ("ask", "attempts", "deadline_ns", "error", "is_done", "message", "refusals", "value")

    def __init__(self, message: Message[Any], deadline_ns: int) -> None:
        self.message = message
        self.deadline_ns = deadline_ns
        self.attempts = self.refusals = 0
        self.is_done = False
        self.ask: Any = None
        self.value: Any = None
        self.error: BaseException | None = None

    def result(self, options: MapOptions) -> Any:
        """Return what the loop yields for this task, or raise its error."""
        if self.error is not None and not (options.return_exceptions and isinstance(self.error, Failure)):
            raise self.error
        outcome = self.value if self.error is None else self.error
        return outcome if options.ordered else (self.message, outcome)


class TaskWindow:
    """The tasks of one `map` that were sent. `done` has those that can be yielded, in the order for that.

    `open_count`: tasks that were sent and not yet yielded. `has_input`: more may come. `input_error`: why not.
    """

    def __init__(self, transport: TaskTransport, options: MapOptions) -> None:
        self.transport = transport
        self.options = options
        self.done: deque[MapTask] = deque()
        self.is_closed = False
        self.open_count = 0
        self.has_input = True
        self.input_error: BaseException | None = None
        self._timeout_ns = to_ns(options.timeout_s)
        self._order: deque[MapTask] = deque()  # if `ordered`: tasks from the first one that is not done on
        self._in_flight: dict[MapTask, None] = {}
        self._suspects: deque[MapTask] = deque()  # retries that go one at a time; the first one is in flight

    @property
    def wants_task(self) -> bool:
        """Whether another task should be read."""
        return self.has_input and not self.is_closed and self.open_count < self.options.window

    def end_input(self, error: BaseException | None = None) -> None:
        """Note the end of the input. The loop raises its error when it has yielded all answers."""
        if self.has_input:
            self.has_input = False
            self.input_error = error

    def add(self, message: Message[Any]) -> None:
        """Send a task. Raises TypeError for what is no message with one answer."""
        if not isinstance(message, Message) or is_stream(message):
            raise TypeError(f"map takes messages that have one answer each, and got a {type(message).__name__}")
        task = MapTask(detached(message), self.transport.now_ns() + self._timeout_ns)
        self.open_count += 1
        if self.options.ordered:
            self._order.append(task)
        self._send(task, self._timeout_ns)

    def close(self) -> None:
        """Cancel all tasks. The newest go first, so that no worker begins one in the place of another."""
        self.is_closed = True
        while self._in_flight:
            self.transport.cancel(self._in_flight.popitem()[0].ask)

    def _send(self, task: MapTask, timeout_ns: int) -> None:
        try:
            task.ask = self.transport.ask(task.message, timeout_ns, partial(self._ended, task))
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
        task.error = outcome.error
        if task.error is None or not self._is_repeated(task):
            self._finish(task)
            if self.done:
                self.transport.wake()

    def _finish(self, task: MapTask) -> None:
        task.is_done = True
        if self._suspects and self._suspects[0] is task:
            self._suspects.popleft()
            if self._suspects:
                self.transport.after(0, partial(self._send_again, self._suspects[0]))
        if not self.options.ordered:
            self.done.append(task)
        while self._order and self._order[0].is_done:
            self.done.append(self._order.popleft())

    def _is_repeated(self, task: MapTask) -> bool:
        """Plan another attempt of a task that has failed, if there may be one."""
        error = task.error
        pause_ns = PAUSES_NS.at(task.refusals + task.attempts)
        if self.transport.now_ns() + pause_ns >= task.deadline_ns:
            return False
        is_unsent = isinstance(error, ConnectionLost) and not error.sent and task.refusals < UNSENT_MAX
        if is_unsent or isinstance(error, Overloaded):  # nobody has begun it
            task.refusals += 1
        elif is_passing(error) and is_idempotent(task.message) and task.attempts < self.options.retries:
            task.attempts += 1
            # A lost balancer takes the whole window along: one at a time is then kept for the last attempt.
            is_suspect = isinstance(error, WorkerLost) or task.attempts == self.options.retries
            if is_suspect and not (self._suspects and self._suspects[0] is task):
                self._suspects.append(task)
                if len(self._suspects) > 1:
                    return True
        else:
            return False
        self.transport.after(pause_ns, partial(self._send_again, task))
        return True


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
        """Do a `close`, for `contextlib.aclosing`."""
        self.close()

    def __del__(self) -> None:
        self.close()


class _Loop(Generic[T]):
    """One `async for` over a `map`. Python drops it when the loop is left, also if a variable still has the map."""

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
    """A plain iterator as the input of an `async for`. It runs in the thread of the actor or the loop."""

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
    """An asynchronous input in a handler. Its steps run in that handler, which waits for it and for answers at once.

    So the handler does not await the result that the input waits for. That result wakes the transport instead.
    """

    def __init__(self, window: TaskWindow, kernel: Kernel, cell: Cell, messages: AsyncIterable[Any]) -> None:
        self._window = window
        self._kernel = kernel
        self._cell = cell
        self._messages = aiter(messages)
        self._step: Generator[Any, None, Any] | None = None  # the `anext` that has begun
        self._wait: Wait | None = None  # where that step stands

    def read(self) -> None:
        window = self._window
        while window.wants_task:
            if self._step is None:
                if window.done:  # the answer goes first
                    return
                self._step = anext(self._messages).__await__()
            elif self._wait is not None and not self._wait.done:
                return
            self._advance(self._step)

    def _advance(self, step: Generator[Any, None, Any]) -> None:
        self._wait = None
        try:
            try:
                wait = step.send(None)
                while wait.__class__ is not Wait or wait.cell is not self._cell:
                    wait = step.throw(wrong_await(self._cell, wait, self._messages))
            except StopIteration as read:
                self._step = None
                self._window.add(read.value)
            else:
                self._wake_after(wait)
        except StopAsyncIteration:
            self._window.end_input()
        except Exception as error:
            self._window.end_input(error)

    def _wake_after(self, wait: Wait) -> None:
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
        with contextlib.suppress(*FAILURES):  # the input gets that error in its next step
            await wait
        self._kernel.waits.sleep(self._cell, 0).notify = self._wake

    def close(self) -> None:
        """Cancel the ask that the input waits for. Python ends the input itself when it frees it."""
        wait = self._wait
        self._step = self._wait = None
        if wait is not None and wait.target is not None and not wait.is_awaited:
            self._window.transport.cancel(wait)


class _ActorTransport:
    """Sends the tasks of a handler. Each attempt is an ordinary ask, so a recording has all of them."""

    def __init__(self, kernel: Kernel, cell: Cell, target: Ref[Any]) -> None:
        self._kernel = kernel
        self._cell = cell
        self._target = target
        self._mail = kernel.current
        self._news: Wait | None = None

    def now_ns(self) -> int:
        return self._kernel.now_ns

    def ask(self, message: Message[Any], timeout_ns: int, ended: Ended) -> Wait:
        wait = self._kernel.ask(self._cell, self._target, message, timeout_ns, None, PATIENT)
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
        self._news = Wait(self._cell, 0)
        return self._news

    def wake(self) -> None:
        news = self._news
        self._news = None
        if news is not None:
            news.done = True
            resume(self._kernel, self._cell, news)


def map_tasks(kernel: Kernel, cell: Cell, target: Ref[Any], messages: Iterable[Any], *options: Any) -> AsyncMap[Any]:
    """Do an `Actor.map`."""
    return AsyncMap(TaskWindow(_ActorTransport(kernel, cell, target), MapOptions(*options).checked()), messages)
