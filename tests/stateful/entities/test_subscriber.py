"""Each published message for an actor with copies is handled once or is counted, whatever happens to the copies."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from zactor import Actor, Message, Table, Topic, on
from zactor.message import encode
from zactor.stateful.entities import remembered, subscriber
from zactor.stateful.entities.messages import OfferedMessage, OfferPublished
from zactor.stateful.entities.runtime import runtime_in
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

NAMES = ["ledger/0", "ledger/1", "ledger/2"]


class Reading(Message[None]):
    number: int


class Alarm(Message[None]):
    number: int


class Measure(Message[None]):
    first: int
    count: int


class GetNumbers(Message[list[int]]):
    pass


class Meter(Actor):
    readings: Topic[Reading | Alarm]

    @on
    def measure(self, message: Measure) -> None:
        for number in range(message.first, message.first + message.count):
            self.publish(self.readings, Reading(number=number) if number % 5 else Alarm(number=number))


class Ledger(Actor, durable=True):
    numbers: Table[int, int]

    @on
    def reading(self, message: Reading) -> None:
        self.numbers[len(self.numbers)] = message.number

    @on
    def alarm(self, message: Alarm) -> None:
        self.numbers[len(self.numbers)] = message.number

    @on
    def get_numbers(self, message: GetNumbers) -> list[int]:
        return [self.numbers[index] for index in range(len(self.numbers))]


class Plant:
    """A meter, and a ledger with copies that has handled ten of its messages."""

    def __init__(self, stage: Simulated, copies: int = 3) -> None:
        self.stage = stage
        self.published = 0
        stage.add("ledger", Ledger, copies=copies)
        stage.add("meter", Meter)
        stage.subscribe("ledger", "meter")
        stage.ask("ledger", GetNumbers())
        self.publish(10)
        stage.run(1)

    def publish(self, count: int) -> None:
        self.stage.ask("meter", Measure(first=self.published, count=count))
        self.published += count
        self.stage.run(0.05)

    def stop(self, *names: str) -> None:
        """Stop nodes in order, and then end their processes."""
        kernels = {name: self.stage.kernel(name) for name in names}
        for name, kernel in kernels.items():
            kernel.stopping.stop_node(name, "stopped by a command")
        self.stage.until(lambda: not any(kernel.stopping.stops for kernel in kernels.values()), 3)
        for name, kernel in kernels.items():
            kernel.ledger.flush()
            self.stage.launcher.stop(name)
        self.stage.run(1.5)

    def start(self, *names: str) -> None:
        for name in names:
            self.stage.start(name)
        self.stage.run(5)

    def leave_only(self, survivor: str) -> list[str]:
        others = [name for name in NAMES if name != survivor]
        self.stop(*others)
        self.stage.run(1.5)  # a leader steps down
        return others

    def hold_at_most(self, count: int) -> None:
        for name in NAMES:
            self.stage.kernel(name).cells[name].capacity = count
            self.stage.kernel(name).cells[name].limit = 0

    def handled(self) -> list[int]:
        return self.stage.ask("ledger", GetNumbers(), 20)

    def lost(self) -> dict[str, int]:
        found: Counter[str] = Counter()
        for each in (*self.stage.logged("dead_letter"), *self.stage.logged("dead_letters")):
            if each["sender"] == "meter" and each["reason"] != "peer lost":
                found[each["reason"]] += each.get("more", 1)
        return dict(found)

    def bound(self, name: str) -> int:
        return self.stage.kernel(name).held.at_most


@pytest.fixture
def plant() -> Iterator[Plant]:
    with Simulated(1) as stage:
        yield Plant(stage)


@pytest.mark.parametrize("survivor", NAMES)
def test_the_last_copy_counts_what_it_remembers_at_an_orderly_stop(plant: Plant, survivor: str) -> None:
    plant.leave_only(survivor)
    plant.publish(100)

    plant.stop(survivor)

    assert plant.lost() == {"stopped": 100}
    plant.start(*NAMES)
    assert plant.handled() == list(range(10))


@pytest.mark.parametrize("runs", [4096, 3])
def test_messages_beyond_the_memory_are_counted_at_a_stop(plant: Plant, runs: int, monkeypatch) -> None:
    monkeypatch.setattr(remembered, "FORGOTTEN_MAX", runs)
    plant.hold_at_most(20)
    plant.leave_only("ledger/2")
    for _ in range(5):
        plant.publish(10)

    plant.stop("ledger/2")

    assert plant.lost() == {"full": 30, "stopped": 20}


def test_a_new_leader_alone_counts_the_messages_that_all_copies_have_forgotten(plant: Plant) -> None:
    plant.hold_at_most(10)
    plant.stage.pause(plant.stage.leader("ledger"), for_s=60)
    for _ in range(3):
        plant.publish(10)
    plant.stage.run(5)

    assert (plant.lost(), plant.handled()) == ({"full": 20}, [*range(10), *range(30, 40)])


def test_of_a_minority_only_the_copy_that_stops_last_counts() -> None:
    with Simulated(1) as stage:
        plant = Plant(stage, copies=5)
        plant.stop(*NAMES)
        plant.publish(30)

        plant.stop("ledger/3")
        assert plant.lost() == {}

        plant.stop("ledger/4")
        assert plant.lost() == {"stopped": 30}


def test_a_rolling_restart_and_a_stop_of_all_lose_nothing(plant: Plant) -> None:
    for name in NAMES:
        plant.publish(10)
        plant.stop(name)
        plant.publish(10)
        plant.start(name)
    plant.publish(10)
    plant.stop(*NAMES)
    plant.start(*NAMES)

    assert (plant.lost(), plant.handled()) == ({}, list(range(80)))


def test_the_bound_for_a_kill_has_the_remembered_messages_until_they_are_committed(plant: Plant) -> None:
    others = plant.leave_only("ledger/1")
    plant.stage.kernel("ledger/1").hooks.can_be_killed = True

    plant.publish(100)
    assert plant.bound("ledger/1") >= 100
    plant.stage.run(3)
    assert plant.bound("ledger/1") == 100

    plant.start(*others)
    plant.stage.run(3)
    assert (plant.bound("ledger/1"), len(plant.handled())) == (0, 110)


@pytest.mark.parametrize("survivor", NAMES)
@pytest.mark.parametrize("newer", [0, 7])
def test_a_silent_copy_hands_over_what_it_has(plant: Plant, survivor: str, newer: int) -> None:
    others = plant.leave_only(survivor)
    plant.publish(30)
    plant.stage.pause(survivor, for_s=7)
    plant.start(*others)
    plant.publish(newer)
    plant.stage.run(6)
    plant.publish(1)

    assert plant.handled() == [*range(10), *range(40, 40 + newer), *range(10, 40), 40 + newer]
    assert (plant.lost(), len(plant.stage.logged("published_late"))) == ({}, min(newer, 1))


def test_a_silent_copy_hands_over_after_a_restart_of_the_publisher_and_counts_what_it_forgot(plant: Plant) -> None:
    plant.hold_at_most(20)
    others = plant.leave_only("ledger/2")
    for _ in range(3):
        plant.publish(10)
    plant.stage.pause("ledger/2", for_s=8)
    plant.stage.kill("meter")
    plant.start(*others)
    plant.publish(1)
    plant.stage.run(8)

    assert (plant.lost(), plant.handled()) == ({"full": 11}, [*range(10), 40, *range(21, 40)])


def test_a_restart_within_the_process_keeps_the_remembered_messages(plant: Plant) -> None:
    others = plant.leave_only("ledger/0")
    plant.publish(5)
    kernel = plant.stage.kernel("ledger/0")
    before = runtime_in(kernel.cells["ledger/0"])

    kernel.life._suspend(kernel.cells["ledger/0"], ValueError("a bug"), 0)
    plant.start(*others)

    assert runtime_in(kernel.cells["ledger/0"]) is not before
    assert plant.handled() == list(range(15))


@pytest.mark.extra
@pytest.mark.parametrize("seed", range(1, 3))
def test_under_stops_and_pauses_no_message_is_handled_twice_or_vanishes(seed: int) -> None:
    dice = random.Random(seed)
    with Simulated(seed) as stage:
        plant = Plant(stage)
        down: set[str] = set()
        for _ in range(12):
            name = dice.choice(NAMES)
            if name in down:
                down.remove(name)
                stage.start(name)
                stage.run(1.5)
            elif len(down) < 2 and dice.random() < 0.6:
                down.add(name)
                plant.stop(name)
            else:
                stage.pause(name, for_s=2.5)
                plant.publish(3)
                stage.run(dice.choice([2.6, 3.5]))
            plant.publish(3)
        plant.start(*down)
        handled = plant.handled()

        assert len(handled) == len(set(handled))
        assert len(handled) + sum(plant.lost().values()) >= plant.published


def test_a_leader_takes_each_offered_message_once_and_none_behind_one_that_it_cannot_read(virtual, monkeypatch) -> None:
    virtual.allow_failures("ValidationError", "ledger")
    virtual.add("ledger", Ledger, copies=1)
    virtual.ask("ledger", GetNumbers())
    first, second, third = (
        OfferedMessage("meter", each, 0, each, each, each - 1, Reading.wire, encode(Reading(number=each)))
        for each in (1, 2, 3)
    )

    for middle in (replace(second, wire="unknown"), replace(second, body=b"\xc0"), second):
        virtual.ask("ledger/0", OfferPublished(messages=(first, middle, third)))
        assert virtual.ask("ledger", GetNumbers()) == ([1, 2, 3] if middle is second else [1])
    assert [each["publisher"] for each in virtual.logged("published_unreadable")] == ["meter"]
    held = [subscriber._unpacked(virtual._leader("ledger"), each) for each in (first, second, third)]
    for size, count in ((0, 1), (2 * len(first.body), 2)):
        monkeypatch.setattr(subscriber, "OFFER_SIZE", size)
        assert len(subscriber._offer_of(held).messages) == count
    own = virtual._leader("ledger").durable.subscriber
    own._memory.last_gone["meter"] = 2
    own._memory.add(held[2].mail, held[2].handler)
    assert [own.listed({"meter": taken})[-1:] for taken in (2, 3)] == [(("meter", 3),), ()]
    assert [number for number in range(1, 5) if own._lacking([("meter", number)])] == [4]
