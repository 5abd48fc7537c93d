"""PTPv2 on the wire (IEEE 1588-2019, 13): what ptp4l says and understands, and what is no message at all."""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from nodes.ptp.announce import DefaultDataSet
from nodes.ptp.delay import DelayMeasurement
from nodes.ptp.messages import Announce, DelayReq, DelayResp, FollowUp, PortIdentity, PtpMessage, Sync
from nodes.ptp.ordinary_clock import DELAY, OrdinaryClock
from nodes.ptp.packet import PTP_TIMESCALE, UTC_OFFSET_VALID, BadPtpPacket, ForeignPtpPacket, decode, encode
from zactor.clocks.leaps import DELETE, INSERT
from zactor.sansio.effects import Effect, Send

CAPTURED = [
    (int(time_ns), source, bytes.fromhex(packet))
    for time_ns, source, packet in (
        line.split() for line in (Path(__file__).parent / "ptp4l.txt").read_text().splitlines()[1:]
    )
]
OURS = PortIdentity(0xD55B3FC1CC2C56A8)
NOW_NS = 1_797_951_570 * 10**9 + 5
MESSAGES: tuple[PtpMessage, ...] = (
    Announce(
        source=OURS, sequence=7, grandmaster=9, priority1=1, clock_class=6, accuracy=0x21, variance=5, interval=-2
    ),
    Sync(source=OURS, sequence=65535, correction_ns=-5, interval=-3, domain=3),
    FollowUp(source=OURS, sequence=1, origin_ns=NOW_NS, correction_ns=12_345, interval=1),
    DelayReq(source=OURS, sequence=2, correction_ns=1),
    DelayResp(source=OURS, sequence=2, requester=PortIdentity(5, 2), received_ns=NOW_NS, interval=-3),
)


def told(clock: OrdinaryClock, message: PtpMessage, now_ns: int) -> list[Effect] | DelayMeasurement:
    """Give a message to a clock."""
    match message:
        case Announce():
            return clock.on_announce(message, "a", now_ns)
        case Sync():
            return clock.on_sync(message, "a", now_ns)
        case FollowUp():
            return clock.on_follow_up(message, "a")
        case DelayReq():
            return clock.on_delay_req(message, "a", now_ns)
        case DelayResp():
            return clock.on_delay_resp(message, "a", now_ns)


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_a_message_comes_as_it_was_sent(message: PtpMessage) -> None:
    assert decode(encode(message)) == (message,)


def test_a_conversation_with_ptp4l_ends_with_its_time() -> None:
    """The packets of ptp4l are captured ones. Ours are encoded again, and must equal the captured ones."""
    (first,) = next(decode(packet) for _, source, packet in CAPTURED if source == "ours")
    clock = OrdinaryClock(DefaultDataSet(OURS, priority1=200), ["all"], lambda: (first.sequence - 1) / 65536)
    clock.start()
    found: list[DelayMeasurement] = []
    for time_ns, _, packet in CAPTURED[:-1]:
        (message,) = decode(packet)
        if isinstance(message, DelayReq):
            (sent,) = clock.on_timer(DELAY, time_ns)
            assert isinstance(sent, Send)
            assert isinstance(sent.message, DelayReq)
            assert encode(sent.message) == packet
            clock.on_left(sent.message, time_ns)
            continue
        done = told(clock, message, time_ns)
        if isinstance(done, DelayMeasurement):
            found.append(done)
            clock.on_calibrated()

    assert clock.state == "SLAVE"
    assert len(found) >= 4
    assert all(abs(each.exchange.offset_ns) < 10_000 for each in found)  # both had the clock of one machine


def test_ptp4l_asks_as_we_do() -> None:
    _, _, packet = CAPTURED[-1]

    (message,) = decode(packet)

    assert isinstance(message, DelayReq)
    assert encode(message) == packet


@pytest.mark.parametrize(
    ("flags", "told_s", "ahead_s"),
    [
        (0, 37, 0),  # ptp4l with stamps of software: it has UTC, and says by how much others are ahead
        (PTP_TIMESCALE | UTC_OFFSET_VALID, 36, 36),
        (PTP_TIMESCALE, 0, 37),
        (PTP_TIMESCALE, 36, 37),
        (PTP_TIMESCALE, 38, 38),  # ptp4l does not set the flag
        (PTP_TIMESCALE, 32767, 37),
    ],
)
def test_7_2_how_far_a_master_is_ahead_of_utc(flags: int, told_s: int, ahead_s: int) -> None:
    packet = bytearray(encode(MESSAGES[0]))
    struct.pack_into("!H", packet, 6, flags)
    struct.pack_into("!h", packet, 44, told_s)

    (message,) = decode(bytes(packet))

    assert isinstance(message, Announce)
    assert message.utc_offset_s == ahead_s


@pytest.mark.parametrize(("flags", "leap"), [(0x0001, INSERT), (0x0002, DELETE), (PTP_TIMESCALE | UTC_OFFSET_VALID, 0)])
def test_table_37_the_flags_of_a_leap_second(flags: int, leap: int) -> None:
    packet = bytearray(encode(MESSAGES[0]))
    struct.pack_into("!H", packet, 6, flags)

    (message,) = decode(bytes(packet))

    assert isinstance(message, Announce)
    assert (message.leap, decode(encode(message))) == (leap, (message,))


def test_a_master_of_one_step_says_at_once_when_it_spoke() -> None:
    packet = bytearray(encode(MESSAGES[2]))
    packet[0] = 0

    sync, follow_up = decode(bytes(packet))

    assert sync == Sync(source=OURS, sequence=1, correction_ns=12_345, interval=1)
    assert follow_up == FollowUp(source=OURS, sequence=1, origin_ns=NOW_NS, interval=1)


def _changed(at: int, value: int, message: PtpMessage = MESSAGES[2]) -> bytes:
    packet = bytearray(encode(message))
    packet[at] = value
    return bytes(packet)


@pytest.mark.parametrize(
    ("packet", "because"),
    [
        (b"", "length"),
        (encode(MESSAGES[0])[:63], "length"),
        (_changed(3, 43), "length"),
        (_changed(3, 45), "length"),
        (_changed(1, 1), "version"),
        (_changed(40, 0xFF), "timestamp"),
        (_changed(34, 0x80), "timestamp"),  # in nine million years
        (_changed(33, 126, MESSAGES[0]), "interval"),
        (_changed(33, 100, MESSAGES[4]), "interval"),
    ],
)
def test_what_is_malformed_is_named(packet: bytes, because: str) -> None:
    with pytest.raises(BadPtpPacket, match=because):
        decode(packet)


def _flagged(flags: int, message: PtpMessage) -> bytes:
    packet = bytearray(encode(message))
    packet[6] |= flags
    return bytes(packet)


@pytest.mark.parametrize(
    ("packet", "because"),
    [
        (_changed(0, 0x1B, MESSAGES[0]), "another sdoId"),  # 802.1AS
        (_changed(0, 0x10, MESSAGES[1]), "another sdoId"),
        (_changed(5, 1, MESSAGES[0])[:1] + b"\x12" + _changed(5, 1, MESSAGES[0])[2:], "another sdoId"),
        *((_flagged(1, message), "an alternate master") for message in MESSAGES if not isinstance(message, DelayReq)),
    ],
)
def test_what_is_for_clocks_of_another_kind_is_named(packet: bytes, because: str) -> None:
    with pytest.raises(ForeignPtpPacket, match=because):
        decode(packet)


def test_before_2_1_there_was_no_minor_sdo_id() -> None:
    assert decode(_changed(5, 1, MESSAGES[0])) == (MESSAGES[0],)


def test_what_an_ordinary_clock_has_no_use_for_is_no_error() -> None:
    assert decode(_changed(0, 0x0D)) == ()  # Management


@given(st.sampled_from([packet for _, _, packet in CAPTURED]), st.data())
def test_no_mutated_packet_does_harm(packet: bytes, data: Any) -> None:
    changed = bytearray(packet)
    for at in data.draw(st.lists(st.integers(0, len(packet) - 1), max_size=8)):
        changed[at] = data.draw(st.integers(0, 255))
    changed = changed[: data.draw(st.integers(0, len(packet)))] if data.draw(st.booleans()) else changed
    clock = OrdinaryClock(DefaultDataSet(OURS, priority1=200), ["all"], lambda: 0.0)
    clock.start()
    try:
        messages = decode(bytes(changed))
    except (BadPtpPacket, ForeignPtpPacket):
        return
    for message in messages:
        for now_ns in range(3):
            told(clock, message, now_ns)
