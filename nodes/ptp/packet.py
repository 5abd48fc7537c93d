"""The packets of PTPv2 over UDP: encoding and decoding (IEEE 1588-2019, 13 and annex C).

This file checks only the form of a packet. `ordinary_clock.py` decides whether the sender counts.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from .messages import (
    ANY_INTERVAL,
    INTERVAL_MAX,
    Announce,
    DelayReq,
    DelayResp,
    FollowUp,
    PortIdentity,
    PtpMessage,
    Sync,
)

# The values of messageType (table 36).
SYNC = 0
DELAY_REQ = 1
FOLLOW_UP = 8
DELAY_RESP = 9
ANNOUNCE = 11

TYPES = {Sync: SYNC, DelayReq: DELAY_REQ, FollowUp: FOLLOW_UP, DelayResp: DELAY_RESP, Announce: ANNOUNCE}
CONTROLS = {SYNC: 0, DELAY_REQ: 1, FOLLOW_UP: 2, DELAY_RESP: 3}
"""The controlField of each messageType, which version 1 read instead of the type (table 42)."""

OTHER_CONTROL = 5

VERSION = 2

# The bits of flagField (table 37).
ALTERNATE_MASTER = 0x0100
TWO_STEP = 0x0200
LEAP_FLAGS = 0x0003  # leap61 and leap59
UTC_OFFSET_VALID = 0x0004
PTP_TIMESCALE = 0x0008

UTC_OFFSET_S = 37
"""TAI minus UTC since 2017. It is assumed for a master that sends TAI without a credible currentUtcOffset."""

CREDIBLE_OFFSETS_S = range(UTC_OFFSET_S, 2 * UTC_OFFSET_S)
"""The offsets that count without the flag "valid", which ptp4l does not set. Others are outdated, or garbage."""

SECONDS_MAX = 1 << 33
"""The year 2242. Later timestamps are refused, since their nanoseconds would soon overflow 63 bits."""

INTERNAL_OSCILLATOR = 0xA0
"""The timeSource of a grandmaster without an external reference."""

_HEADER = struct.Struct("!BBHBBHq4xQHHBb")
_TIME = struct.Struct("!HII")
_ANNOUNCE = struct.Struct("!10xhxBBBHBQHB")
_PORT = struct.Struct("!QH")

SIZES = {
    SYNC: _HEADER.size + _TIME.size,
    DELAY_REQ: _HEADER.size + _TIME.size,
    FOLLOW_UP: _HEADER.size + _TIME.size,
    DELAY_RESP: _HEADER.size + _TIME.size + _PORT.size,
    ANNOUNCE: _HEADER.size + _ANNOUNCE.size,
}


class BadPtpPacket(ValueError):
    """A packet is no valid message of PTP. The text names the wrong part."""


class ForeignPtpPacket(ValueError):
    """A valid packet is meant for other clocks: those of another profile, or those that use alternate masters."""


class _Header(NamedTuple):
    """The common header of all messages, in the order of `_HEADER` (13.3)."""

    kind: int  # majorSdoId in the high four bits, and messageType in the low four
    version: int  # minorVersionPTP in the high four bits, and versionPTP in the low four
    size: int
    domain: int
    minor_sdo_id: int
    flags: int
    correction: int  # in units of 2 ** -16 ns
    clock: int
    port: int
    sequence: int
    control: int
    interval: int


def encode(message: PtpMessage) -> bytes:
    """Return the packet of a message. UTC counts as an arbitrary timescale: nobody subtracts leap seconds."""
    kind = TYPES[type(message)]
    body = bytes(_TIME.size)  # a two-step `Sync` and a `DelayReq` have a timestamp of 0
    flags = TWO_STEP if kind == SYNC else 0
    match message:
        case Announce():
            flags = message.leap | (PTP_TIMESCALE | UTC_OFFSET_VALID if message.utc_offset_s else 0)
            quality = (message.priority1, message.clock_class, message.accuracy, message.variance, message.priority2)
            origin = (message.grandmaster, message.steps_removed, INTERNAL_OSCILLATOR)
            body = _ANNOUNCE.pack(message.utc_offset_s, *quality, *origin)
        case FollowUp():
            body = _timestamp(message.origin_ns)
        case DelayResp():
            body = _timestamp(message.received_ns) + _PORT.pack(message.requester.clock, message.requester.port)
    header = _Header(
        kind=kind,
        version=VERSION,
        size=SIZES[kind],
        domain=message.domain,
        minor_sdo_id=0,
        flags=flags,
        correction=0 if isinstance(message, Announce) else message.correction_ns << 16,
        clock=message.source.clock,
        port=message.source.port,
        sequence=message.sequence,
        control=CONTROLS.get(kind, OTHER_CONTROL),
        interval=ANY_INTERVAL if isinstance(message, DelayReq) else message.interval,
    )
    return _HEADER.pack(*header) + body


def decode(packet: bytes) -> tuple[PtpMessage, ...]:
    """Return the messages of a packet: usually one, and none for a type that an ordinary clock ignores.

    A one-step `Sync` carries t1 itself, and becomes a `Sync` and a `FollowUp`. Raises `BadPtpPacket` and
    `ForeignPtpPacket`.
    """
    header = _checked_header(packet)
    source = PortIdentity(header.clock, header.port)
    sequence = header.sequence
    interval = header.interval
    domain = header.domain
    correction_ns = header.correction >> 16
    if header.kind == SYNC:
        sync = Sync(source=source, sequence=sequence, correction_ns=correction_ns, interval=interval, domain=domain)
        if header.flags & TWO_STEP:
            return (sync,)
        t1_ns = _time_ns(packet)
        return sync, FollowUp(source=source, sequence=sequence, origin_ns=t1_ns, interval=interval, domain=domain)
    if header.kind == DELAY_REQ:
        return (DelayReq(source=source, sequence=sequence, correction_ns=correction_ns, domain=domain),)
    if header.kind == FOLLOW_UP:
        follow_up = FollowUp(
            source=source,
            sequence=sequence,
            origin_ns=_time_ns(packet),
            correction_ns=correction_ns,
            interval=interval,
            domain=domain,
        )
        return (follow_up,)
    if header.kind == DELAY_RESP:
        response = DelayResp(
            source=source,
            sequence=sequence,
            requester=PortIdentity(*_PORT.unpack_from(packet, _HEADER.size + _TIME.size)),
            received_ns=_time_ns(packet),
            correction_ns=correction_ns,
            interval=interval,
            domain=domain,
        )
        return (response,)
    return (_announce(packet, header, source),) if header.kind == ANNOUNCE else ()


def _checked_header(packet: bytes) -> _Header:
    if len(packet) < _HEADER.size:
        raise BadPtpPacket("length")
    header = _Header(*_HEADER.unpack_from(packet))
    if header.version & 15 != VERSION:
        raise BadPtpPacket("version")
    major_sdo_id = header.kind >> 4
    minor_version = header.version >> 4
    if major_sdo_id or (header.minor_sdo_id and minor_version):  # versions before 2.1 had no minorSdoId
        raise ForeignPtpPacket("another sdoId (7.1.4)")
    if header.flags & ALTERNATE_MASTER:
        raise ForeignPtpPacket("an alternate master (17.3)")
    if not SIZES.get(header.kind, _HEADER.size) <= header.size <= len(packet):
        raise BadPtpPacket("length")
    sets_timer = header.kind == ANNOUNCE or (header.kind == DELAY_RESP and header.interval != ANY_INTERVAL)
    if sets_timer and abs(header.interval) > INTERVAL_MAX:
        raise BadPtpPacket("interval")
    return header


def _announce(packet: bytes, header: _Header, source: PortIdentity) -> Announce:
    body = _ANNOUNCE.unpack_from(packet, _HEADER.size)
    utc_offset_s, priority1, clock_class, accuracy, variance, priority2, grandmaster, steps, _ = body
    if not header.flags & PTP_TIMESCALE:
        utc_offset_s = 0
    elif not header.flags & UTC_OFFSET_VALID and utc_offset_s not in CREDIBLE_OFFSETS_S:
        utc_offset_s = UTC_OFFSET_S
    return Announce(
        source=source,
        sequence=header.sequence,
        grandmaster=grandmaster,
        priority1=priority1,
        clock_class=clock_class,
        accuracy=accuracy,
        variance=variance,
        priority2=priority2,
        steps_removed=steps,
        interval=header.interval,
        utc_offset_s=utc_offset_s,
        domain=header.domain,
        leap=header.flags & LEAP_FLAGS,
    )


def _timestamp(time_ns: int) -> bytes:
    seconds, nanoseconds = divmod(time_ns, 1_000_000_000)
    return _TIME.pack(seconds >> 32 & 0xFFFF, seconds & 0xFFFFFFFF, nanoseconds)


def _time_ns(packet: bytes) -> int:
    high, low, nanoseconds = _TIME.unpack_from(packet, _HEADER.size)
    seconds = high << 32 | low
    if nanoseconds >= 1_000_000_000 or seconds >= SECONDS_MAX:
        raise BadPtpPacket("timestamp")
    return int(seconds * 1_000_000_000 + nanoseconds)
