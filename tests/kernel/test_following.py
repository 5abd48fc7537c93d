"""A link that follows gets its new targets from the book, between two handlers, as an input that replays."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, LinkChanged, Message, Ref, Refs, link, on
from zactor.debug.replays.replay import Replay
from zactor.errors import ActorFailed
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Spread(Message[tuple[str, ...]]):
    wait_s: float = 0
    fails: bool = False


class Ping(Message[None]):
    pass


class Worker(Actor):
    @on
    def ping(self, message: Ping) -> None: ...


class Quiet(Actor):
    workers: Refs[Ping] = link(overflow="drop", follow=True)
    fixed: Refs[Ping]

    @on
    async def spread(self, message: Spread) -> tuple[str, ...]:
        await self.sleep(message.wait_s)
        assert not message.fails
        for worker in self.workers:
            assert worker.drop
            self.tell(worker, Ping())
        return tuple(each.name for each in (*self.workers, *self.fixed))


class Told(Quiet):
    @on
    def changed(self, change: LinkChanged) -> None:
        assert change.targets == self.workers
        self.log.info("changed", came=[each.name for each in change.added], went=[each.name for each in change.removed])


class Kept(Actor, durable=HAS_PLATFORM):
    workers: Refs[Ping] = link(follow=True)

    @on
    def spread(self, message: Spread) -> tuple[str, ...]:
        assert not message.fails
        return tuple(each.name for each in self.workers)


class World:
    def __init__(self, kind: type[Actor], recording: Path | None = None, name: str = "boss") -> None:
        self.virtual, self.name = Virtual(), name
        self.kernel, far = self.virtual.add("p"), self.virtual.add("q")
        self.kernel.life.add(name, kind, links={"workers": ("w/0", "w/1")})
        for number in range(3):
            far.life.add(f"w/{number}", Worker)
        self.recorder = recording and Recorder(self.kernel, Mapped(recording, 0))
        self.virtual.start()
        self.virtual.run(seconds=0.1)
        self.outside = self.virtual.outside("q")

    def follow(self, *names: str) -> None:
        self.virtual.links = {self.name.partition("/")[0]: {"workers": names, "fixed": names}}
        self.virtual.publish()

    def ask(self, **fields: Any) -> Any:
        return self.outside.ask(self.outside.to(self.name), Spread(**fields))

    def spread(self, **fields: Any) -> Any:
        return self.virtual.result(self.ask(**fields))

    def changes(self) -> list[Any]:
        return [(fields["came"], fields["went"]) for _, _, event, fields in self.virtual.logs if event == "changed"]


@pytest.mark.parametrize("kind", [Quiet, Told, Kept])
def test_the_link_changes_without_a_restart_and_outlives_a_failure(kind):
    world = World(kind)

    world.follow("w/1", "w/2")

    assert world.spread() == ("w/1", "w/2")
    assert world.kernel.cells["boss"].generation == 0
    with pytest.raises(ActorFailed):
        world.spread(fails=True)
    assert world.spread() == ("w/1", "w/2")


def test_an_actor_is_told_each_change_once_and_never_links_to_itself():
    world = World(Told, name="w/9")

    for names in (("w/0", "w/1", "w/9"), ("w/1", "w/2", "w/9"), ("w/1", "w/2", "w/9"), ("w/9",)):
        world.follow(*names)

    assert world.spread() == ()
    assert world.changes() == [(["w/2"], ["w/0"]), ([], ["w/1", "w/2"])]


def test_a_handler_that_waits_keeps_its_link_and_the_replay_does_the_same(tmp_path):
    world = World(Told, tmp_path / "p.rec")
    waiting = world.ask(wait_s=1)
    world.virtual.run(seconds=0.5)

    world.follow("w/2")

    assert world.virtual.result(waiting) == ("w/0", "w/1")
    assert world.spread() == ("w/2",)
    world.virtual.run(seconds=0.1)
    world.recorder.close()
    outcome = Replay(read(tmp_path / "p.rec"), "boss").run()
    assert (outcome.difference, outcome.unknown) == (None, 0)
    assert outcome.outputs >= 6


def test_a_link_to_one_actor_follows_too():
    class One(Actor):
        worker: Ref[Ping] | None = link(follow=True)

    virtual = Virtual()
    kernel = virtual.add("p")
    cell = kernel.life.add("one", One).cell
    virtual.start()

    kernel.following.change("one", "worker", ["w/0"])
    virtual.run()

    assert cell.actor.worker == Ref("w/0")


def test_a_link_that_had_its_own_actor_keeps_it() -> None:
    world = World(Quiet, name="w/1")

    world.follow("w/1", "w/2")

    assert [each.name for each in world.kernel.cells["w/1"].given["workers"]] == ["w/1", "w/2"]


def test_two_changes_behind_a_waiting_handler_come_in_their_order() -> None:
    world = World(Told)
    world.ask(wait_s=1)
    world.virtual.run(seconds=0.5)

    world.follow("w/2")
    world.follow("w/0", "w/1")

    assert world.spread() == ("w/0", "w/1")
    assert world.changes() == [(["w/2"], ["w/0", "w/1"]), (["w/0", "w/1"], ["w/2"])]


@pytest.mark.parametrize("is_optional", [False, True])
def test_a_single_link_follows_and_loses_its_last_target_only_if_it_is_optional(is_optional):
    class Single(Actor):
        worker: Ref[Ping] = link(follow=True)
        spare: Ref[Ping] | None = link(follow=True)

    world, role = World(Quiet), "spare" if is_optional else "worker"
    cell = world.kernel.life.add("single", Single, links={"worker": "w/0", "spare": "w/0"}).cell
    for names in (["w/1"], ["w/2"], []):
        world.kernel.following.change("single", role, names)
        world.virtual.start()
        world.virtual.run(seconds=0.1)

    target = getattr(cell.actor, role)
    assert (target and (target.name, target.drop), cell.handled) == ((None, 2) if is_optional else (("w/2", False), 1))
    with pytest.raises(TypeError, match="cannot change while the actor runs"):
        world.kernel.following.change("boss", "fixed", [])
