"""The messages that stand for packets. An endpoint is a text such as `10.7.1.2:8468`, so that people can read it.

The two ends of a connection have the numbers 2n and 2n + 1. A packet has the number of the end that it is for.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from msgspec.structs import asdict

from zactor.debug.display.packet_texts import brief_fields
from zactor.message import Message

__wire__ = "asyncio"

BUFFER_BYTES = 128 << 10
"""The size of each of a socket's two buffers, unless the program sets it."""


class _Brief:
    __slots__ = ()

    def __repr__(self: Any) -> str:
        """Return `find_node(port=8468, bytes=73)`. So a story counts and chooses packets by their names."""
        fields = brief_fields(asdict(self))
        name = fields.pop("name", type(self).__name__)
        return f"{name}({', '.join(f'{key}={value!r}' for key, value in fields.items())})"


class Datagram(_Brief, Message[None]):
    """A packet of UDP. `name` is from `AsyncioActor.name_packet`. Only a connected socket `wants_refusal`."""

    name: str
    source: str
    to: str
    data: bytes
    wants_refusal: bool = False


class Unreachable(_Brief, Message[None]):
    """Says that nobody listens at the port of a datagram, which came from `source` and was meant for `to`."""

    source: str
    to: str = ""


class Connect(_Brief, Message[None]):
    """Opens a connection of TCP."""

    connection: int
    source: str
    to: str


class Accept(_Brief, Message[None]):
    """Says that a server has taken a connection."""

    connection: int


class Segment(_Brief, Message[None]):
    """A piece of a stream, which begins at `offset`. `name` is from `AsyncioActor.name_packet`."""

    name: str
    connection: int
    offset: int
    data: bytes


class Finish(_Brief, Message[None]):
    """Says that a stream ends at `offset`. The other direction stays open."""

    connection: int
    offset: int


class Window(_Brief, Message[None]):
    """Says that the program has read a stream up to `offset`, and that its buffer has `room` bytes after that."""

    connection: int
    offset: int
    room: int = BUFFER_BYTES


class Receipt(_Brief, Message[None]):
    """Says how much of a stream has come, and was read. `sent` is how much the end that asks had sent by then."""

    connection: int
    sent: int
    received: int
    read: int
    room: int
    is_question: bool


class Reset(_Brief, Message[None]):
    """Ends a connection at once, or refuses it."""

    connection: int


class Wake(Message[None]):
    """The timer by which an actor lets its loop go on."""


StreamPacket: TypeAlias = Accept | Segment | Finish | Window | Receipt | Reset
Packet: TypeAlias = Datagram | Unreachable | Connect | StreamPacket
