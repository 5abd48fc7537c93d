"""Messages of one kind that are told in one go travel as one letter, and nobody can tell."""

from __future__ import annotations

import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.kernel.basics import one_node
from tests.kernel.raw import WELCOME, welcomed_client
from zactor.actor import Actor, on
from zactor.kernel.connections.lane import FrameBuilder, frame
from zactor.kernel.connections.link import LocalIdentity, PeerLink
from zactor.kernel.formats.layouts import signed
from zactor.kernel.formats.wire import FRAME_LETTERS, MAIL, Letter, decode_frame, unfolded
from zactor.message import Message, encode
from zactor.sim.virtual import Virtual


class Number(Message[None]):
    number: int


class Text(Message[None]):
    text: str


class Taker(Actor):
    def on_start(self) -> None:
        self.took: list[object] = []

    @on
    def number(self, message: Number) -> None:
        self.took.append(message.number)


Told = tuple[int, Message[None], str, str, int, int, int, tuple[int, tuple[tuple[str, int], ...]] | None]


def _told(seed: int, count: int) -> list[Told]:
    """Messages with their envelopes: mostly like the one before, with the next id."""
    chance, told = random.Random(seed), list[Told]()
    target, sender, cause, root, stamp, ask = "t", "s", 1, 1, 1, None
    number = 10
    for _ in range(count):
        number += 1 + (chance.random() < 0.05)
        if chance.random() < 0.15:
            target, sender = chance.choice("tu"), chance.choice("sr")
            cause, root, stamp = chance.randrange(3), chance.randrange(3), chance.randrange(3)
            ask = chance.choice([None, (5, ()), (5, (("s", 3),))])
        message = Text(text="x" * chance.randrange(300)) if chance.random() < 0.1 else Number(number=number)
        told.append((number, message, target, sender, cause, root, stamp, ask))
    return told


@given(st.integers(0, 1 << 30), st.integers(1, 3 * FRAME_LETTERS))
def test_what_arrives_is_what_each_message_would_be_in_a_letter_of_its_own(seed: int, count: int) -> None:
    link = PeerLink(LocalIdentity("run", "key", "a", 1), "b", 1)
    link.greet(0)
    link.hear_answer("b#1#control#x", "$welcome", 1, WELCOME, "", 0)
    frames: list[bytes] = []

    def send(_process: str, lane: int, data: bytes, _blobs: list[bytes]) -> bool:
        assert lane == MAIL
        frames.append(data)
        return True

    told = _told(seed, count)
    for number, message, target, sender, cause, root, stamp, ask in told:
        if not link.tell(message, target, sender, number, cause, root, stamp, ask):
            link.post(link.mail, signed(message.__class__), target, sender, (number, cause, root, stamp), message, ask)
    link.flush(send)

    came = []
    for whole in map(decode_frame, frames):
        letters = list(unfolded(whole.letters))
        assert len(letters) <= FRAME_LETTERS
        for letter in letters:
            names = [whole.names[index] for index in (letter.kind, letter.target, letter.sender)]
            ask = None if letter.ask is None else (letter.ask.left_ns, letter.ask.chain)
            came.append((letter.id, *names, letter.cause, letter.root, letter.hlc, bytes(letter.body), ask))
    assert came == [
        (number, signed(message.__class__), target, sender, cause, root, stamp, encode(message), ask)
        for number, message, target, sender, cause, root, stamp, ask in told
    ]


def _letter(count: int, *bodies: object) -> bytes:
    """A frame with one letter, which says that so many more came with it."""
    batch = FrameBuilder()
    batch.add(Number.wire, "taker", "@raw/1", 1, 0, 0, 0, Number(number=1))
    batch.bodies = [encode(body) for body in bodies]
    batch.fold()
    letter = msgspec.msgpack.decode(batch.letters[0])
    letter[11] = count
    batch.letters[0] = encode(letter)
    return frame(1, 1, (0, 0, 0), batch.close())


def _taken(data: bytes) -> tuple[list[object], dict[str, int], dict[str, int]]:
    virtual = Virtual()
    back = virtual.add("back")
    back.life.add("taker", Taker)
    virtual.start()
    client = welcomed_client(virtual, back)
    back.receive(client.source(MAIL), data)
    virtual.run()
    taker = back.cells["taker"].actor
    assert isinstance(taker, Taker)
    return taker.took, dict(back.dead), dict(back.peers.rejections)


def test_a_bad_message_costs_none_of_those_beside_it() -> None:
    assert _taken(_letter(3, [2], ["no number"], [4])) == ([1, 2, 4], {"undecodable": 1}, {})


@pytest.mark.parametrize(("count", "bodies"), [(2, [[2]]), (1, [[2], [3]])])
def test_the_number_of_messages_is_what_there_are_whatever_a_letter_says(count: int, bodies: list[list[int]]) -> None:
    took, dead, _ = _taken(_letter(count, *bodies))
    assert (took, dead) == ([1, *[body[0] for body in bodies]], {})


def test_a_frame_with_more_messages_than_any_of_ours_is_refused() -> None:
    batch = FrameBuilder()
    for number in (1, 200):
        batch.add(Number.wire, "taker", "@raw/1", number, 0, 0, 0, Number(number=number))
        batch.bodies = [encode([2])] * (FRAME_LETTERS - 1)
        batch.fold()

    assert _taken(frame(1, 1, (0, 0, 0), batch.close())) == ([], {}, {"bad letter": 1})


def test_what_is_no_array_of_messages_is_refused_and_what_came_before_it_is_not() -> None:
    batch = FrameBuilder()
    batch.add(Number.wire, "taker", "@raw/1", 1, 0, 0, 0, Number(number=1))
    batch.letters[0] = encode([*msgspec.msgpack.decode(batch.letters[0]), 0, None, 1, "no array"])

    assert _taken(frame(1, 1, (0, 0, 0), batch.close())) == ([1], {}, {"bad letter": 1})


def test_what_is_in_a_letter_is_known_by_its_type() -> None:
    assert [letter.count for letter in decode_frame(_letter(1, [2])).letters] == [1]
    assert next(unfolded([Letter(0, 0, 0, 1, 0, 0, 0, msgspec.Raw(b"\x90"))])).id == 1


def test_the_further_messages_of_a_letter_count_towards_the_bytes_of_a_mailbox(monkeypatch) -> None:
    data = _letter(3, [2], [3], [4])
    monkeypatch.setattr("zactor.kernel.delivery.incoming.MAILBOX_BYTES", len(data) // 4 * 3)
    virtual, kernel = one_node("taker", Taker)

    kernel.receive(welcomed_client(virtual, kernel).source(MAIL), data)

    assert kernel.cells["taker"].paused == {"@raw"}
