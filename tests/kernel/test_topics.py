"""Publish and subscribe: who gets what, what it costs the publisher, and that every loss is counted and named."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced, assert_balanced
from tests.kernel.raw import RawClient
from zactor import Actor, ActorFailed, Bulk, Message, Ref, Topic, UserError, on
from zactor.actor import describe
from zactor.debug.replays.replay import Replay
from zactor.deploys.rollout.changes import differences
from zactor.kernel.connections.rights import Rights
from zactor.kernel.scheduler import Kernel
from zactor.kernel.topics import publishing
from zactor.message import CLIENT_NUMBER, first_id
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.testing import Simulated, Stage
from zactor.topics import KEPT_BYTES, KEPT_MAX, Interest, Keep, RetainedMessages
from zactor.topology import graph
from zactor.topology.model import Topology
from zactor.topology.read import read
from zactor.values.wire.codec import encoded

pytestmark = pytest.mark.costly

ALL = (Interest(),)


class Reading(Message[None]):
    key: str
    number: int


class Picture(Message[None]):
    content: Bulk


class Emit(Message[None]):
    count: int = 1
    keys: tuple[Any, ...] = ("a",)
    then_tell: str = ""


class Sensor(Actor):
    readings: Topic[Reading]
    pictures: Topic[Picture]
    _number = 0

    @on
    def emit(self, message: Emit) -> None:
        for key in message.keys * message.count:
            self.publish(self.readings, Reading(key=key, number=self._number))
            self._number += 1
        if message.then_tell:
            self.tell(Ref[Reading](message.then_tell), Reading(key="told", number=-1))

    @on
    def picture(self, message: Picture) -> None:
        self.publish(self.pictures, message if message.content else Picture(content=bytes((1 << 30) + 1)))


class Ear(Actor):
    takes_s: float = 0.0

    def on_start(self) -> None:
        self.heard: list[int] = []

    @on
    async def reading(self, message: Reading) -> None:
        if self.takes_s:
            await self.sleep(self.takes_s)
        self.heard.append(message.number)
        self.log.info(f"heard_{message.number}")  # a replay compares the names of events
        self.log.info("heard", number=message.number)


class World:
    """A sensor in process `p`, and ears there or in `q`. Both processes are recorded."""

    def __init__(self, keep: Keep | None = None) -> None:
        self.virtual = Virtual()
        self.kernels = {name: self.virtual.add(name) for name in "pq"}
        self.tapes = {name: MemoryRecording() for name in "pq"}
        for name, kernel in self.kernels.items():
            Recorder(kernel, self.tapes[name])
        self.kernels["p"].life.add("sensor", Sensor)
        self.kernels["p"].life.add_topics("sensor", {}, {}, {} if keep is None else {"readings": keep})
        self.homes: dict[str, Kernel] = {}

    def add(self, name: str, process: str, mailbox: int | None = None, **given: Any) -> World:
        self.homes[name] = self.kernels[process]
        self.homes[name].life.add(name, Ear, given, mailbox_size=mailbox)
        return self

    def start(self, **patterns: str) -> World:
        self.virtual.start()
        self.outside = self.virtual.outside("p")
        return self.subscribe(**patterns)

    def subscribe(self, **patterns: str) -> World:
        for name, key in patterns.items():
            self.homes[name].life.add_topics(name, {"sensor": (Interest("readings", key),)}, {}, {})
        self.virtual.run(seconds=1)
        return self

    def emit(self, count: int, *keys: str) -> None:
        self.virtual.result(self.outside.ask(self.outside.to("sensor"), Emit(count=count, keys=keys or ("a",))))
        self.virtual.run(seconds=10)
        assert_all_balanced(self.virtual)

    def heard(self, name: str) -> list[int]:
        actor = self.homes[name].cells[name].actor
        assert isinstance(actor, Ear)
        return actor.heard


def named(events: list[dict[str, Any]]) -> Counter[tuple[str, str, str, str]]:
    sums: Counter[tuple[str, str, str, str]] = Counter()
    for each in events:
        sums[each["reason"], each["message"], each["sender"], each["target"]] += each["more"]
    return sums


def test_a_message_is_encoded_once_and_leaves_once_for_a_process(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World().add("near", "p").add("a", "q").add("b", "q").start(near="*", a="*", b="*")
    bodies: list[bytes] = []

    def counted(value: Any) -> bytes:
        bodies.append(encoded(value))
        return bodies[-1]

    monkeypatch.setattr(publishing, "encoded", counted)
    world.emit(500)

    assert [world.heard(name) for name in ("near", "a", "b")] == [list(range(500))] * 3
    assert len(bodies) == world.kernels["p"].shipped == 500


def test_more_subscribers_than_one_letter_can_name_all_get_it() -> None:
    world, names = World(), [f"subscriber-{index}" for index in range(50)]
    for name in names:
        world.add(name, "q")

    world.start(**dict.fromkeys(names, "*")).emit(100)

    assert [world.heard(name) for name in names] == [list(range(100))] * 50


def test_keys_are_filtered_before_they_leave() -> None:
    world = World().add("rooms", "q").add("hall", "q").start(rooms="room.*", hall="room.hall")

    world.emit(2, "room.hall", "garden", "room.bath")

    assert (world.heard("rooms"), world.heard("hall")) == ([0, 2, 3, 5], [0, 3])
    assert world.kernels["p"].shipped == 4


@pytest.mark.parametrize("process", "pq")
def test_a_slow_subscriber_loses_messages_by_name_and_all_replay(process: str) -> None:
    world = World().add("slow", process, 10, takes_s=0.1).add("quick", process).start(slow="*", quick="*")

    world.emit(300)
    world.emit(300)

    assert world.heard("quick") == list(range(600))
    assert world.heard("slow")[:10] == list(range(10))
    losses = named([entry[3] for entry in world.virtual.logs if entry[2] == "dead_letters"])
    assert losses == {("full", "Reading", "sensor", "slow"): 600 - len(world.heard("slow"))}
    for name, home, least in (("sensor", "p", 600), ("slow", process, 40), ("quick", process, 1200)):
        outcome = Replay(world.tapes[home].read(), name).run()
        assert outcome.difference is None
        assert outcome.outputs >= least


def test_a_message_that_cannot_be_decoded_does_not_affect_the_others() -> None:
    world = World().add("a", "q").add("b", "q").start(a="*", b="*")
    keys: Any = ("x", 5, "y")

    world.emit(1, *keys)

    assert (world.heard("a"), world.heard("b"), world.kernels["q"].dead) == ([0, 2], [0, 2], {"undecodable": 2})


def test_a_replay_finds_a_publisher_that_has_changed() -> None:
    class Changed(Sensor):
        _number = 7

    world = World().add("ear", "q").start(ear="*")
    world.emit(1)

    difference = Replay(world.tapes["p"].read(), "sensor", Changed).run().difference

    assert difference is not None
    assert "number=7" in difference.replayed


@pytest.mark.parametrize("process", "pq")
@pytest.mark.parametrize(("keep", "kept"), [(None, []), (2, [5]), (4, [2, 3, 5]), ("each key", [3, 5])])
def test_a_late_subscriber_first_gets_what_is_kept(process: str, keep: Keep | None, kept: list[int]) -> None:
    world = World(keep).add("late", process).start()
    world.emit(2, "room.a", "garden", "room.b")

    world.subscribe(late="room.*").emit(1, "room.c")

    assert world.heard("late") == [*kept, 6]
    assert Replay(world.tapes["p"].read(), "sensor").run().difference is None


@pytest.mark.parametrize(("before", "after", "kept"), [(1, 3, [2, 3, 4]), (4, 1, [4])])
def test_a_changed_keep_counts_from_the_restart_of_the_publisher(before: int, after: int, kept: list[int]) -> None:
    world = World(before).add("late", "q").start()
    world.emit(1, "room.a")

    world.kernels["p"].life.add_topics("sensor", {}, {}, {"readings": after})
    world.emit(4, "room.a")

    assert world.subscribe(late="room.*").heard("late") == kept


def test_what_is_kept_has_limits() -> None:
    kept: RetainedMessages[int] = RetainedMessages("each key")
    for number in range(KEPT_MAX + 5):
        kept.add(str(number), number, 1)
    assert list(kept) == list(range(5, KEPT_MAX + 5))
    kept.add("large", -1, KEPT_BYTES + 1)
    assert list(kept) == [-1]


@pytest.mark.parametrize("process", "pq")
def test_a_subscriber_that_has_stopped_is_sent_nothing(process: str) -> None:
    world = World().add("ear", process).start(ear="*")
    world.homes["ear"].life.stop("ear")
    world.virtual.run(seconds=1)

    world.emit(5)

    assert (world.kernels["p"].shipped, world.kernels["p"].dead) == (0, {})


def test_a_process_that_hangs_leaves_room_for_a_tell_which_keeps_its_order(simulated: Simulated) -> None:
    simulated.subscribe(simulated.add("ear", Ear), simulated.add("sensor", Sensor))
    simulated.settle()
    simulated.kernel("ear").cells["ear"].capacity = 100_000
    simulated.kernel("ear").cells["ear"].limit = 0
    simulated.pause("ear")

    simulated.ask("sensor", Emit(count=20_000, then_tell="ear"))
    simulated.resume("ear")
    simulated.run(3)

    *heard, told = simulated.actor("ear").heard
    assert (heard, told) == (list(range(len(heard))), -1)
    assert named(simulated.logged("dead_letters")) == {("full", "Reading", "sensor", "ear"): 20_000 - len(heard)}
    assert_balanced(simulated.kernel("sensor"), simulated.kernel("ear"))


def test_an_outbox_that_is_lost_is_named_for_each_subscriber(simulated: Simulated) -> None:
    simulated.add("sensor", Sensor)
    for name in "ab":
        simulated.subscribe(simulated.add(name, Ear, process="ears"), "sensor")
    simulated.settle()
    simulated.pause("ears")
    simulated.ask("sensor", Emit(count=10_000, then_tell="a"))
    waiting = simulated.kernel("sensor").books()["outbox"]

    simulated.kill("ears")
    simulated.run(1)

    lost = {target: count for (*_, target), count in named(simulated.logged("dead_letters")).items()}
    alone = Counter(each["target"] for each in simulated.logged("dead_letter"))
    assert Counter(lost) + alone == {"a": waiting, "b": waiting - 1}
    assert_balanced(simulated.kernel("sensor"))


def test_bulk_is_published_and_too_much_fails_the_publisher_alone(virtual: Stage) -> None:
    probe = virtual.probe()
    virtual.add("sensor", Sensor)
    virtual.subscribe(probe, "sensor.pictures")

    virtual.ask("sensor", Emit())
    virtual.ask("sensor", Picture(content=b"x" * 100_000))

    assert probe.expect(Picture).content == b"x" * 100_000
    with pytest.raises(ActorFailed, match="TooLarge"):
        virtual.ask("sensor", Picture(content=b""))


def text_of(sensor: str = "", ear: str = "") -> str:
    kinds = f"  sensor: {{kind: '{__file__}:Sensor', {sensor}}}\n  ear: {{kind: '{__file__}:Ear', {ear}}}\n"
    return f"name: topics\nnodes:\n{kinds}"


def topology(sensor: str = "", ear: str = "") -> Topology:
    return read(text_of(sensor, ear), Path("topics.yaml"))


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("seed", range(1, 4))
def test_under_faults_nothing_comes_twice_or_is_missed_uncounted(seed: int, tmp_path: Path) -> None:
    ear = "subscribe: sensor.readings, mailbox: 30, settings: {takes_s: 0.02}"
    (tmp_path / "t.yaml").write_text(text_of("keep: {readings: 3}", ear))
    with Simulated(seed, peer_timeout_s=1.0) as stage:
        stage.add_topology(tmp_path / "t.yaml")
        stage.trouble(20, "partition", "cut", "lose", "double", "pause")
        for step in range(100):
            stage.tell("sensor", Emit(count=12))
            stage.run(0.2)
            if step in (20, 50):
                stage.kill("ear")
        stage.heal()
        stage.run(15)
        stage.ask("sensor", Emit())
        stage.run(1)

        published, heard = stage.actor("sensor")._number, stage.actor("ear").heard
        assert heard == sorted(set(heard))
        assert heard[-1] == published - 1
        missed = published - len({each["number"] for each in stage.logged("heard")})
        counted = named(stage.logged("dead_letters", "ear")).total()
        unsure = sum(each.get("subscribers", {}).get("ear", 0) for each in stage.logged("peer_lost"))
        assert 0 < missed <= counted + unsure
        assert_balanced(stage.kernel("sensor"), stage.kernel("ear"))


def test_a_subscriber_goes_on_with_the_next_process_of_its_publisher(simulated: Simulated) -> None:
    simulated.subscribe(simulated.add("ear", Ear), simulated.add("sensor", Sensor))
    for _ in range(2):
        simulated.ask("sensor", Emit(count=2))
        simulated.settle()
        simulated.kill("sensor")
        simulated.run(3)

    assert simulated.actor("ear").heard == [0, 1, 0, 1]


class Early(Sensor):
    def on_start(self) -> None:
        self.emit(Emit(count=3))


def test_the_first_messages_wait_for_the_subscribers_of_the_topology(simulated: Simulated) -> None:
    simulated.subscribe(simulated.add("ear", Ear), simulated.add("sensor", Early))

    simulated.run(3)

    assert simulated.actor("ear").heard == [0, 1, 2]


@pytest.mark.parametrize(
    ("sensor", "ear", "text"),
    [
        ("", "subscribe: sensr", "there is no node 'sensr'. Did you mean 'sensor'"),
        ("", "subscribe: [sensor.reading]", "has no topic 'reading'. Did you mean 'readings'"),
        ("", "subscribe: sensor", "Ear does not handle Picture of sensor.pictures"),
        ("", "subscribe: {sensor.pictures: a.*}", "Picture has no key"),
        ("", "subscribe: 5", "expected NODE, NODE.TOPIC"),
        ("subscribe: ear", "", "publishes nothing"),
        ("keep: {pictures: each key}", "", "Picture has no key"),
        ("keep: {readings: 0}", "", "expected 'each key' or a number from 1 to 4096"),
        ("links: {readings: ear}", "", "add `subscribe: sensor.readings` to each receiver"),
    ],
)
def test_check_shows_mistakes_with_their_line(sensor: str, ear: str, text: str) -> None:
    with pytest.raises(UserError, match=rf"topics.yaml:{3 if sensor else 4}:.*{text}"):
        topology(sensor, ear)


def test_a_new_subscription_is_drawn_and_restarts_only_the_subscriber() -> None:
    wanted = topology(ear="subscribe: {sensor.readings: room.*}")

    assert [*map(str, differences(topology(), wanted, {}))] == ["~ ear: subscribe nothing -> sensor.readings [room.*]"]
    assert "  readings => ear [room.*]\n" in graph.as_text(wanted)
    assert 'n0 -. "readings [room.*]" .-> n1' in graph.as_mermaid(wanted)
    assert "stroke-dasharray" in graph.as_svg(wanted)


@pytest.mark.parametrize(("may", "count"), [(("watch",), 1), (("ask", "tell"), 0)])
def test_a_program_needs_the_right_to_watch(may: Any, count: int) -> None:
    world = World().add("ear", "p").start(ear="*")
    kernel = world.kernels["p"]
    kernel.hooks.rights_of = lambda source: Rights("report", may) if source.startswith("@") else None
    program = RawClient(world.virtual, kernel)
    assert program.hello(expected="p")

    program.letter("$subscribe", "sensor", (ALL, 0))
    program.letter("$subscribe", "sensor", (ALL * 65, 0))
    program.letter(Reading.wire, "ear,", ("a", 99), first_id(CLIENT_NUMBER, 1) + 1)
    world.virtual.result(world.outside.ask(world.outside.to("sensor"), Emit()))
    world.virtual.run(seconds=1)

    assert sum(kind.startswith(Reading.wire) for kind, _, _ in program.letters()) == count
    assert kernel.peers.rejections == ({"bad control": 1} if count else {"forbidden": 2})
    assert world.heard("ear") == [0]


class Mixin:
    def observe(self) -> str:
        return "its own"


class Older(Actor, Mixin):
    count: int

    @on
    def publish(self, message: Emit) -> None:
        self.count += message.count


def test_a_kind_may_use_the_new_names_for_itself(virtual: Stage) -> None:
    virtual.ask(virtual.add("older", Older, count=1), Emit(count=2))

    assert (virtual.actor("older").count, virtual.actor("older").observe()) == (3, "its own")
    assert not callable(describe(Older).settings["count"].default)
