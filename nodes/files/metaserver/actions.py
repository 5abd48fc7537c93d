"""The settings of the repair planner, and the actions that the planner returns for `leadership.py` to carry out."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal, TypeAlias

import msgspec

from ..messages import index_of, inode_of
from ..operations import Chunk, Lost, Relocate, Report


class RepairSettings(msgspec.Struct, frozen=True):
    """The settings of the metadata server that the repair planner needs.

    `repair_after_ns`: how long a server may be lost, or be fuller than others, before its chunks are copied elsewhere.
    `repairs`: the slots for copies in flight. `balance_rate`: the bytes a second that move from full servers to emptier
    servers; 0 for none. That rate limits neither repairs nor drains, since somebody waits for those.
    """

    repair_after_ns: int
    repairs: int
    survey_every_ns: int
    balance_rate: int = 32 << 20


class ListHeld(msgspec.Struct, frozen=True):
    """An action: ask a server for its chunks in a bucket after an id. Then call `on_held` or `on_list_failed`."""

    server: str
    bucket: int
    after: int


class Drop(msgspec.Struct, frozen=True):
    """An action: tell a server to delete chunks. Then call `on_dropped`, also after a failure."""

    server: str
    chunks: tuple[int, ...]


class PutAside(msgspec.Struct, frozen=True):
    """An action: tell a server to quarantine chunks. Then call `on_dropped`, also after a failure."""

    server: str
    chunks: tuple[int, ...]


class Copy(msgspec.Struct, frozen=True):
    """An action: tell `server` to fetch a chunk from `sources`. Then call `on_copied` or `on_copy_failed`.

    `instead` is the server that the new copy replaces, if any. That server keeps its copy until the namespace knows of
    the new copy. `because` is the reason for the log.
    """

    server: str
    chunk: Chunk
    sources: tuple[str, ...]
    instead: str = ""
    because: str = ""


class ProposeChange(msgspec.Struct, frozen=True):
    """An action: propose a change of the namespace to the log. Then call `on_outcomes`."""

    change: Report | Lost | Relocate


class RepairEvent(msgspec.Struct, frozen=True):
    """An action: write an event with these fields to the metadata server's log of events."""

    level: Literal["info", "warning", "error"]
    event: str
    fields: dict[str, Any]


Action: TypeAlias = ListHeld | Drop | PutAside | Copy | ProposeChange | RepairEvent

Job: TypeAlias = Callable[[], Awaitable[None]]
"""Work of the leader that awaits answers: a request to a file server, or a step of a merge or of the upgrade."""

RunLater: TypeAlias = Callable[[float, Job], None]
"""A function that runs a job after so many seconds, unless the leadership has ended by then."""


def relocation(chunk: Chunk, servers: tuple[str, ...]) -> ProposeChange:
    """Return the action that replaces a chunk's present list of servers by `servers`."""
    return ProposeChange(Relocate(inode_of(chunk.chunk), index_of(chunk.chunk), chunk.servers, servers))
