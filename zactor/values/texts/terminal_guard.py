r"""Keeps the text that a command prints from steering the terminal.

Commands print text from outside in hundreds of places: answers, keys, files and errors. To escape it in each place
fails as soon as one is forgotten. So a guard stands before each standard stream that is a terminal, and shows every
control character as text, such as `\x1b`. Pipes and files have no guard.

zactor's own colours and cursor movements go to `unguarded(stream)`. Whoever writes there escapes the text in between.
"""

from __future__ import annotations

import codecs
import contextlib
import io
import sys
from collections.abc import Iterator
from typing import Any, TextIO

from zactor.system.terminal import is_terminal
from zactor.values.texts.text import harmless_output, one_line, with_colours


@contextlib.contextmanager
def guarded_terminal(*, keeps_colours: bool = False) -> Iterator[None]:
    """Guard standard output and standard error. With `keeps_colours`, sequences that only set a colour pass."""
    with contextlib.ExitStack() as stack:
        for stream, redirect in ((sys.stdout, contextlib.redirect_stdout), (sys.stderr, contextlib.redirect_stderr)):
            if isinstance(stream, io.TextIOWrapper) and is_terminal(stream):
                guard: Any = _Guard(stream, keeps_colours)
                stack.enter_context(
                    redirect(io.TextIOWrapper(guard, stream.encoding, stream.errors, write_through=True))
                )
        yield


def unguarded(stream: TextIO) -> TextIO:
    """Return the terminal behind a guarded stream, or else the stream itself."""
    guard = getattr(stream, "buffer", None)
    return guard.terminal if isinstance(guard, _Guard) else stream


def redraw_line(text: str) -> None:
    """Replace the current line of standard error, which must be a terminal. An empty text clears the line."""
    unguarded(sys.stderr).write(f"\r{one_line(text)}\x1b[K")
    sys.stderr.flush()


class _Guard(io.RawIOBase):
    """Takes the bytes of a standard stream, and writes them to its terminal as harmless text."""

    def __init__(self, terminal: TextIO, keeps_colours: bool) -> None:
        self.terminal = terminal
        self.name = getattr(terminal, "name", "")
        self._keeps_colours = keeps_colours
        self._decoder = codecs.getincrementaldecoder(terminal.encoding)("backslashreplace")

    def write(self, part: Any) -> int:
        content = bytes(part)
        if self.isatty():
            text = harmless_output(self._decoder.decode(content).replace("\r\n", "\n"))
            self.terminal.write(with_colours(text) if self._keeps_colours else text)
        else:  # a fork has pointed the descriptor at a pipe or a file
            self.terminal.buffer.write(content)
            self.flush()
        return len(content)

    def flush(self) -> None:
        self.terminal.flush()

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return self.terminal.isatty()

    def fileno(self) -> int:
        return self.terminal.fileno()
