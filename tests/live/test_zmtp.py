"""The codec of ZMTP gives the same messages wherever the bytes are cut, and names what breaks the protocol."""

from __future__ import annotations

import contextlib
from itertools import combinations, pairwise
from random import Random

import pytest

from zactor.live.net import zmtp
from zactor.live.net.zmtp import COMMAND, DEALER, GREETING, ROUTER, Broken, Decoder, command, header

OPENING = zmtp.opening(DEALER, b"me")


def decoder() -> Decoder:
    return Decoder(ROUTER, 1000, 4)


def drawn(chance: Random) -> tuple[list[list[bytes]], bytes]:
    """Some messages, and their bytes. The contents look like frames, so that a decoder that loses its place shows."""

    def part() -> bytes:
        return bytes(chance.choices(range(3), k=chance.choice([0, 1, 2, 9, 255, 256, 1000])))

    messages = [[part() for _ in range(chance.choice([1, 1, 2, 4]))] for _ in range(8)]
    return messages, OPENING + command(b"PING", b"\0\0ab").join(b"".join(zmtp.message(each)) for each in messages)


def fed(reader: Decoder, data: bytes, chance: Random) -> list[list[bytes]]:
    cuts = sorted(chance.sample(range(len(data)), len(data) // chance.choice([1, 3, 50, 2000])))
    return [each for start, end in pairwise([0, *cuts, len(data)]) for each in reader.feed(data[start:end])]


def test_messages_are_the_same_wherever_their_bytes_are_cut() -> None:
    for seed in range(200):
        chance, reader = Random(seed), decoder()
        messages, data = drawn(chance)

        assert fed(reader, data, chance) == messages, seed
        assert (reader.identity, reader.pong, reader.missing) == (b"me", b"\x04\x07\x04PONGab", 0)


@pytest.mark.costly
def test_changed_bytes_give_messages_within_the_limits_or_a_reason() -> None:
    whole = 0
    for seed in range(500):
        chance = Random(seed)
        data = bytearray(drawn(chance)[1])
        for _ in range(2):
            data[chance.randrange(chance.choice([120, len(data)]))] = chance.randrange(256)
        with contextlib.suppress(Broken):
            assert all(len(each) <= 4 and max(map(len, each)) <= 1000 for each in fed(decoder(), bytes(data), chance))
            whole += 1
    assert 50 < whole < 450


def test_parts_beyond_the_limit_are_not_kept() -> None:
    data = zmtp.opening(DEALER, bytes(255)) + b"".join(zmtp.message([b"x"] * 100) + zmtp.message([b"y"]))

    assert decoder().feed(data) == [[b"x"] * 4, [b"y"]]


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (b"G", "does not speak ZMTP 3"),
        (GREETING[:9] + b"\0", "does not speak ZMTP 3"),
        (GREETING[:10] + b"\x01", "does not speak ZMTP 3"),
        (GREETING.replace(b"NULL\0", b"CURVE"), "uses a key"),
        (GREETING + b"\0\x01x", "before its READY"),
        (GREETING + command(b"ERROR", b"\x02no"), "instead of READY"),
        (GREETING + header(0, COMMAND), "truncated ZMTP command"),
        (GREETING + command(b"READY", b"\x08Identity\0\0\0\x09x"), "truncated ZMTP command"),
        (GREETING + header(1 << 17, COMMAND), "the limit is 65,536"),
        (zmtp.opening(b"PUB"), "cannot talk to a ROUTER"),
        (zmtp.opening(DEALER, bytes(256)), "more than 255"),
        (OPENING + header(1001), "the limit is 1,000"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_breaks_the_protocol_is_named(data: bytes, says: str) -> None:
    with pytest.raises(Broken, match=says):
        decoder().feed(data)


@pytest.mark.parametrize("parts", [[b"first", b"last"], [b"\0\x01x"], [b"a", b"\0\x01x", b""]])
def test_bytes_within_a_message_are_not_taken_for_a_short_message(parts: list[bytes]) -> None:
    data = b"".join(zmtp.message(parts))
    for first, second in combinations(range(len(data) + 1), 2):
        reader = decoder()
        pieces = (OPENING, b"\0\x01a", data[:first], data[first:second], data[second:], b"\0\x01b\0\x01c")

        assert [each for piece in pieces for each in reader.feed(piece)] == [[b"a"], parts, [b"b"], [b"c"]]


def test_a_short_message_right_after_the_greeting_is_refused() -> None:
    reader = decoder()
    reader.feed(GREETING)

    with pytest.raises(Broken, match="before its READY"):
        reader.feed(b"\0\x01x")


def test_the_held_bytes_are_those_of_all_parts_of_the_incomplete_message() -> None:
    reader = decoder()
    pieces = (OPENING, header(3, zmtp.MORE) + b"abc", header(5) + b"de", b"f", b"gh")

    assert [(reader.feed(piece), reader.held_bytes)[1] for piece in pieces] == [0, 3, 5, 6, 0]
