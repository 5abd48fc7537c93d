"""After each pass, the log has an upper bound of the messages that a kill of the process would lose."""

from __future__ import annotations

import random
from typing import Any

import pytest

from zactor import Actor, Message, Ref, on
from zactor.sim.virtual import Virtual


class Job(Message[None]):
    seconds: float = 30


class Beat(Message[None], repeated=True):
    pass


class Loop(Message[None]):
    pass


class Printer(Actor):
    def on_start(self) -> None:
        self.done = 0

    @on
    async def job(self, message: Job) -> None:
        await self.sleep(message.seconds)
        self.done += 1


class Interleaved(Printer):
    @on(interleave=True)
    async def job(self, message: Job) -> None:
        await self.sleep(message.seconds)
        self.done += 1


class Pooled(Printer):
    @on(concurrency=3)
    async def job(self, message: Job) -> None:
        await self.sleep(message.seconds)
        self.done += 1


class Batched(Printer):
    @on(batch=16)
    async def job(self, messages: list[Job]) -> None:  # type: ignore[override]
        await self.sleep(messages[0].seconds)
        self.done += len(messages)


class Peer(Printer):
    def on_start(self) -> None:
        self.tell(self.ref, Loop())

    @on
    async def loop(self, message: Loop) -> None:
        await self.sleep(300)

    @on
    def beat(self, message: Beat) -> None:
        pass


class Family(Actor):
    @on
    def job(self, message: Job) -> None:
        for _ in range(1000):
            child: Ref[Job] = self.spawn(Printer)
            self.tell(child, message)


class Office:
    """A process with one actor, and a sender in another process."""

    def __init__(self, kind: type[Actor]) -> None:
        self.virtual = Virtual(1)
        self.virtual.add("desk")
        self.kernel = self.virtual.add("printer")
        self.kernel.life.add("printer", kind)
        self.kernel.hooks.can_be_killed = True
        self.virtual.start()
        self.virtual.run(seconds=0.01)
        self._outside = self.virtual.outside("desk")

    def tell(self, message: Message[Any], count: int = 1) -> None:
        for _ in range(count):
            self._outside.say("printer", message)
        self.virtual.run(seconds=0.1)

    def rest(self) -> None:
        self.virtual.run(seconds=2.1)

    def bounds(self) -> list[int]:
        return [fields["at_most"] for _, _, event, fields in self.virtual.logs if event == "messages_held"]


KINDS = [Printer, Interleaved, Pooled, Batched]


@pytest.mark.parametrize("kind", KINDS)
def test_at_rest_the_bound_is_exact(kind: type[Actor]) -> None:
    office = Office(kind)

    office.tell(Job(), 20)
    assert office.bounds()[-1] >= 20
    office.rest()
    assert office.bounds()[-1] == 20

    office.virtual.run(seconds=610)
    office.rest()
    assert office.bounds()[-1] == 0


@pytest.mark.parametrize("kind", KINDS)
def test_the_bound_is_never_too_low(kind: type[Actor]) -> None:
    office, rng, told = Office(kind), random.Random(1), 0

    for _ in range(150):
        count = rng.choice([0, 0, 0, 1, 1, 5, 40])
        office.tell(Job(seconds=rng.choice([0.001, 0.02, 0.4])), count)
        told += count
        if rng.random() < 0.1:
            office.rest()

        actor: Any = office.kernel.cells["printer"].actor
        assert (office.bounds() or [0])[-1] >= told - actor.done


def test_a_steady_trickle_costs_one_line() -> None:
    office = Office(Printer)

    for _ in range(20):
        office.tell(Job(seconds=0.01))
        office.virtual.run(seconds=0.5)

    assert office.bounds() == [8]


def test_repeated_messages_and_an_actors_own_loop_are_no_losses() -> None:
    office = Office(Peer)

    office.tell(Beat(), 200)
    assert office.bounds() == []

    office.tell(Job())
    office.rest()
    assert office.bounds()[-1] == 1


def test_the_messages_of_many_children_are_within_the_bound() -> None:
    office = Office(Family)

    office.tell(Job())
    assert office.bounds()[0] >= 1000

    office.rest()
    assert office.bounds()[-1] == 1000


@pytest.mark.parametrize("order", [(Beat, Job, Beat), (Job, Beat, Beat), (Beat, Beat, Job)])
def test_a_loss_among_repeated_messages_raises_the_bound_at_once(order: tuple[type[Message[None]], ...]) -> None:
    office = Office(Peer)
    office.tell(Beat(), 3)

    for kind in order:
        office.kernel.tell(office.kernel.cells["printer"], office.kernel.ref("printer"), kind())
    office.tell(Beat(), 0)

    assert office.bounds()[-1] >= 1


def test_the_bound_comes_back_after_it_was_zero() -> None:
    office = Office(Printer)
    for _ in range(2):
        office.tell(Job(seconds=3), 2)
        office.rest()
        assert office.bounds()[-1] == 2

        office.virtual.run(seconds=7)
        assert office.bounds()[-1] == 0


def test_the_bound_rises_only_when_it_is_exceeded_and_falls_only_when_it_is_far_too_high() -> None:
    office = Office(Printer)
    held, cell = office.kernel.held, office.kernel.cells["printer"]

    for change in (3, 5, 12, -9, 0, -1):
        held.remember(cell, change)
        held.look()
        held.settle()
    held.remember(cell, 11)
    held.settle()
    held.remember(cell, 1)
    office.kernel.ledger.close()

    assert office.bounds() == [8, 40, 20, 42, 22]
