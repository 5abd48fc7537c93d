"""An orderly stop: the mail that waited is worked off, senders stop first, and `on_stop` always gets its turn."""

from __future__ import annotations

import random
from typing import Any, ClassVar
from unittest.mock import Mock

import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, ActorStopped, Message, Ref, Refs, on
from zactor.debug.replays.replay import Replay
from zactor.kernel.actors.stopping import waves
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual

SECOND = 10**9


class Job(Message[int]):
    takes_s: float = 0.01
    fails: bool = False


class Loop(Message[None]):
    pass


class Worker(Actor):
    others: Refs[Job]

    @on
    async def job(self, message: Job) -> int:
        await self.sleep(message.takes_s)
        assert not message.fails
        for other in self.others:
            await self.ask(other, Job(takes_s=0))
        self.log.info("done")
        return 1

    @on(interleave=True)
    async def loop(self, message: Loop) -> None:
        while True:
            await self.sleep(1)


class Closing(Worker):
    takes_s: float = 1.0

    async def on_stop(self) -> None:
        self.log.info("closing")
        await self.sleep(self.takes_s)
        for other in self.others:
            await self.ask(other, Job(takes_s=0))
        self.log.info("closed")


class Parent(Actor):
    def on_start(self) -> None:
        self.child: Ref[Any] = self.spawn(Closing, "child")

    @on
    def job(self, message: Job) -> int:
        assert not message.fails
        self.tell(self.child, message)
        return 1

    def on_stop(self) -> None:
        self.log.info("closed")


class Counter(Actor, durable=HAS_PLATFORM):
    total: ClassVar[int] = 0

    @on
    def job(self, message: Job) -> int:
        self.total += 1
        return self.total


class World:
    def __init__(self, timeout_s: float | None = None, recording: Any = None, **nodes: Any) -> None:
        self.virtual = Virtual()
        self.kernel, self.names = self.virtual.add("p"), list(nodes)
        self.virtual.add("q")
        for name, (kind, *more) in nodes.items():
            given, others = [*more, {}, ()][0] or {}, more[1] if len(more) > 1 else ()
            links = {"others": others} if others else {}
            self.kernel.life.add(name, kind, given, links, stop_timeout_ns=timeout_s and int(timeout_s * SECOND))
        self.recorder = recording and Recorder(self.kernel, Mapped(recording, 0))
        self.virtual.start()
        self.virtual.run(seconds=0.1)
        self.outside = self.virtual.outside("q")

    def send(self, name: str, count: int = 1, **fields: Any) -> None:
        for _ in range(count):
            self.outside.say(name, Job(**fields))
        self.virtual.run(seconds=0.001)

    def stop(self) -> float:
        """Stop all nodes, and return the virtual seconds that it took."""
        began_ns = self.virtual.now_ns
        self.kernel.stopping.stop_nodes(self.names, "down")
        self.virtual.run(seconds=100, until=lambda: not self.kernel.cells.keys() & self.names)
        return (self.virtual.now_ns - began_ns) / SECOND

    def events(self, event: str) -> list[str]:
        return [node for _, node, name, _ in self.virtual.logs if name == event]

    def reasons(self) -> dict[str, str]:
        return {node: because for node, state, because in self.virtual.lives if state == "stopped"}


def test_the_mail_that_waited_is_worked_off_and_later_mail_is_not():
    world = World(w=(Closing,))
    world.send("w", 600)
    world.virtual.push(world.virtual.now_ns + SECOND, world.outside.say, "w", Job())

    world.stop()

    assert (len(world.events("done")), world.events("closed")) == (600, ["w"])
    assert world.reasons()["w"].startswith("unfinished: 1 message that came during the stop was left")
    assert dict(world.kernel.dead) == {"stopped": 1}


def test_a_stop_is_unfinished_if_a_child_loses_what_its_sibling_has_told_it():
    class First(Actor):
        second: Ref[Job]

        @on
        async def job(self, message: Job) -> int:
            await self.sleep(0.1)
            self.tell(self.second, Job(takes_s=5))
            return 1

    class Pipeline(Parent):
        def on_start(self) -> None:
            self.child = self.spawn(First, "first", second=self.spawn(Worker, "second"))

    world = World(node=(Pipeline,))
    world.send("node", 4)

    world.stop()

    assert world.reasons()["node"].startswith("unfinished: 3 messages that came during the stop were left")


def test_on_stop_gets_its_turn_when_the_mail_is_too_much():
    world = World(4, w=(Closing, {"takes_s": 0.5}))
    world.send("w", 100, takes_s=0.4)

    assert world.stop() < 4

    assert (len(world.events("done")), world.events("closed")) == (7, ["w"])
    assert world.reasons()["w"] == "unfinished: 93 messages were left after 3s; raise its stop_timeout"


@pytest.mark.parametrize("kind", [Closing, Parent])
@pytest.mark.parametrize(
    ("timeout_s", "is_patient", "is_whole"), [(None, True, True), (10, True, False), (None, False, False)]
)
def test_only_a_patient_stop_without_a_written_timeout_outlasts_it(kind, timeout_s, is_patient, is_whole):
    world = World(timeout_s, w=(kind,))
    world.kernel.hooks.is_stop_patient = is_patient
    world.send("w", 20, takes_s=3)

    assert (world.stop() > 11) == is_whole

    assert (len(world.events("done")) == 20, world.reasons()["w"] == "down") == (is_whole, is_whole)
    assert "w" in world.events("closed")


def test_a_patient_stop_ends_when_the_mail_no_longer_gets_fewer():
    world = World(w=(Closing, {"takes_s": 2}))
    world.kernel.hooks.is_stop_patient = True
    world.send("w", 10, takes_s=2)
    world.send("w", 2, takes_s=1000)

    assert 27 < world.stop() < 31

    assert (len(world.events("done")), world.events("closed")) == (10, ["w"])
    assert world.reasons()["w"].startswith("unfinished: 2 messages were left")


def test_a_handler_that_hangs_is_cut_off_and_named():
    world = World(4, w=(Closing, {"takes_s": 0.5}))
    asked = world.outside.ask(world.outside.to("w"), Job(takes_s=1000), 2000)
    world.virtual.run(seconds=0.1)

    world.stop()

    assert world.events("closed") == ["w"]
    assert world.reasons()["w"].startswith("killed: its handler of Job was cut off")
    with pytest.raises(ActorStopped):
        world.virtual.result(asked)


def test_a_loop_that_an_actor_has_begun_itself_is_not_waited_for():
    world = World(w=(Worker,))
    actor = world.kernel.cells["w"].actor
    actor.tell(actor.ref, Loop())
    world.virtual.run(seconds=0.1)

    assert world.stop() < 0.001


def test_a_failure_does_not_end_the_work():
    world = World(w=(Worker,))
    for fails in (False, True, False):
        world.send("w", fails=fails)

    world.stop()

    assert (world.events("done"), world.reasons()) == (["w", "w"], {"w": "down"})


@pytest.mark.parametrize("back", [(), ("a",)])
def test_mail_still_reaches_linked_nodes_also_in_a_ring(back):
    class Quiet(Worker):
        @on
        def job(self, message: Job) -> int:
            self.log.info("done")
            return 1

    world = World(b=(Quiet, {}, back), a=(Worker if back else Closing, {}, ("b",)))
    world.send("a", 5)

    world.stop()

    assert world.events("done").count("b") == (5 if back else 6)
    assert not world.kernel.dead


def test_children_work_off_what_their_parent_gives_them_and_stop_first():
    world = World(p=(Parent,))
    world.send("p", 20)

    world.stop()

    assert (world.events("done"), world.events("closed")) == (["p/child"] * 20, ["p/child", "p"])


def test_a_parent_restarts_when_its_child_has_gone():
    world = World(p=(Parent,))

    world.send("p", fails=True)
    world.send("p")
    world.virtual.run(seconds=2)

    assert world.events("closed") == world.events("done") == ["p/child"]
    assert world.events("handler_failed") == ["p"]


def test_a_durable_actor_answers_all_that_waited():
    world = World(c=(Counter,))
    asks = [world.outside.ask(world.outside.to("c"), Job()) for _ in range(200)]
    world.virtual.run(until=lambda: len(world.kernel.cells["c"].mailbox) > 0)
    waited = len(world.kernel.cells["c"].mailbox)

    world.stop()

    assert [world.virtual.result(each) for each in asks[:waited]] == list(range(1, waited + 1))


@pytest.mark.parametrize(("takes_s", "reason"), [(1, "down"), (60, "killed: its on_stop was cut off")])
def test_an_async_on_stop_ends_or_is_cut_off_and_replays(tmp_path, takes_s, reason):
    world = World(2, tmp_path / "p.rec", w=(Closing, {"takes_s": takes_s}))
    world.send("w", 3)

    assert world.stop() < 2.1

    assert world.reasons()["w"].startswith(reason)
    world.recorder.close()
    logged = []
    outcome = Replay(read(tmp_path / "p.rec"), "w", on_log=lambda *event: logged.append(event[2])).run()
    assert outcome.difference is None
    assert logged == ["done"] * 3 + ["closing", "closed" if takes_s == 1 else "on_stop_cut_off"]


def test_waves_have_each_name_once_and_senders_first_outside_of_rings():
    assert waves({"c": ["d"], "d": [], "b": ["c", "a"], "a": ["b"], "s": ["a", "x", "s"]}) == [
        ["s"],
        ["b", "a"],
        ["c"],
        ["d"],
    ]
    chance = random.Random(1)
    for _ in range(200):
        edges = {str(n): [str(m) for m in range(n + 1, 8) if chance.random() < 0.3] for n in chance.sample(range(8), 8)}
        places = [(name, place) for place, wave in enumerate(waves(edges)) for name in wave]
        assert sorted(name for name, _ in places) == sorted(edges)
        assert all(dict(places)[name] < dict(places)[target] for name in edges for target in edges[name])


@pytest.mark.parametrize(
    ("takes_s", "closed", "reason"),
    [(1.5, ["p/child", "p/slow", "p"], "down"), (60, ["p/child", "p"], "killed: the on_stop of p/slow was cut off")],
)
def test_a_parent_waits_for_its_slowest_child_however_often_it_is_stopped(takes_s, closed, reason):
    world = World(2, p=(Parent,))
    world.kernel.cells["p"].actor.spawn(Closing, "slow", takes_s=takes_s)
    world.kernel.life.spawn(Actor, "no-node")
    world.kernel.stopping.stop_nodes(["p", "no-node", "nobody"], "down")
    world.virtual.run(seconds=0.1)

    for name in ("p", "p/slow", "nobody"):
        world.kernel.life.stop(name, "again")
    world.virtual.run(seconds=5)

    assert (world.events("closing"), world.events("closed")) == (["p/child", "p/slow"], closed)
    assert world.reasons()["p"].startswith(reason)


@pytest.mark.parametrize(("fails", "reason"), [(False, "down"), (True, "unfinished: it was not ready, and 1 message")])
def test_a_stop_waits_for_a_slow_first_start_but_not_for_a_slow_restart(fails, reason):
    class Starting(Worker):
        async def on_start(self) -> None:
            await self.sleep(3)

    world = World(w=(Starting,))
    world.send("w", fails=fails)
    world.send("w")

    world.stop()

    assert world.reasons()["w"].startswith(reason)


@pytest.mark.parametrize(("late_s", "count"), [(0.5, 3), (5, 2)])
def test_queued_mail_is_worked_off_and_a_handler_that_began_during_the_stop_gets_a_second(late_s, count):
    class Limited(Actor):
        @on(concurrency=1)
        async def job(self, message: Job) -> int:
            await self.sleep(message.takes_s)
            self.log.info("done")
            return 1

    world = World(w=(Limited,))
    world.kernel.cells["w"].actor.tell(Ref("w"), Job(takes_s=1.5))  # holds the place, and is not waited for
    world.send("w", takes_s=1.5)
    world.kernel.stopping.stop_node("w", "first")
    world.send("w", takes_s=late_s)
    world.kernel.stopping.stop_node("w", "second")
    world.virtual.run(seconds=10)

    assert (len(world.events("done")), world.reasons()) == (count, {"w": "first"})


def test_a_child_that_is_cut_off_in_a_stop_of_its_own_leaves_its_parent_alone():
    world = World(0.5, p=(Parent,))
    world.kernel.life.stop("p/child")
    world.virtual.run(seconds=2)

    world.stop()

    assert (world.events("on_stop_cut_off"), world.reasons()) == (["p/child"], {"p": "down"})


def test_a_parent_that_was_busy_at_the_stop_still_answers_its_child():
    world = World(w=(Worker,))
    world.kernel.cells["w"].actor.spawn(Worker, "child", others=(Ref("w"),))
    world.send("w")
    world.send("w/child", takes_s=0.1)

    world.stop()

    assert world.events("done") == ["w", "w", "w/child"]


@pytest.mark.parametrize(
    ("count", "cut", "reason"),
    [(0, "", "down"), (0, "a step", "postponed: a step"), (1, "a step", "unfinished: 1 message was left, and a step")],
)
def test_steps_that_begin_during_a_stop_are_stopped_and_named_in_its_reason(count, cut, reason):
    world = World(0.1, w=(Worker,))
    steps = Mock(works=lambda _now_ns: False, unfinished=lambda: cut)
    world.send("w", 1 + count, takes_s=0.07)
    world.kernel.stopping.stop_node("w", "down")

    world.kernel.stopping.steps_of(world.kernel.cells["w"], lambda _cell: steps)
    world.virtual.run(seconds=1)

    assert (steps.begin_stop.call_count, steps.advance.call_count, world.reasons()) == (1, 1, {"w": reason})
