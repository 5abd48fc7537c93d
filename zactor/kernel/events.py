"""Log events of actors: each gets the stamp of its turn and the ids of the message that is being handled.

`log` is a method of `Kernel`. A recording has a digest of level and name of each event, so a replay compares them.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeAlias

from zactor.door import with_traceback
from zactor.kernel.cell import Cell, Mail
from zactor.kernel.tap import digest_of
from zactor.message import format_id

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

Level: TypeAlias = Literal["debug", "info", "warning", "error"]

LEVELS = ("debug", "info", "warning", "error")

STAMPS = frozenset({"hlc", "message_id", "cause", "root_id"})
"""The fields that say when an event happened, and for which message. Texts for people leave them out."""

_digest = functools.lru_cache(1024)(digest_of)
_id = functools.lru_cache(64)(format_id)  # most events of a turn have the same cause and root


class Outlet(Protocol):
    """The part of `self.log` that a kernel cannot know: threads, and the processors that users give to structlog."""

    def took(self, level: str, cell: Cell, event: str, fields: dict[str, Any]) -> bool:
        """Write an event if a thread or a coroutine of a library logs it, and no handler. Return whether it was so."""

    def processed(self, level: str, node: str, event: str, fields: dict[str, Any]) -> tuple[str, dict[str, Any]] | None:
        """Return name and fields of an event after the processors, or None if one of them drops it."""


outlet: Outlet | None = None
"""The outlet of this process, while events of libraries are captured (`zactor.debug.capture`)."""


def log(kernel: Kernel, level: Level, cell: Cell, event: str, fields: dict[str, Any], is_own: bool = False) -> None:
    """Write a log event with its stamps. `is_own`: the actor logs it by `self.log`, and not the kernel."""
    if level == "debug" and not kernel.log_debug:
        return
    if "exc_info" in fields:
        fields = with_traceback(fields)
    through = outlet if is_own else None
    if through is not None and through.took(level, cell, event, fields):
        return
    if kernel.tap is not None and level != "debug":  # a replay can also show events below the log level
        kernel.tap.output(cell, "log", (_digest if event.__class__ is str else digest_of)((level, event)))
    if through is not None:
        processed = through.processed(level, cell.name, event, fields)
        if processed is None:
            return
        event, fields = processed
    kernel.world.log(level, cell.name, event, stamps(kernel.hlc, kernel.current) | fields)


def stamps(hlc: int, mail: Mail) -> dict[str, Any]:
    """Return the `STAMPS` of an event. Without a message, as in `on_start`, there is only the time."""
    if not mail.id:
        return {"hlc": hlc}
    number = format_id(mail.id)
    if not mail.cause:
        return {"hlc": hlc, "message_id": number, "cause": None, "root_id": number}
    return {"hlc": hlc, "message_id": number, "cause": _id(mail.cause), "root_id": _id(mail.root or mail.id)}
