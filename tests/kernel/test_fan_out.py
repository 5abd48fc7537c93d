"""The cached receivers of a topic follow each change, and a burst is the same as single messages."""

from __future__ import annotations

import random

import pytest

from tests.kernel.test_topics import Emit, Reading, World
from zactor import Actor, Message, Topic, on
from zactor.kernel.delivery.deferring import DeferredWork
from zactor.message import Envelope
from zactor.sim.virtual import Virtual
from zactor.topics import Interest, matches


@pytest.mark.parametrize("fans_max", [2, 100])
def test_each_subscriber_gets_exactly_what_it_wanted_at_the_time(monkeypatch, fans_max: int) -> None:
    monkeypatch.setattr("zactor.kernel.topics.publishing.FANS_MAX", fans_max)
    rng, world = random.Random(fans_max), World()
    for name, process in (("near", "p"), ("far", "q"), ("other", "q")):
        world.add(name, process)
    world.start()
    patterns: dict[str, str] = {}
    expected: dict[str, list[int]] = {name: [] for name in world.homes}

    for step in range(20):
        name = rng.choice(sorted(world.homes))
        if name in patterns and rng.random() < 0.4:
            del patterns[name]
            world.homes[name].subscribing.unsubscribe(world.homes[name].cells[name], "sensor")
        else:
            patterns[name] = rng.choice(["*", "*", "a", "b", "a*"])
        world.subscribe(**{each: patterns[each] for each in patterns if each == name})
        keys = rng.choices(["a", "b", "ab", "a" * 2000], k=4)
        world.emit(1, *keys)

        for each, pattern in patterns.items():
            expected[each] += [4 * step + index for index, key in enumerate(keys) if matches(pattern, key)]
        assert {each: world.heard(each) for each in expected} == expected


@pytest.mark.parametrize("process", ["p", "q"])
def test_a_wider_subscription_brings_only_the_kept_messages_that_are_new_to_it(process: str) -> None:
    world = World(5).add("ear", process).start(ear="a")
    world.emit(1, "a", "b", "b")

    world.subscribe(ear="*")

    assert world.heard("ear") == [0, 1, 2]
    world.kernels["p"].publishing.forget_kept("sensor")
    assert world.add("late", process).start(late="*").heard("late") == []


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize("count", [2, 3, 4])
def test_a_small_mailbox_takes_the_start_of_a_burst_and_its_neighbour_all(process: str, count: int) -> None:
    world = World().add("small", process, 3).add("large", process).start(small="*", large="*")

    world.emit(count)

    assert (world.heard("small"), world.heard("large")) == (list(range(min(count, 3))), list(range(count)))
    assert world.kernels[process].dead.total() == max(0, count - 3)


def test_losses_are_counted_anew_in_each_session() -> None:
    world = World().add("ear", "q", takes_s=1.0).start(ear="*")
    world.emit(4)
    world.kernels["q"].peers.mend("p", "the connection broke")
    world.virtual.run(seconds=1)
    world.outside.say("sensor", Emit(count=5))
    world.virtual.run(seconds=2.6)

    world.virtual.kill("q")
    world.virtual.run(seconds=1)

    assert world.kernels["p"].peers.lost_messages == {"q": 3}


class Row(Message[None]):
    numbers: list[int]


class Writer(Actor):
    left: Topic[Row]
    right: Topic[Row]

    @on
    def emit(self, message: Emit) -> None:
        numbers = [message.count]
        for topic in (self.left, self.right, self.left):
            self.publish(topic, Row(numbers=numbers))
            numbers.append(0)


class Scribbler(Actor):
    def on_start(self) -> None:
        self.rows: list[list[int]] = []
        self.envelopes: list[Envelope] = []

    @on
    def row(self, message: Row, envelope: Envelope) -> None:
        self.rows.append([*message.numbers])
        self.envelopes.append(envelope)
        message.numbers.clear()


def published(process: str, topics: dict[str, str], *, is_late: bool = False) -> tuple[list[int], list[Scribbler]]:
    """Publish for two requests in one turn. Return their ids, and the subscribers of `topics`."""
    virtual = Virtual()
    kernels = {name: virtual.add(name) for name in "pq"}
    kernels["p"].life.add("writer", Writer)
    kernels["p"].life.add_topics("writer", {}, {}, {"left": 9, "right": 9} if is_late else {})
    cells = [kernels[process].life.add(name, Scribbler).cell for name in topics]
    virtual.start()
    outside = virtual.outside("p")
    for step in ("publish", "subscribe") if is_late else ("subscribe", "publish"):
        if step == "publish":
            ids = [outside.ask(outside.to("writer"), Emit(count=count)).id for count in (1, 2)]
        else:
            for name, topic in topics.items():
                kernels[process].life.add_topics(name, {"writer": (Interest(topic),)}, {}, {})
        virtual.run(seconds=1)
    return ids, [cell.actor for cell in cells]


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("process", ["p", "q"])
def test_each_subscriber_has_its_own_copy_of_each_message_with_its_cause(process: str, is_late: bool) -> None:
    ids, subscribers = published(process, {"one": "", "two": ""}, is_late=is_late)

    for each in subscribers:
        assert each.rows == [[1], [1, 0], [1, 0, 0], [2], [2, 0], [2, 0, 0]]
        assert [envelope.cause for envelope in each.envelopes] == [ids[0]] * 3 + [ids[1]] * 3
        assert len({envelope.id for envelope in each.envelopes}) == 6


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("process", ["p", "q"])
def test_two_topics_of_one_class_have_their_own_subscribers(process: str, is_late: bool) -> None:
    _, (left, right) = published(process, {"one": "left", "two": "right"}, is_late=is_late)

    assert (left.rows, right.rows) == ([[1], [1, 0, 0], [2], [2, 0, 0]], [[1, 0], [2, 0]])


@pytest.mark.parametrize(("process", "at_once", "in_the_end"), [("p", 0, 3), ("another", 4, 4)])
def test_published_messages_are_deferred_with_their_process_and_fill_its_mailbox(process, at_once, in_the_end) -> None:
    world = World().add("ear", "q", 3).start(ear="*")
    cell = world.kernels["q"].cells["ear"]
    cell.deferred = DeferredWork(cell.kernel, cell)
    cell.deferred.defer(process, None)
    for _ in range(2):
        world.emit(2)
    assert len(world.heard("ear")) == at_once

    cell.deferred.resume(process)
    world.virtual.run(seconds=1)

    assert world.heard("ear") == list(range(in_the_end))


@pytest.mark.invariants_of("Publishing", "_PublisherState", "Subscribing")
@pytest.mark.parametrize("process", ["p", "q"])
def test_a_published_message_does_not_overtake_a_sender_that_waits(process: str) -> None:
    world = World().add("ear", process, 4, takes_s=1.0).start(ear="*")
    sender = world.virtual.outside(process)
    for number in range(10, 15):
        sender.send(sender.to("ear"), Reading(key="a", number=number), 9)

    world.emit(1)

    assert (world.heard("ear"), world.kernels[process].dead) == (list(range(10, 15)), {"full": 1})
