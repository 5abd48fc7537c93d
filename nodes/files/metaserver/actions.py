"""The settings of the repair planner, and the actions that it returns."""

from __future__ import annotations

from typing import Any, Literal, TypeAlias

import msgspec

from ..operations import Chunk, Lost, Relocate, Report


class RepairSettings(msgspec.Struct, frozen=True):
    """The settings of a user.

    `repair_after_ns`: for how long a server may be away, or be fuller than others, before copies are made elsewhere.
    `repairs`: copies that are made at a time. `balance_rate`: bytes a second that are moved from full servers to
    emptier ones; 0: none. It is no limit for repairs, and none for a server that is leaving: somebody waits for that.
    """

    repair_after_ns: int
    repairs: int
    survey_every_ns: int
    balance_rate: int = 32 << 20


class ListHeld(msgspec.Struct, frozen=True):
    """Ask a server for a page of a bucket, and call `on_held` or `on_list_failed`."""

    server: str
    bucket: int
    after: int


class Drop(msgspec.Struct, frozen=True):
    """Have chunks removed, and call `on_dropped` with any outcome."""

    server: str
    chunks: tuple[int, ...]


class PutAside(msgspec.Struct, frozen=True):
    """Have chunks quarantined, and call `on_dropped` with any outcome."""

    server: str
    chunks: tuple[int, ...]


class Copy(msgspec.Struct, frozen=True):
    """Have a chunk copied to a server from others, and call `on_copied` or `on_copy_failed`.

    `instead`: the server whose place it takes. That one keeps what it has until the namespace knows of the copy.
    """

    server: str
    chunk: Chunk
    sources: tuple[str, ...]
    instead: str = ""
    because: str = ""


class ProposeChange(msgspec.Struct, frozen=True):
    """Change the namespace, and call `on_outcome`."""

    change: Report | Lost | Relocate


class RepairEvent(msgspec.Struct, frozen=True):
    """Something to log."""

    level: Literal["info", "warning", "error"]
    event: str
    fields: dict[str, Any]


Action: TypeAlias = ListHeld | Drop | PutAside | Copy | ProposeChange | RepairEvent
