"""`RunMessage` is the one form in which all tools get a message of a run. `join.py` makes it, with its fate."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from zactor.debug.display.formatting import short_name, wire_of
from zactor.debug.runs.verdicts import Fate


class LoopLine(NamedTuple):
    """The line of a loop, such as `shop.py:60`, and a time at which a handler was in that loop."""

    at_ns: int
    line: str


class RunMessage(msgspec.Struct, eq=False, gc=False):
    """A message from its sender to one target. Times are nanoseconds since 1970, or None if unknown.

    An ask lasts until its asker has a result or has stopped waiting, and a tell until its handler has ended.
    """

    id: int
    cause: int
    root: int
    kind: str
    """The wire name, with the mark of its layout if that is known. It is "" for a message that is in no recording."""
    sender: str
    target: str
    fate: Fate = "unknown"
    note: str = ""
    """The error, or other words that explain the fate."""
    body: bytes | None = None
    process: str = ""
    """The process that the message has reached, or ""."""
    is_ask: bool = False
    is_awaited: bool = False
    """Whether the sender waits for the work. It does not for a job, nor for a durable tell, although both are asks."""
    is_timer: bool = False
    is_stream: bool = False
    is_inner: bool = False
    """Whether the message goes from one part of a shipped system to another."""

    start_ns: int | None = None
    sent_ns: int | None = None
    """The same as `start_ns`, but only for a message between processes."""
    handled_ns: int | None = None
    answered_ns: int | None = None
    end_ns: int | None = None
    late_ns: int = 0
    """For how long the receiver still had the ask after the asker had stopped waiting."""
    is_wasted: bool = False
    """Whether the receiver has answered, but too late."""

    error: str = ""
    """The wire name of the error that the asker got."""
    failure: str = ""
    """The text of that error, or of the exception that the handler has raised."""
    dead_letter: str = ""
    hook_failure: str = ""
    """Names the failure of a hook after this message, which the message may not have caused."""
    answer_body: bytes | None = None

    tries: tuple[RunMessage, ...] = ()
    """For a message to an entity: the router's attempts."""
    effects: list[RunMessage] = []
    """The messages that its handler has sent. `join.link_effects` fills this list."""

    # A trace sets the other fields.
    depth: int = 0
    answer: str | None = None
    place: str = ""
    """The place of the user's handler, such as `shop.py:60`."""
    path_ns: int = 0
    """The time of the critical path in this message and its effects."""
    loop: LoopLine | None = None
    """For an ask: the last line that was recorded of its asker's loop, up to this ask."""
    earlier: int = 0
    """How many earlier ticks of the same timer led to this tick, and are left out of the tree."""

    @property
    def wire(self) -> str:
        """The wire name, without a mark."""
        return wire_of(self.kind)

    @property
    def name(self) -> str:
        """The name of the message's class."""
        return short_name(self.kind)

    @property
    def span_ns(self) -> int | None:
        """How long the message took, or None if that is unknown."""
        return None if self.start_ns is None or self.end_ns is None else self.end_ns - self.start_ns
