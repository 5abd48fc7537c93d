"""The messages of PTP (IEEE 1588-2019, 13). Times are nanoseconds since 1970, intervals are log2 of seconds.

`correction_ns` is the time that a message spent in switches that measure it (transparent clocks).
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from zactor.message import Message

ANY_INTERVAL = 0x7F

INTERVAL_MAX = 7
"""Intervals are between 1/128 s and 128 s: the logarithm is at most this, and at least its negative."""

SEQUENCE_MAX = 1 << 16
"""The numbers of messages have 16 bits: after the last one they begin at 0 again."""


class PortIdentity(msgspec.Struct, frozen=True, order=True):
    """A port of a clock: they are compared as numbers (7.5.2)."""

    clock: int
    port: int = 1


class Announce(Message[None], repeated=True):
    """A master announces its quality and its grandmaster (13.5)."""

    source: PortIdentity
    sequence: int
    grandmaster: int
    priority1: int = 128
    clock_class: int = 248
    accuracy: int = 0xFE
    variance: int = 0xFFFF
    priority2: int = 128
    steps_removed: int = 0
    interval: int = 0
    utc_offset_s: int = 0
    """Seconds by which its times are ahead of UTC: 0 if they are UTC, the leap seconds if they are TAI (7.2)."""
    domain: int = 0


class Sync(Message[None], repeated=True):
    """A master sends the time; when this left is in the `FollowUp` (13.6, two-step)."""

    source: PortIdentity
    sequence: int
    correction_ns: int = 0
    interval: int = 0
    """The interval between two `Sync` of this master."""
    domain: int = 0


class FollowUp(Message[None], repeated=True):
    """When the `Sync` of that number had left (13.7). `bound_ns`: how far that can be from the grandmaster's time."""

    source: PortIdentity
    sequence: int
    origin_ns: int
    correction_ns: int = 0
    bound_ns: int = 0
    interval: int = 0
    domain: int = 0


class DelayReq(Message[None], repeated=True):
    """A slave asks when this arrives (13.6)."""

    source: PortIdentity
    sequence: int
    correction_ns: int = 0
    domain: int = 0


class DelayResp(Message[None], repeated=True):
    """When the `DelayReq` of that port and number had arrived (13.8).

    `left_ns`: when this leaves itself, which actors tell each other; 0 in packets.
    """

    source: PortIdentity
    sequence: int
    requester: PortIdentity
    received_ns: int
    left_ns: int = 0
    correction_ns: int = 0
    interval: int = ANY_INTERVAL
    """How often it may be asked (7.7.2.4)."""
    domain: int = 0


PtpMessage: TypeAlias = Announce | Sync | FollowUp | DelayReq | DelayResp
