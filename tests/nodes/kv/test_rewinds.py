"""A store whose replicas go away or go back in time: watches go on or say so, and no revision is given twice."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from nodes.kv import operations as op
from nodes.kv.client import KvClient
from nodes.kv.revisions import judge_revisions
from nodes.paxos.actor import PaxosPeer
from nodes.raft.actor import RaftPeer
from zactor.actor import Actor, on
from zactor.errors import Failure
from zactor.judges.history import History
from zactor.message import Message, Refs
from zactor.replication.members.resizing import LetGo
from zactor.sim.heap import WALL_NS
from zactor.storage.setbacks import Setback, marking
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

NAMES = ["kv/0", "kv/1", "kv/2"]
SETTINGS = {"machine": "kv.store", "heartbeat": 100_000_000, "election_timeout": 300_000_000}


class Put(Message[int]):
    pass


class Follow(Message[None]):
    pass


class Rewind(Message[None]):
    revision: int


class User(Actor):
    store: Refs[Any]

    def on_start(self) -> None:
        self.kv = KvClient(self, self.store, give_up_s=10.0)
        self.seen: list[int | Failure] = []

    @on(interleave=True)
    async def put(self, message: Put) -> int:
        return (await self.kv.put(b"key", b"")).revision

    @on(interleave=True)
    async def rewind(self, message: Rewind) -> None:
        await self.kv.rewind(message.revision)

    @on(interleave=True)
    async def follow(self, message: Follow) -> None:
        try:
            async for changes in self.kv.watch(b"key", start=1):
                self.seen.append(changes.revision)
        except Failure as error:
            self.seen.append(error)


@pytest.fixture(params=[RaftPeer, PaxosPeer], ids=["raft", "paxos"])
def stage(request: pytest.FixtureRequest) -> Iterator[Simulated]:
    with Simulated(1) as stage:
        for name in NAMES:
            stage.add(name, request.param, peers=[other for other in NAMES if other != name], **SETTINGS)
        stage.add("user", User, store=NAMES)
        put(stage)
        stage.tell("user", Follow())
        yield stage


def put(stage: Simulated, user: str = "user") -> int:
    return stage.ask(user, Put(), 30.0)


def leader(stage: Simulated) -> str:
    return next(name for name in NAMES if stage.actor(name).is_serving)


@pytest.mark.parametrize("fault", ["cut off", "paused", "removed"])
def test_a_watch_outlives_the_loss_of_a_replica(stage: Simulated, fault: str) -> None:
    name, seen = next(each for each in NAMES if each != leader(stage)), stage.actor("user").seen
    if fault == "cut off":
        stage.partition(name, *[each for each in NAMES if each != name])
    elif fault == "paused":
        stage.pause(name)
    else:
        stage.ask(leader(stage), LetGo(going=(name,)))

    for _ in range(4):
        revision = put(stage)
        stage.until(lambda: seen[-1:] == [revision], within=12.0)  # noqa: B023


def test_a_save_that_is_restored_twice_gives_no_revision_twice_and_ends_watches(stage: Simulated) -> None:
    machines = stage.sim.machines
    save = {name: machines[name].copy() for name in NAMES}
    revisions = [put(stage)]

    for _ in range(2):
        for name in NAMES:
            stage.launcher.stop(name)
        stage.run(0.1)
        for name in NAMES:
            machines[name].put_back(save[name])
            for operation in marking(name, Setback("restored", WALL_NS + stage.now_ns)):
                machines[name].do(operation)
            stage.start(name)
        revisions.append(put(stage))

    assert revisions[0] < WALL_NS // 1000 < revisions[1] < revisions[2] < 1 << 53
    assert isinstance(error := stage.actor("user").seen[-1], op.Compacted)
    assert "restored or recovered" in str(error)


def test_keys_of_a_saved_file_get_revisions_above_those_of_their_store(stage: Simulated) -> None:
    stage.ask("user", Rewind(revision=5), 10.0)
    first = put(stage)
    stage.ask("user", Rewind(revision=1 << 52), 10.0)

    assert WALL_NS // 1000 < first < 1 << 52 < put(stage) < 1 << 53
    stage.until(lambda: isinstance(stage.actor("user").seen[-1], op.Compacted))


def test_a_client_finds_a_leader_that_it_was_not_given(stage: Simulated) -> None:
    stage.add("late", User, store=[name for name in NAMES if name != leader(stage)])

    assert put(stage, "late")


@pytest.mark.parametrize(
    ("calls", "said"),
    [
        ([("put", 5), ("put", 9), ("acquire", 7)], ""),
        ([("put", 5), ("put", 5)], "revision 5 is not higher than 5"),
        ([("acquire", 9), ("acquire", 7)], "token 7 is not higher than 9"),
        ([("watch", 1 << 50)], "a watch continued"),
    ],
)
def test_the_judge_of_revisions_can_fail(calls: list[tuple[str, int]], said: str) -> None:
    history = History(lambda: 0)
    for function, number in calls:
        history.complete(history.invoke("ann", function, 1), [number])

    verdict = judge_revisions(history.operations())

    assert verdict.word == ("violation" if said else "ok")
    assert said in verdict.because
