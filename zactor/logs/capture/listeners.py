"""A listener takes captured log events for the nodes of a live process, a simulation, or a replay."""

from __future__ import annotations

import contextlib
import logging
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple, Protocol, TypeAlias

from zactor.kernel.cell import Cell
from zactor.kernel.events import stamps
from zactor.kernel.scheduler import turning_cell
from zactor.values.texts.event_names import with_key

Write: TypeAlias = Callable[[str, str, dict[str, Any]], None]
"""A function that writes an event of a given node, from the event's level, name and fields."""


class LogListener(Protocol):
    """A receiver of the log events that are captured from `logging` and structlog."""

    @property
    def echoes(self) -> bool:
        """Whether the user's console handlers still print, because the console belongs to another program."""

    @property
    def is_simulated(self) -> bool:
        """Whether `self.log` skips the user's processors. These may add the real time, and then no run would repeat."""

    def writer(self) -> Write | None:
        """Return the function that writes the calling code's events, or None if that code belongs to no node."""

    def beside(self, cell: Cell) -> Write | None:
        """Return the function that writes `self.log` from a thread or a library's coroutine. None within a handler."""


present: list[LogListener] = []

is_echo: ContextVar[bool] = ContextVar("is_echo", default=False)
"""True while an event goes both to the log and, as a text, to the console."""


class LogDestination(NamedTuple):
    """The function that writes the calling code's events, and whether the console also gets the text."""

    write: Write
    echoes: bool


def find() -> LogDestination | None:
    """Return the destination of the newest listener that knows the calling code's node, or None."""
    for listener in reversed(present):
        if (write := listener.writer()) is not None:
            return LogDestination(write, listener.echoes)
    return None


@contextlib.contextmanager
def echoing() -> Iterator[None]:
    """Within a `with`, mark console output as the echo of a logged event, so that it is not captured again."""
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


def writes_to_console(handler: logging.Handler) -> bool:
    """Return whether a handler writes to standard output or standard error."""
    if isinstance(handler, logging.StreamHandler):
        return is_console(handler.stream)
    return is_console(getattr(getattr(handler, "console", None), "file", handler))  # the handler of rich


def up_from(logger: logging.Logger | None) -> Iterator[logging.Logger]:
    """Yield a logger, and those to which it passes its records."""
    while logger is not None:
        yield logger
        logger = logger.parent if logger.propagate else None


class InTurns:
    """The listener for worlds without threads. An event belongs to the actor whose turn is running."""

    def __init__(self, *, is_simulated: bool, echoes: bool = False) -> None:
        self.is_simulated = is_simulated
        self.echoes = echoes

    def writer(self) -> Write | None:
        """Return a writer for the actor whose turn is on the call stack."""
        cell = turning_cell()
        if cell is None:
            return None
        kernel = cell.kernel

        def write(level: str, event: str, fields: dict[str, Any]) -> None:
            if cell.sharding is not None and cell.durable is not None and cell.durable.key:
                fields = with_key(cell.durable.key, fields)
            kernel.world.log(level, cell.name, event, stamps(kernel.hlc, kernel.current) | fields)

        return write

    def beside(self, cell: Cell) -> Write | None:  # noqa: ARG002
        """Return None, since a world without threads has no code that logs outside of a turn."""
        return None


class InLoggingTest(InTurns):
    """The listener of a stage under `zactor_logging`: processors, `capture_logs` and `caplog` see `self.log`."""

    def __init__(self) -> None:
        super().__init__(is_simulated=False, echoes=True)
