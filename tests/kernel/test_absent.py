"""Absent processes: nodes start without those that they link to, and mail waits until a process has greeted."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel import test_heartbeat, test_sessions
from tests.kernel.balance import assert_balanced
from tests.kernel.basics import Item, Load, Look
from zactor.actor import Actor, on
from zactor.errors import AskTimeout, ConnectionLost, Overloaded
from zactor.kernel.connections.lane import OUTBOX_MESSAGES
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.formats.wire import BULK, MAIL
from zactor.kernel.scheduler import Kernel
from zactor.message import Envelope, Message, Ref
from zactor.sim.virtual import Outside, Virtual

pytestmark = pytest.mark.costly

TIMEOUT_NS = 1_000_000_000


class Left(Message[int]):
    """Answered by the time that is left for the answer."""


class Receiver(test_sessions.Receiver):
    @on
    def load(self, message: Load) -> int:
        self.numbers.append(message.number + len(message.body))
        return message.number

    @on
    def left(self, message: Left, envelope: Envelope) -> int:
        assert envelope.left_ns is not None
        return envelope.left_ns


class Linked(test_heartbeat.Server):
    """Links to whom it tells something at once, and watches whom it is told to."""

    others: tuple[Ref[Item], ...]

    def on_start(self) -> None:
        self.heard: list[str] = []
        for number, other in enumerate(self.others):
            self.tell(other, Item(number=number))


class Needy(Actor):
    """Starts with an answer."""

    other: Ref[Item]

    async def on_start(self) -> None:
        await self.ask(self.other, Item(number=1))


def absent(peer_timeout_ns: int = 0) -> tuple[Virtual, Kernel, Outside]:
    """A process whose node links to one in `back`, which has ended before it could greet."""
    virtual = Virtual(peer_timeout_ns=peer_timeout_ns)
    front, back = virtual.add("front"), virtual.add("back")
    front.life.add("near", Linked, links={"others": ("far",)})
    back.life.add("far", Receiver)
    virtual.processes["back"].up = False
    virtual.start()
    virtual.run(seconds=0.1)
    return virtual, front, virtual.outside("front")


def come(virtual: Virtual) -> Receiver:
    """The next incarnation of `back` begins."""
    back = virtual.restart("back")
    back.life.add("far", Receiver)
    virtual.publish()
    back.life.start()
    virtual.run(seconds=0.1)
    actor = back.cells["far"].actor
    assert isinstance(actor, Receiver)
    return actor


# --- a link is a name
def test_a_node_is_ready_whoever_else_is_there() -> None:
    _, front, _ = absent()

    assert front.cells["near"].state == "ready"


def test_what_it_told_who_was_away_arrives_in_order_and_once() -> None:
    virtual, front, outside = absent()
    for number in range(1, 300):
        outside.say("far", Item(number=number))

    receiver = come(virtual)

    assert receiver.numbers == [*range(300)]
    assert_balanced(front)
    assert come(virtual).numbers == []  # it was for the one before, who had greeted


def test_it_survives_several_who_never_greet() -> None:
    virtual, front, _ = absent()
    for _ in range(3):
        virtual.restart("back").life.add("far", Receiver)
        virtual.publish()
        virtual.kill("back")
        virtual.run(seconds=0.1)

    assert come(virtual).numbers == [0]
    assert_balanced(front)


def test_what_waits_for_who_never_comes_is_a_dead_letter() -> None:
    virtual, front, outside = absent()
    wait = outside.ask(outside.to("far"), Item(number=1))

    front.peers.on_book({"near": "front", "far": "back"}, {"back": ProcessEntry(1, False, "it was given up")})

    with pytest.raises(ConnectionLost, match="it was given up") as caught:
        virtual.result(wait)
    assert not caught.value.sent
    assert front.dead == {"peer lost": 2}
    assert_balanced(front)


def test_mail_for_who_has_greeted_is_not_for_the_next_one() -> None:
    virtual, front, outside = absent()
    come(virtual)
    virtual.kill("back")
    outside.say("far", Item(number=7))

    assert come(virtual).numbers == []
    assert front.dead == {"peer lost": 1}


def test_who_needs_an_answer_to_start_is_tried_until_there_is_one() -> None:
    virtual, front, _ = absent()
    nodes, gone = {"near": "front", "far": "back"}, ProcessEntry(1, False, "it was stopped")
    front.peers.on_book(nodes, {"back": gone})
    front.life.add("needy", Needy, links={"other": "far"})
    front.life.start()

    virtual.run(seconds=300.0)
    assert (front.cells["needy"].state, front.fatal) == ("restarting", None)

    come(virtual)
    virtual.run(seconds=15.0)
    assert front.cells["needy"].state == "ready"


# --- asks
def test_an_ask_waits_and_has_what_is_left_of_its_time() -> None:
    virtual, _, outside = absent()
    wait = outside.ask(outside.to("far"), Left(), timeout_s=5.0)
    virtual.run(seconds=3.0)

    come(virtual)

    assert 1_800_000_000 < virtual.result(wait) < 2_000_000_000


def test_nobody_is_bothered_with_an_ask_whose_time_is_up() -> None:
    virtual, front, outside = absent()
    asks: list[Any] = [
        outside.ask(outside.to("far"), Item(number=1), timeout_s=1.0),
        outside.ask(outside.to("far"), Load(number=2, body=b"x" * 100_000), timeout_s=1.0),
        outside.ask(outside.to("far"), Load(number=3, body=b"xyz"), timeout_s=9.0),
    ]
    outside.say("far", Item(number=4))
    virtual.run(seconds=2.0)

    receiver = come(virtual)

    assert sorted(receiver.numbers) == [0, 4, 6]
    assert virtual.result(asks[2]) == 3
    for wait in asks[:2]:
        with pytest.raises(AskTimeout):
            virtual.result(wait)
    assert front.dead == {"expired": 2}
    assert_balanced(front)


# --- bounds
def test_what_waits_is_bounded() -> None:
    virtual, front, outside = absent()
    for number in range(1, OUTBOX_MESSAGES):
        outside.say("far", Item(number=number))

    with pytest.raises(Overloaded, match="the outbox for process back is full"):
        outside.say("far", Item(number=0))

    assert come(virtual).numbers == [*range(OUTBOX_MESSAGES)]
    assert front.dead == {"full": 1}


def test_asks_whose_time_is_up_take_no_room_from_others() -> None:
    virtual, front, outside = absent()
    for number in range(1, OUTBOX_MESSAGES):
        outside.ask(outside.to("far"), Item(number=number), timeout_s=1.0)
    virtual.run(seconds=2.0)

    outside.say("far", Item(number=1))

    lanes = front.peers.links["back"].lanes
    assert (lanes[MAIL].messages, lanes[BULK].messages) == (2, 0)
    assert front.dead == {"expired": OUTBOX_MESSAGES - 1}
    assert come(virtual).numbers == [0, 1]
    assert_balanced(front)


# --- watching
def test_who_watches_a_process_that_already_hangs_hears_so() -> None:
    virtual = Virtual(peer_timeout_ns=TIMEOUT_NS)
    front, back = virtual.add("front"), virtual.add("back")
    front.life.add("near", Linked, links={"others": ()})
    back.life.add("far", Receiver)
    virtual.start()
    virtual.pause("back")
    outside = virtual.outside("front")
    outside.say("near", Look(name="far"))
    near = front.cells["near"].actor
    assert isinstance(near, Linked)

    virtual.run(seconds=0.9)
    assert near.heard == []
    virtual.run(seconds=9.0)
    (down,) = near.heard
    assert down.startswith("down far: back was silent for 1.")

    virtual.resume("back")
    virtual.run(seconds=1.0)
    assert near.heard == [down, "up far"]


def test_who_watches_it_later_need_not_wait_again() -> None:
    virtual, front, outside = absent(TIMEOUT_NS)
    come(virtual)
    virtual.pause("back")
    virtual.run(seconds=5.0)

    outside.say("near", Look(name="far"))
    virtual.run(seconds=TIMEOUT_NS / 5e9 + 0.01)

    near = front.cells["near"].actor
    assert isinstance(near, Linked)
    assert [text.partition(" was")[0] for text in near.heard] == ["down far: back"]
