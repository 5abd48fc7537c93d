"""Writes lines to standard error in a thread of its own, so that a slow or stuck reader holds up nobody else.

The thread may block for ever, so it must not take anything that the program needs:

- It writes to the descriptor, past Python's buffer. With the buffer's lock it would block the program's own writes,
  and abort the interpreter at its end.
- It leaves most of a pipe free. Many programs start a script with a pipe that they read only at the end, or never.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import signal
import sys
import threading
import time
from collections import deque
from typing import NamedTuple, TextIO

from zactor.live.output.stdout import unwrapped
from zactor.system.terminal import pipe_load
from zactor.values.texts.phrases import counted

WAITING_LENGTH_MAX = 1 << 20
"""Most characters that wait for the terminal. Urgent lines may wait up to twice this length."""

PIPE_LOAD_MAX = 0.25
"""The share of a pipe above which the thread waits. A pipe may be full at half of its size, since it holds pages."""

PAUSE_S_MIN = 0.001
PAUSE_S_MAX = 0.25
"""The first and the longest pause between two looks at a pipe that is not read."""

NOTICE_S = 1.0
"""Seconds from a line that is left out to the notice, which counts all such lines of that time."""

LAST_NOTICE_S = 0.25
"""Seconds that are kept for the last notice, when the terminal is too slow for the lines that wait at the end."""


class _Text(NamedTuple):
    text: str
    stream: str


class TerminalWriter:
    """A bounded queue of lines, and the thread that writes them. `hint` says where the lines are that it leaves out."""

    def __init__(self, hint: str) -> None:
        self._hint = hint
        self._changed = threading.Condition()
        self._waiting: deque[_Text] = deque()
        self._waiting_length = 0
        self._left_out = 0
        self._notice_s = 0.0
        self._give_up_s: float | None = None  # set by `close`
        self._thread = threading.Thread(target=self._work, name="zactor terminal", daemon=True)
        self._thread.start()

    def put(self, text: str, *, is_urgent: bool = False, stream: str = "stderr") -> None:
        """Have a text written, or count it as left out. Never waits for the terminal."""
        with self._changed:
            if self._waiting_length > (2 * WAITING_LENGTH_MAX if is_urgent else WAITING_LENGTH_MAX):
                self.leave_out(1)
                return
            self._waiting.append(_Text(text, stream))
            self._waiting_length += len(text)
            self._changed.notify()

    def leave_out(self, count: int) -> None:
        """Count lines for the next notice."""
        with self._changed:
            if count and not self._left_out:
                self._notice_s = time.monotonic() + NOTICE_S
                self._changed.notify()
            self._left_out += count

    def close(self, deadline_s: float) -> None:
        """Wait until all is written, at most until a time of `time.monotonic`."""
        with self._changed:
            self._give_up_s = deadline_s - LAST_NOTICE_S
            self._changed.notify()
        self._thread.join(max(0.0, deadline_s - time.monotonic()))

    def _is_late(self) -> bool:
        return self._give_up_s is not None and time.monotonic() > self._give_up_s

    def _work(self) -> None:
        # A script may have restored the default for a closed pipe, which ends the process.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGPIPE, signal.SIGTTOU})
        while (batch := self._next()) is not None:
            # Looked up for each batch, since pytest and notebooks replace the stream.
            stream = unwrapped(getattr(sys, batch.stream))
            with contextlib.suppress(Exception):  # it is closed or full, or a program's own object; the log has all
                self._write(stream, batch.text)

    def _next(self) -> _Text | None:
        """Wait for the next text to write. Return None at the end."""
        with self._changed:
            while True:
                if self._is_late():
                    self._left_out += sum(each.stream == "stderr" for each in self._waiting)
                    self._waiting = deque(each for each in self._waiting if each.stream != "stderr")
                is_over = self._give_up_s is not None and not self._waiting
                if self._left_out and (is_over or time.monotonic() >= self._notice_s):
                    return self._notice()
                if self._waiting:
                    return self._batch()
                if is_over:
                    return None
                self._changed.wait(self._notice_s - time.monotonic() if self._left_out else None)

    def _notice(self) -> _Text:
        lines = counted(self._left_out, "line is", "lines are")
        self._left_out = 0
        return _Text(f"zactor: {lines} left out, since the nodes write too fast; see: {self._hint}\n", "stderr")

    def _batch(self) -> _Text:
        """Take as many whole lines as a pipe takes at once, so that no other writer's text gets into a line."""
        text, stream = self._waiting.popleft()
        while self._waiting and self._waiting[0].stream == stream:
            if len(text) + len(self._waiting[0].text) > select.PIPE_BUF:
                break
            text += self._waiting.popleft().text
        self._waiting_length -= len(text)
        return _Text(text, stream)

    def _write(self, stream: TextIO, text: str) -> None:
        descriptor = _standard_descriptor(stream)
        if descriptor is None:
            stream.write(text)
            stream.flush()
            return
        if not os.get_inheritable(descriptor):  # the program has closed it, and Python has reused its number
            return
        content = memoryview(text.encode(stream.encoding, "backslashreplace"))
        while content:
            self._wait_for_room(descriptor)
            try:
                content = content[os.write(descriptor, content[: select.PIPE_BUF]) :]
            except BlockingIOError:  # another program has made the terminal non-blocking
                select.select((), (descriptor,), ())

    def _wait_for_room(self, descriptor: int) -> None:
        """Wait until a pipe is nearly empty. The last lines may take more of it."""
        pause_s = PAUSE_S_MIN
        while pipe_load(descriptor) > (2 * PIPE_LOAD_MAX if self._is_late() else PIPE_LOAD_MAX):
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX if self._give_up_s is None else LAST_NOTICE_S / 10)


def _standard_descriptor(stream: TextIO) -> int | None:
    """Return 1 or 2 if a stream does nothing but write to that descriptor, and otherwise None."""
    with contextlib.suppress(io.UnsupportedOperation):
        if isinstance(stream, io.TextIOWrapper) and stream.fileno() in (1, 2):
            return stream.fileno()
    return None
