"""Sends the text that nodes write to standard output and standard error into the log of the run.

Each line is an event with its time, its node and its message (`speakers.py`). Output without a known node has only the
name of the process. `zactor.launchers.local` handles output that does not pass through Python: of C libraries, of
subprocesses, and of a crash.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
from typing import TYPE_CHECKING, Any, TextIO, cast

from zactor.live.output import speakers
from zactor.live.output.speakers import context_of as context_of
from zactor.logs.capture.listeners import is_echo

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

STREAMS = {"stdout": "info", "stderr": "warning"}
"""The streams, and the levels of their lines in the log."""


class _Sink(io.RawIOBase):
    """Writes the bytes of `sys.stdout` or `sys.stderr` to the log, or to the real descriptor if there is no log."""

    def __init__(self, number: int, level: str) -> None:
        self._number = number
        self._level = level

    def write(self, part: Any) -> int:
        whole = bytes(part)
        speaker = speakers.speaker() or speakers.process_itself()
        if speaker is None or not speaker.say(self._level, str(whole, "utf-8", "backslashreplace")):
            done = 0
            while done < len(whole):
                done += os.write(self._number, whole[done:])
        return len(whole)

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._number


def _print(*values: object, file: Any = None, flush: bool = False, **ends: Any) -> None:
    """Print with one write, where Python's `print` writes several pieces."""
    line = io.StringIO()
    _python_print(*values, file=line, **ends)
    stream = sys.stdout if file is None else file
    if stream is not None:
        stream.write(line.getvalue())
        if flush:
            stream.flush()


_python_print = print


class Beside:
    """Wraps `sys.stdout` or `sys.stderr` in a program with inline nodes, and copies the output of nodes to the log."""

    def __init__(self, stream: TextIO, level: str) -> None:
        self._stream = stream
        self._level = level

    def write(self, text: str) -> int:
        """Write to the stream, and to the log if a node writes. After `nobody_reads`, a node's text is only logged."""
        speaker = speakers.speaker()
        if speaker is not None and (is_echo.get() or speaker.say(self._level, text)) and _is_unread:
            return len(text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


_is_unread = False


def unwrapped(stream: TextIO) -> TextIO:
    """Return the program's own stream behind a `Beside`, or else the stream itself."""
    return stream._stream if isinstance(stream, Beside) else stream


def speaker() -> tuple[LiveWorld, str] | None:
    """Return the `LiveWorld` and the name of the node that prints now, or None if that is unknown."""
    known = speakers.speaker()
    return None if known is None else (known.world, known.node)


def nobody_reads() -> None:
    """Write the output of inline nodes only to the log from now on: the streams lead to a file without a size limit."""
    global _is_unread
    _is_unread = True


def take_over() -> None:
    """Replace `print`, `sys.stdout` and `sys.stderr`, so that all output and log events go to this process's log."""
    builtins.print = _print
    speakers.take_over()
    for number, (name, level) in enumerate(STREAMS.items(), 1):
        stream = io.TextIOWrapper(cast("Any", _Sink(number, level)), "utf-8", "backslashreplace", write_through=True)
        setattr(sys, name, stream)


def listen(world: LiveWorld) -> None:
    """Begin to copy what a kernel's nodes print to the log of its `LiveWorld`, by wrapping stdout and stderr."""
    for name, level in STREAMS.items():
        stream = getattr(sys, name)
        if not isinstance(stream, Beside) and not isinstance(getattr(stream, "buffer", None), _Sink):
            setattr(sys, name, Beside(stream, level))
    speakers.listen(world)


def leave(world: LiveWorld) -> None:
    """Stop copying printed text to the log of a `LiveWorld`. After the last one, restore stdout and stderr."""
    speakers.leave(world)
    for name in () if speakers.worlds else STREAMS:
        if isinstance(stream := getattr(sys, name), Beside):  # else another stream has replaced it
            setattr(sys, name, stream._stream)
