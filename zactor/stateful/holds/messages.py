"""The message by which `zactor hold list` asks a durable actor or a shard for its due work."""

from __future__ import annotations

import msgspec

from zactor.message import BUILT_IN, Message


class DueItem(msgspec.Struct, frozen=True, array_like=True):
    """One piece of work, with the fields of the launcher's `DueWork`."""

    address: str
    sort: str
    name: str
    to: str = ""
    due_ns: int = 0


class DuePage(msgspec.Struct, frozen=True):
    """Some due work, and the `start` of the next page; None after the last page."""

    items: list[DueItem]
    start: bytes | None


class ListDue(Message[DuePage], wire=f"{BUILT_IN}ListDue", idempotent=True):
    """Asks for the timers that are due, the unfinished steps, and the messages that wait in outboxes."""

    start: bytes = b""
