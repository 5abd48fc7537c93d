"""The messages between a client and its servers, by ZeroMQ or, as `packet` encodes them, by UDP.

The names are those of the header of NTP (RFC 5905, 7.3). Timestamps are as there: 64 bits, of which the lower half is
the fraction of a second; `packet.to_ns` makes them nanoseconds since 1970.
"""

from __future__ import annotations

import msgspec

from zactor.message import Message

ONCE = -128
"""The `poll` of a single request, by which the sender only measures this clock and does not set its own."""


class Request(Message[None], repeated=True):
    """A client asks for the time (mode 3). `transmit` is no time: it is random, and comes back as `origin`.

    In interleaved mode (RFC 9769) `origin` is the `receive` of the last response, of which it wants to know when that
    had really left; then `receive` is random and comes back.
    """

    transmit: int
    origin: int = 0
    receive: int = 0
    poll: int = 0
    version: int = 4


class Response(Message[None], repeated=True):
    """A server tells the time (mode 4): `receive` when the request came, `transmit` when the response left.

    `stratum` 0 is a kiss-o'-death: then `reference_id` says why. `udp` is where the server receives datagrams.
    """

    origin: int
    receive: int
    transmit: int
    stratum: int
    leap: int = 0
    poll: int = 0
    precision: int = -23
    root_delay_ns: int = 0
    root_dispersion_ns: int = 0
    reference_id: int = 0
    reference: int = 0
    version: int = 4
    udp: str = ""


class Skew(msgspec.Struct, frozen=True):
    """By how much the clock of another is ahead, and what that can be wrong by."""

    of: str
    offset_ns: int
    error_ns: int


class Measure(Message[Skew | None]):
    """Ask a client how far the clock of the node `of` is ahead of its own. None: that node does not answer."""

    of: str
