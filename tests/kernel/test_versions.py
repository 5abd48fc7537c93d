"""Processes with two versions of a message talk to each other, or are told why they cannot."""

from __future__ import annotations

import random
import types
from typing import Any

import msgspec
import pytest

from tests.kernel.test_subscribers import Anything
from zactor.actor import Actor, on
from zactor.errors import Unhandled
from zactor.kernel.cell import Mail
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.versions import read_body
from zactor.message import Bulk, Message, Opaque, Ref, encode, field
from zactor.sim.virtual import Virtual
from zactor.topics import Interest


class Money(msgspec.Struct, frozen=True, array_like=True):
    units: int
    currency: str


class Coins(msgspec.Struct, frozen=True, array_like=True):
    currency: str
    units: int


def version(answer: Any, **fields: Any) -> Any:
    """A class of one message, as a file had it at some time."""
    hints = {key: value[0] if isinstance(value, tuple) else value for key, value in fields.items()}
    defaults = {key: value[1] for key, value in fields.items() if isinstance(value, tuple)}
    namespace = {"__annotations__": hints, "__module__": __name__, **defaults}
    return types.new_class(
        "Transfer", (Message[answer],), {"wire": "bank.Transfer"}, lambda body: body.update(namespace)
    )


OLD = version(Money, source=int, target=int)
NEW = version(Coins, target=int, source=int, note=(str, "none"))
OTHER = version(Money, origin=int, target=int)


def bank(kind: Any, answer: Any) -> type[Actor]:
    """An actor that handles one version, and answers with what it was told."""

    class Bank(Actor):
        def on_start(self) -> None:
            self.told: list[Any] = []

        def transfer(self, message: Any) -> Any:
            self.told.append(message)
            return answer(units=message.target, currency="EUR")

        transfer.__annotations__.update({"message": kind, "return": answer})
        transfer = on(transfer)

    return Bank


class Relay(Actor):
    """Passes on what it does not know."""

    to: Ref[Opaque]

    @on
    async def any(self, message: Opaque) -> Opaque:
        return await self.ask(self.to, message)


def world(kind: Any, answer: Any, *, relayed: bool = False) -> tuple[Virtual, Any, Any]:
    """A virtual world with a bank in a process of its own, behind a relay in another one or not."""
    virtual = Virtual()
    back, front = virtual.add("back"), virtual.add("front")
    back.life.add("bank", bank(kind, answer))
    if relayed:
        virtual.add("between").life.add("relay", Relay, {}, {"to": "bank"})
    virtual.start()
    virtual.run()
    return virtual, back, virtual.outside(front.process)


@pytest.mark.parametrize("relayed", [False, True])
@pytest.mark.parametrize(
    ("sent", "kind", "answer", "told"),
    [
        (OLD(source=1, target=2), NEW, Coins, NEW(target=2, source=1, note="none")),
        (NEW(source=1, target=2, note="rent"), OLD, Money, OLD(source=1, target=2)),
    ],
)
def test_fields_are_found_by_their_names_in_messages_and_answers(
    sent: Any, kind: Any, answer: Any, told: Any, relayed: bool
) -> None:
    virtual, back, outside = world(kind, answer, relayed=relayed)
    to = outside.to("relay" if relayed else "bank")

    values = [virtual.result(outside.ask(to, sent)) for _ in range(3)]

    assert back.cells["bank"].actor.told == [told] * 3
    assert values == [type(sent).answer(units=2, currency="EUR")] * 3


@pytest.mark.parametrize("kinds_max", [0, 100])
@pytest.mark.parametrize("is_published", [False, True])
def test_many_that_are_told_in_one_go_are_mapped_too(is_published: bool, monkeypatch, kinds_max: int) -> None:
    monkeypatch.setattr("zactor.kernel.versions.KINDS_MAX", kinds_max)
    virtual, back, outside = world(NEW, Coins)
    to, cause = outside.to("bank"), Mail(None, 1, 0, 1, 0, None)  # with one ref and one root, they share a letter
    front = virtual.processes["front"].kernel
    publisher = front.life.add("publisher", Anything).cell
    back.subscribing.subscribe(back.cells["bank"], "publisher", (Interest(),))
    virtual.start()
    virtual.run()
    way = (publisher.actor.publish, publisher.actor.news) if is_published else (outside.tell, to)
    for number in range(100):
        front.run_for(cause, *way, OLD(source=number, target=-number))
    virtual.run()

    assert [(each.source, each.target) for each in back.cells["bank"].actor.told] == [(n, -n) for n in range(100)]


def test_a_field_that_may_have_another_name_is_refused_with_both_sides_and_the_mend() -> None:
    virtual, back, outside = world(OTHER, Money)

    with pytest.raises(Unhandled) as caught:
        virtual.result(outside.ask(outside.to("bank"), OLD(source=1, target=2)))

    assert "Transfer(source, target) was sent, but the receiver's class is Transfer(origin, target)" in str(
        caught.value
    )
    assert 'origin = field(was="source")' in str(caught.value)
    assert back.dead == {"undecodable": 1}


def test_a_field_that_says_its_former_name_gets_its_value() -> None:
    renamed = version(Money, origin=(int, field(was="source")), target=int)
    virtual, back, outside = world(renamed, Money)

    virtual.result(outside.ask(outside.to("bank"), OLD(source=1, target=2)))

    assert back.cells["bank"].actor.told == [renamed(origin=1, target=2)]


def test_bulk_finds_its_field() -> None:
    old, new = version(Money, head=Bulk, target=int, body=Bulk), version(Money, body=Bulk, head=Bulk, target=int)
    virtual, back, outside = world(new, Money)

    virtual.result(outside.ask(outside.to("bank"), old(head=b"head", body=b"body", target=1)))

    assert back.cells["bank"].actor.told == [new(head=b"head", body=b"body", target=1)]


def test_fields_are_told_once_in_a_session_and_again_in_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    virtual, back, outside = world(NEW, Coins)
    learned: list[str] = []
    learn = PeerLink.learn

    def noted(link: PeerLink, kind: str, text: bytes) -> None:
        learned.append(kind.partition("#")[0])
        learn(link, kind, text)

    monkeypatch.setattr(PeerLink, "learn", noted)
    for session in (1, 2):
        for _ in range(3):
            virtual.result(outside.ask(outside.to("bank"), OLD(source=1, target=2)))
        assert learned == ["bank.Transfer", "$reply"] * session
        back.peers.lose(back.peers.links["front"], "the cable broke")
        virtual.run()


# --- whatever is restarted
VALUES = {"source": 1, "target": 2, "cents": 3, "amount": 3, "note": 4}
"""The value of each field, beside the number of its message: so each value tells its field."""


def drawn(chance: random.Random, *, is_renamed: bool, answer: Any = Money) -> Any:
    """A version of the message: fields in any order, one that may be gone, and one that may have another name."""
    paid: Any = ("amount", (int, field(was="cents"))) if is_renamed else ("cents", int)
    fields = [("source", int), ("target", int), paid]
    if chance.random() < 0.5:
        fields.append(("note", (int, 0)))
    chance.shuffle(fields)
    return version(answer, **dict(fields))


def written(kind: Any, number: int) -> Any:
    """A message of that version."""
    return kind(**{name: 10 * number + VALUES[name] for name in kind.__struct_fields__})


def is_read_right(message: Any) -> bool:
    """Whether each field holds its own value, or its default."""
    number = message.source // 10
    values = {name: getattr(message, name) for name in message.__struct_fields__}
    return all(value == 10 * number + VALUES[name] or (name, value) == ("note", 0) for name, value in values.items())


@pytest.mark.extra
@pytest.mark.parametrize("seed", [0])
def test_no_field_is_misread_whatever_is_restarted(seed: int) -> None:
    for each in range(25 * seed, 25 * seed + 25):
        chance = random.Random(each)
        virtual = Virtual()
        front: Any = virtual.add("front")
        back: Any = virtual.add("back")
        sent, taken, answered = drawn(chance, is_renamed=False), drawn(chance, is_renamed=False), 0
        back.life.add("bank", bank(taken, Money))
        virtual.start()
        virtual.run()
        outside, told = virtual.outside("front"), []
        for number in range(1, 40):
            if chance.random() < 0.2:  # the sender's source is changed
                sent = drawn(chance, is_renamed=number > 10)
            if chance.random() < 0.1:  # the receiver is restarted with another source
                told += back.cells["bank"].actor.told
                virtual.kill("back")
                taken = drawn(chance, is_renamed=number > 10)
                back = virtual.restart("back")
                back.life.add("bank", bank(taken, Money))
                virtual.start()
                virtual.run()
            wait: Any = outside.ask(outside.to("bank"), written(sent, number))
            for _ in range(chance.randrange(4)):
                outside.say("bank", written(sent, number))
            virtual.run(seconds=0.01)
            answered += wait.error is None
        told += back.cells["bank"].actor.told
        assert front.dead.total() + back.dead.total() == 0
        assert answered == 39
        assert told
        assert all(map(is_read_right, told))


@pytest.mark.parametrize(("kind", "layout"), [(NEW, None), (NEW, layout_of(NEW)), (OLD, layout_of(OLD))])
def test_an_undecoded_message_is_read_by_its_layout_or_else_by_position(kind: Any, layout: Any) -> None:
    message = Opaque(name=NEW.wire, body=msgspec.Raw(encode(kind(source=1, target=2))), layout=layout)

    assert read_body(NEW, message) == NEW(source=1, target=2)
