"""A durable subscriber takes a kept message once, and misses none that is new to it."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.stateful.durable.harness import Ground
from tests.stateful.durable.shapes import JOURNAL, WITHOUT_KEYS, only_in
from zactor import Actor, Message, Ref, Topic, on
from zactor.debug.replays.replay import Replay
from zactor.kernel.cell import Published
from zactor.message import INCARNATION_BITS, SEQUENCE_BITS
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.published import Mark, Publications, is_of_later_life
from zactor.topics import Interest


class Reading(Message[None]):
    key: str


class Seen(Message[str]):
    pass


class Sensor(Actor):
    readings: Topic[Reading]

    @on
    def reading(self, message: Reading) -> None:
        self.publish(self.readings, message)


class Display(Actor, durable=True):
    seen: str = ""

    @on
    def reading(self, message: Reading) -> None:
        self.log.info("taken", key=message.key)
        if message.key != "idle":
            self.seen += message.key

    @on
    def show(self, message: Seen) -> str:
        return self.seen


class Plant(Ground):
    pattern = "*"
    recording: Any = None

    def _fill(self, kernel: Any) -> None:
        super()._fill(kernel)
        if "sensor" in kernel.cells:
            kernel.life.add_topics("sensor", {}, {}, {"readings": 100})
        for display in sorted(kernel.cells.keys() & self.shape.instances("display")):
            kernel.life.add_topics(display, {"sensor": (Interest("", self.pattern),)}, {}, {})
            self.recorder = self.recording and Recorder(kernel, Mapped(self.recording, 0))

    def publish(self, *keys: str) -> None:
        self.run(0.1)
        for key in keys:
            self.ask(Reading(key=key), "sensor")
        self.run(0.1)

    def taken(self) -> list[str]:
        self.run(0.1)
        return [fields["key"] for fields in self.logged("taken")]


def plant() -> Plant:
    return Plant(p={"display": Display}, q={"sensor": Sensor})


@only_in(*WITHOUT_KEYS)  # a keyed node cannot subscribe
def test_kept_messages_come_once_also_if_they_change_nothing_and_the_start_replays(tmp_path, shape):
    ground = plant()
    ground.publish("a", "b", "idle")
    ground.restart()
    ground.kill("p")
    ground.publish("c")

    ground.recording = tmp_path / "p.rec" if shape == JOURNAL else None  # `tests/debug` replays one with copies
    ground.restart()

    assert (ground.taken(), ground.ask(Seen(), "display")) == (["a", "b", "idle", "c"], "abc")
    if ground.recording:
        ground.recorder.close()
        assert Replay(read(ground.recording), "display").run().difference is None


@pytest.mark.parametrize("is_same_process", [False, True])
@only_in(*WITHOUT_KEYS)
def test_a_publisher_that_begins_anew_is_heard(is_same_process, shape):
    ground = plant()
    ground.publish("a", "b")
    ground.restart()

    if is_same_process:  # as in the next run: its ids begin again
        ground.virtual.processes["q"].kernel.sequence -= 2
        ground.virtual.processes["q"].kernel.unsent -= 2  # so that its books still balance
    else:
        ground.restart("q")
    ground.publish("a", "c")

    assert ground.taken() == ["a", "b", "a", "c"]


@only_in(*WITHOUT_KEYS)
def test_wider_patterns_bring_the_kept_messages_of_their_new_keys(shape, monkeypatch):
    monkeypatch.setattr(Plant, "pattern", "b")
    ground = plant()
    ground.publish("a", "b", "c")

    ground.pattern = "*"
    for _ in range(2):
        ground.restart()

    assert ground.taken() == ["b", "a", "c"]


def test_a_subscriber_beside_its_publisher_is_started_again():
    ground = Plant(p={"display": Display, "sensor": Sensor})
    ground.publish("a")
    kernel = ground.virtual.processes["p"].kernel
    kernel.stopping.stop_node("display", "stopped")
    ground.publish("b")

    kernel.life.add("display", Display)
    kernel.life.add_topics("display", {"sensor": (Interest(),)}, {}, {})
    kernel.life.start()
    kernel.cells["sensor"].actor.tell(Ref("display"), Reading(key="told"))

    assert ground.taken() == ["a", "b", "told"]


@pytest.mark.parametrize(
    ("marked", "process", "incarnation", "hlc", "is_later"),
    [
        (5, 1, 6, 0, True),  # the clock was set back
        (5, 1, 4, 99, False),
        ((1 << INCARNATION_BITS) - 1, 1, 0, 0, True),
        (0, 1, (1 << INCARNATION_BITS) - 1, 99, False),
        (0, 1, (1 << INCARNATION_BITS - 1) - 1, 0, True),
        (0, 1, 1 << INCARNATION_BITS - 1, 99, False),
        (5, 0, 4, 51, True),
        (5, 2, 6, 50, False),
    ],
)
def test_incarnations_order_the_lives_of_one_process_and_stamps_the_others(marked, process, incarnation, hlc, is_later):
    def id_of(process: int, incarnation: int) -> int:
        return ((process << INCARNATION_BITS | incarnation) << SEQUENCE_BITS) + 7

    assert is_of_later_life(id_of(process, incarnation), hlc, Mark("", (), id_of(1, marked), 50)) == is_later


def test_a_mark_covers_only_its_class_in_one_life_of_the_publisher_and_one_run_of_the_topology():
    entries = Entries({})
    marks = Publications(plant().cell("display"), entries)
    taken = Published(Reading(key="a"), 2 << SEQUENCE_BITS, 0, 0, 50, "sensor")
    marks.take(taken)
    others = [replace(taken, message=Seen()), replace(taken, id=1), replace(taken, id=taken.id + 1)]
    assert [marks.was_taken(each) for each in (taken, *others)] == [True, False, False, False]
    entries.put("psensor", ("an earlier run", entries.values["psensor"][1]))
    assert (marks.is_new(taken), marks.last_taken()) == (True, {})
