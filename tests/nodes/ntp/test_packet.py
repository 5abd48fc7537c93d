"""Packets as RFC 5905 has them, and as the daemons of the world really send them."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from nodes.ntp.messages import Request, Response
from nodes.ntp.packet import EPOCH_S, ERA_S, BadNtpPacket, code, decode, encode, from_ns, identity, letters, to_ns

SECOND_NS = 1_000_000_000

CAPTURED = {
    name: bytes.fromhex(content)
    for name, _, content in (
        line.partition(": ") for line in Path(__file__).with_name("packets.txt").read_text().splitlines()
    )
    if content and not name.startswith("#")
}


@pytest.mark.parametrize("name", CAPTURED)
def test_what_real_programs_send_is_understood_and_said_again(name: str) -> None:
    message = decode(CAPTURED[name])

    assert isinstance(message, Request if "request" in name else Response)
    again = encode(message)
    # A client's precision, root delay and the like mean nothing (RFC 5905, 9.2), and are not kept.
    assert again[24:] == CAPTURED[name][24:]
    if isinstance(message, Response):
        assert again == CAPTURED[name]


def test_what_chronyd_says_of_itself() -> None:
    message = decode(CAPTURED["chronyd 4.3 interleaved response 1"])

    assert isinstance(message, Response)
    assert (message.stratum, message.leap, message.root_delay_ns) == (10, 0, 0)
    assert message.reference_id == 0x7F7F0101
    near_ns = 1_766_300_000 * SECOND_NS
    assert 0 < to_ns(message.transmit, near_ns) - to_ns(message.receive, near_ns) < 1_000_000


@pytest.mark.parametrize("flags", [0x08, 0x0B, 0x13, 0x1B, 0x23])
def test_all_versions_are_answered_in_their_own(flags: int) -> None:
    """RFC 5905, appendix A: those above ours alone are refused. Version 1 had no modes."""
    request = decode(bytes([flags]) + bytes(47))

    assert isinstance(request, Request)
    assert request.version == flags >> 3


def test_reference_ids_of_replicas_differ() -> None:
    assert identity("192.0.2.1:123") == 0xC0000201
    assert len({identity("time/0"), identity("time/1"), identity("time"), code("time")}) == 4


def test_a_server_without_the_time_says_so() -> None:
    message = decode(CAPTURED["ntplib 0.4.0 to chronyd without time response 1"])

    assert isinstance(message, Response)
    assert (message.leap, message.stratum) == (3, 0)


@pytest.mark.parametrize(
    ("packet", "because"),
    [
        (b"", "size"),
        (bytes([0x23]) + bytes(46), "size"),
        (bytes([0x23]) + bytes(48), "size"),
        (bytes([0x23]) + bytes(1_027), "size"),
        (bytes([0x03]) + bytes(47), "version"),
        (bytes([0x3B]) + bytes(47), "version"),
        (bytes([0x21]) + bytes(47), "mode"),
        (bytes([0x26]) + bytes(47), "mode"),
        (bytes([0x24, 17]) + bytes(46), "stratum"),
    ],
)
def test_what_is_malformed_is_said_by_its_reason(packet: bytes, because: str) -> None:
    with pytest.raises(BadNtpPacket, match=because):
        decode(packet)


def test_whatever_is_done_to_a_packet_it_is_understood_or_malformed() -> None:
    rng = random.Random(1)
    for _ in range(20_000):
        packet = bytearray(rng.choice([*CAPTURED.values()]))
        for _ in range(rng.randrange(4)):
            packet[rng.randrange(len(packet))] = rng.randrange(256)
        if rng.random() < 0.2:
            del packet[rng.randrange(len(packet)) :]
        try:
            assert len(encode(decode(bytes(packet)))) == 48
        except BadNtpPacket:
            continue


def test_timestamps_hold_a_quarter_of_a_nanosecond_in_every_era() -> None:
    rollover_ns = (ERA_S - EPOCH_S) * SECOND_NS  # in February 2036
    for time_ns in (0, 1, 1_766_300_000_123_456_789, rollover_ns - 1, rollover_ns, rollover_ns + 5 * SECOND_NS + 3):
        assert to_ns(from_ns(time_ns), time_ns + 3_600 * SECOND_NS) == time_ns
        assert to_ns(from_ns(time_ns), time_ns - 3_600 * SECOND_NS) == time_ns


def test_reference_ids_are_letters_or_not() -> None:
    assert letters(code("RATE")) == "RATE"
    assert letters(code("GPS")) == "GPS"
    assert len(letters(0xFFFE0101)) == 4
