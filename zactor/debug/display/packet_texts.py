"""Shows the packets of an `AsyncioActor` briefly, and by the names that its `name_packet` has given them. Pure.

A recording is read without the classes of `sim/asyncio_actor/packets.py`, so this module takes plain fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

PACKETS = "asyncio."
"""The beginning of the wire name of each packet."""

NAMED_PACKETS = (f"{PACKETS}Datagram", f"{PACKETS}Segment")
"""The wire names of the packets whose first field is the user's name for them."""

HEAD_BYTES = 24
"""So much is shown of a packet without a name."""

CONNECTIONS = 1000
"""A text has only the last digits of a connection's number."""


class _Named(msgspec.Struct, array_like=True):
    name: str


def name_in(wire: str, body: Any) -> str:
    """Return the user's name for an encoded packet, or "" for any other message."""
    return msgspec.msgpack.decode(body, type=_Named).name if wire in NAMED_PACKETS else ""


def brief_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return what people want to know of a packet's fields. Its sender and its target stand elsewhere."""
    brief: dict[str, Any] = {}
    if fields.get("name"):
        brief["name"] = fields["name"]
    if "connection" in fields:
        brief["connection"] = (fields["connection"] >> 1) % CONNECTIONS  # the same at both ends
    if "to" in fields:
        brief["port"] = int(str(fields["to"]).rpartition(":")[2])
    if "data" in fields:
        brief["bytes"] = len(fields["data"])
        if "name" not in brief:
            brief["head"] = fields["data"][:HEAD_BYTES]
    return brief
