"""A listener takes the events of libraries for the nodes of a live process, of a simulation, or of a replay."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from types import FrameType
from typing import Any, Protocol, TypeAlias

from zactor.kernel.cell import Cell
from zactor.kernel.events import stamps
from zactor.kernel.scheduler import Kernel
from zactor.values.event_names import with_key

Write: TypeAlias = Callable[[str, str, dict[str, Any]], None]
"""Writes an event of a node that is known: its level, its name and its fields."""


class LogListener(Protocol):
    """The place to which events go."""

    @property
    def echoes(self) -> bool:
        """Whether the console also gets what users' configuration writes to it: it belongs to another program."""

    @property
    def is_simulated(self) -> bool:
        """Whether events of `self.log` pass no processors: these may add the real time, and no run would repeat."""

    def writer(self) -> Write | None:
        """Return the function that writes what the caller logs, or None if the caller is no part of a node."""

    def beside(self, cell: Cell) -> Write | None:
        """Return that function for `self.log` in a thread or a coroutine of a library; None in a handler."""


present: list[LogListener] = []

is_echo: ContextVar[bool] = ContextVar("is_echo", default=False)
"""True while a text is written to the console whose event is in the log already."""


def find() -> tuple[Write, bool] | None:
    """Return the function that writes what the caller logs, and whether the console gets it, too."""
    for listener in reversed(present):
        if (write := listener.writer()) is not None:
            return write, listener.echoes
    return None


@contextlib.contextmanager
def echoing() -> Iterator[None]:
    """Set `is_echo` within a `with`."""
    token = is_echo.set(True)
    try:
        yield
    finally:
        is_echo.reset(token)


def is_console(stream: Any) -> bool:
    """Return whether a stream is standard output or standard error."""
    try:
        return stream.fileno() in (1, 2)
    except (AttributeError, OSError, ValueError):
        return stream is sys.stdout or stream is sys.stderr


class InTurns:
    """A listener for worlds without threads. It gives each event to the world of the actor whose turn it is."""

    def __init__(self, *, is_simulated: bool, echoes: bool = False) -> None:
        self.is_simulated, self.echoes = is_simulated, echoes

    def writer(self) -> Write | None:
        """Find the turn among the callers: a simulation has many kernels, which come and go."""
        frame: FrameType | None = sys._getframe()
        while frame is not None and frame.f_code is not Kernel._turn.__code__:
            frame = frame.f_back
        if frame is None:
            return None
        cell: Cell = frame.f_locals["cell"]
        kernel = cell.kernel

        def write(level: str, event: str, fields: dict[str, Any]) -> None:
            if cell.sharding is not None and cell.durable is not None and cell.durable.key:
                fields = with_key(cell.durable.key, fields)
            kernel.world.log(level, cell.name, event, stamps(kernel.hlc, kernel.current) | fields)

        return write

    def beside(self, cell: Cell) -> Write | None:  # noqa: ARG002
        """Return None: all runs in turns."""
        return None
