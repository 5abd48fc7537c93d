"""The loop of `Client.map`. Three threads may take part: the caller's, the client's, and one that reads the input.

A task goes to the client's thread as soon as it was read, so no task waits while the input blocks. The caller's thread
reads the input only while no answer is there. An input that waits for others gets a thread of its own
(`system/introspection/waiting_inputs.py`), so that answers are yielded meanwhile. Begin with `blocking_map`.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import threading
from collections import deque
from collections.abc import Iterator
from typing import Any

from zactor.clients.awaitables import RunInLoop
from zactor.kernel.asking.mapping import MapTask, TaskWindow
from zactor.message import Message, detached
from zactor.system.introspection.waiting_inputs import is_collection, waits_for_others

LATE_S = 1.0
"""Seconds for which an input has to keep answers from the caller before the log advises a thread."""


def blocking_map(
    run: RunInLoop, loop: asyncio.AbstractEventLoop, window: TaskWindow, messages: Iterator[Any], in_thread: bool | None
) -> Iterator[Any]:
    """Yield the answers of a `map`. `in_thread` says whether a thread of its own reads the input; None guesses."""
    exchange = _Exchange(loop, window, messages)
    is_threaded = waits_for_others(messages) if in_thread is None else in_thread
    never_blocks = is_collection(messages)
    try:
        if is_threaded:
            exchange.read_in_thread()
        elif in_thread is None and not never_blocks:
            exchange.watch_input()
        while True:
            while not is_threaded and exchange.wants_task and (never_blocks or not window.done):
                exchange.read_one()
            task = exchange.next_task(run)
            if task is None:
                break
            yield task.result(window.options)
            exchange.note_yielded()
        if window.input_error is not None:
            raise window.input_error
    finally:
        exchange.stop_reading()
        with contextlib.suppress(RuntimeError):  # the client is closed, and its asks have ended with it
            run(exchange.close)


def _advise_a_thread() -> None:
    logging.getLogger("zactor.client").warning(
        "the iterable passed to map is blocking, which delays answers that are ready; "
        "pass input_in_thread=True to read it in a background thread, "
        "or input_in_thread=False if it must be read in the calling thread"
    )


class ThreadedInput:
    """Reads a plain input of `AsyncClient.map` in a thread. An input that waits would block the event loop."""

    def __init__(self, window: TaskWindow, messages: Iterator[Any]) -> None:
        self._window = window
        self._exchange = _Exchange(asyncio.get_running_loop(), window, messages)
        self._has_begun = False
        self._freed_count = 0

    def read(self) -> None:
        """Start the thread, or let it read one more task for each task that was yielded."""
        if not self._has_begun:
            self._has_begun = True
            self._exchange.read_in_thread()
        while self._freed_count < self._exchange.sent_count - self._window.open_count:
            self._freed_count += 1
            self._exchange.note_yielded()

    def close(self) -> None:
        """Let the thread end as soon as the input returns."""
        self._exchange.stop_reading()


class _End:
    """Marks the end of the input. `error` is the exception that the input has raised, if any."""

    def __init__(self, error: BaseException | None) -> None:
        self.error = error


class _Exchange:
    """Passes tasks to the client's thread, and answers back. Each counter is written by one thread alone."""

    def __init__(self, loop: asyncio.AbstractEventLoop, window: TaskWindow, messages: Iterator[Any]) -> None:
        self._loop = loop
        self._window = window
        self._messages = messages
        self.sent_count = 0
        self._unsent: deque[Any] = deque()
        self._is_send_due = False
        self._is_reading = True
        self._is_in_input = False
        self._read_count = 0
        self._yielded_count = 0
        self._check: asyncio.TimerHandle | None = None
        self._room: threading.Semaphore | None = None  # the free places of the window, for the thread that reads

    # --- the thread that reads the input
    @property
    def wants_task(self) -> bool:
        """Whether the input of the `map` goes on, and fewer than `window` tasks are read but not yet yielded."""
        return self._is_reading and self._read_count - self._yielded_count < self._window.options.window

    def read_one(self) -> None:
        """Read a task or the end of the input, and hand it to the client's thread."""
        self._is_in_input = True
        try:
            task = next(self._messages)
            if isinstance(task, Message) and task._may_change:  # the input may change it for its next task
                task = detached(task)
        except StopIteration:
            self._end(None)
        except Exception as error:
            self._end(error)
        else:
            self._read_count += 1
            self._hand_over(task)
        self._is_in_input = False

    def _end(self, error: BaseException | None) -> None:
        self._is_reading = False
        self._hand_over(_End(error))

    def _hand_over(self, task: Any) -> None:
        self._unsent.append(task)
        if not self._is_send_due:
            self._is_send_due = True
            with contextlib.suppress(RuntimeError):  # the client is closed, which the next wait for an answer shows
                self._loop.call_soon_threadsafe(self._send)

    def read_in_thread(self) -> None:
        """Have a thread read the input. It may block for ever, so it does not keep the program from ending."""
        self._room = threading.Semaphore(self._window.options.window)
        arguments = (self._read_all, self._room)
        threading.Thread(target=contextvars.copy_context().run, args=arguments, name="zactor.map", daemon=True).start()

    def _read_all(self, room: threading.Semaphore) -> None:
        try:
            while room.acquire() and self._is_reading:
                self.read_one()
        except BaseException as error:  # such as `SystemExit`, which is meant for the caller
            self._end(error)

    # --- the caller's thread
    def watch_input(self) -> None:
        """Have the client's thread warn if a read of the `map`'s input blocks the caller while answers wait."""
        with contextlib.suppress(RuntimeError):  # the client is closed
            self._loop.call_soon_threadsafe(self._check_input, None)

    def next_task(self, run: RunInLoop) -> MapTask | None:
        """Wait until a task is done, and return that task. Return None after the last task."""
        if not self._window.done:
            run(self._wait_for_answer)
        return self._window.done.popleft() if self._window.done else None

    def note_yielded(self) -> None:
        """Count an answer that the `map` has yielded, so that one more task may be read."""
        self._yielded_count += 1
        if self._room is not None:
            self._room.release()

    def stop_reading(self) -> None:
        """Let the reading thread end as soon as the input returns."""
        self._is_reading = False
        if self._room is not None:
            self._room.release()

    # --- the client's thread
    def _send(self) -> None:
        window = self._window
        self._is_send_due = False
        while self._unsent and window.has_input and not window.is_closed:
            task = self._unsent.popleft()
            try:
                if isinstance(task, _End):
                    window.end_input(task.error)
                else:
                    window.add(task)
                    self.sent_count += 1
            except Exception as error:  # it is no message, or cannot be copied
                self._is_reading = False
                window.end_input(error)
        if window.done or not window.has_input:
            window.transport.wake()

    def _check_input(self, blocked_before: int | None) -> None:
        """Warn if one read of the input has held up answers since the last check."""
        blocked_at = self._read_count if self._is_in_input and self._window.done else None
        if blocked_at is not None and blocked_at == blocked_before:
            _advise_a_thread()
        elif self._is_reading:
            self._check = self._loop.call_later(LATE_S, self._check_input, blocked_at)

    async def _wait_for_answer(self) -> None:
        window = self._window
        # Here `open_count` counts all tasks that were ever sent. The caller waits, so its own count stands still.
        while not window.done and (window.has_input or window.open_count > self._yielded_count):
            await window.transport.news()

    async def close(self) -> None:
        """Cancel the tasks that are left."""
        if self._check is not None:
            self._check.cancel()
        self._window.close()
