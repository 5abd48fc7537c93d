"""A message that may change is copied for each receiver, also while it waits for room in a mailbox."""

from __future__ import annotations

import datetime
from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM
from tests.values.samples import Money, module
from zactor import Actor, Message, Overloaded, on
from zactor.message import detached
from zactor.sim.virtual import Virtual
from zactor.topics import Interest
from zactor.values.wire import codec

if HAS_PLATFORM:
    from tests.stateful.durable.harness import Do, Ground


class Numbers(Message[list[int]]):
    numbers: list[int]


class Keeper(Actor):
    mailbox_size = 2

    def on_start(self) -> None:
        self.seen: list[list[int]] = []

    @on
    async def take(self, message: Numbers) -> list[int]:
        self.seen.append(message.numbers)
        await self.sleep(1)
        return message.numbers


def keeper(process: str) -> tuple[Virtual, Any, Any]:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("keeper", Keeper, {})
    virtual.start()
    return virtual, virtual.outside(process), kernel.cells["keeper"]


@pytest.mark.parametrize("process", ["p", "q"])
def test_a_message_is_what_it_was_when_it_was_sent(process: str) -> None:
    virtual, outside, cell = keeper(process)
    numbers, target = [0], outside.to("keeper")
    for number in range(1, 6):
        numbers[0] = number
        if number < 3:
            outside.tell(target, Numbers(numbers=numbers))
        else:
            outside.send(target, Numbers(numbers=numbers), 60)  # some wait for room
    numbers[0] = 0
    virtual.run(10)

    assert cell.actor.seen == [[1], [2], [3], [4], [5]]


@pytest.mark.parametrize("process", ["p", "q"])
def test_an_ask_to_a_full_mailbox_is_overloaded(process: str) -> None:
    virtual, outside, _ = keeper(process)
    waits = [outside.ask(outside.to("keeper"), Numbers(numbers=[number]), 60) for number in range(3)]

    with pytest.raises(Overloaded, match="the mailbox of keeper holds 2 messages"):
        virtual.result(waits[2])
    assert virtual.result(waits[1]) == [1]


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.platform
def test_each_subscriber_timer_and_told_actor_has_a_copy_of_its_own(process: str) -> None:
    made = module("""
class Items(Message[None]):
    items: list[int]
class Go(Message[None]):
    pass
seen = []
class Taker(Actor):
    @on
    def take(self, message: Items) -> None:
        seen.append(list(message.items))
        message.items.append(9)
class Sender(Taker, durable=True):
    news: Topic[Items]
    @on
    def go(self, message: Go) -> None:
        self.items = [1]
        self.publish(self.news, Items(items=self.items))
        self.after(0.1, Items(items=self.items))
        self.tell(Ref("one"), Items(items=self.items))
        self.items.append(2)
""")
    takers = {"one": made.Taker, "two": made.Taker}
    ground = Ground(**{"p": {"a": made.Sender} | takers} if process == "p" else {"p": {"a": made.Sender}, "q": takers})
    for name in takers:
        ground.cell(name).kernel.life.add_topics(name, {"a": (Interest(),)}, {}, {})
    ground.run(1)
    ground.ask(made.Go())
    ground.run(1)

    assert made.seen == [[1]] * 4


@pytest.mark.platform
def test_a_message_that_cannot_change_is_shared_and_not_prepared() -> None:
    made = module("class Pay(Message[None]):\n    money: Money\n    days: tuple[date, ...]\n    note: str = ''")
    message = made.Pay(money=Money(1), days=(datetime.date(2026, 3, 2),))

    assert detached(message) is message
    assert codec.packed(message, made.Pay) is message
    assert codec.packer(Do) is None
