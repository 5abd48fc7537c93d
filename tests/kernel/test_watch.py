"""`watch`: Down and Up of actors here and elsewhere, of their processes, and no word more."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.basics import Break, actor_in, front_and_back, one_process
from zactor.actor import Actor, Down, Up, on
from zactor.errors import ActorFailed, ConnectionLost
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.scheduler import Kernel
from zactor.message import Message, Ref
from zactor.sim.virtual import Virtual
from zactor.supervision import Supervision


class Look(Message[None]):
    ref: Ref[Any]
    away: bool = False


class Target(Actor):
    @on
    def breaks(self, message: Break) -> None:
        raise ValueError("broken")


class Mortal(Target):
    supervision = Supervision(when="never")


class Watcher(Actor):
    """Notes what it is told."""

    def on_start(self) -> None:
        self.heard: list[tuple[str, str, bool]] = []

    @on
    def look(self, message: Look) -> None:
        if message.away:
            self.unwatch(message.ref)
        else:
            self.watch(message.ref)

    @on
    def down(self, message: Down) -> None:
        self.heard.append((message.ref.name, message.reason, message.final))

    @on
    def up(self, message: Up) -> None:
        self.heard.append((message.ref.name, "up", False))

    @on
    def breaks(self, message: Break) -> None:
        raise ValueError("the watcher itself")


class Blind(Actor):
    @on
    def look(self, message: Look) -> None:
        self.watch(message.ref)


def watching(placement: str, kind: type[Actor] = Target) -> tuple[Virtual, Kernel, Kernel, Watcher]:
    virtual, front, back = front_and_back(placement)
    front.life.add("watcher", Watcher)
    back.life.add("target", kind)
    virtual.start()
    outside = virtual.outside("front")
    outside.say("watcher", Look(ref=Ref("target")))
    virtual.run(seconds=0.1)
    watcher = actor_in(front, "watcher", Watcher)
    return virtual, front, back, watcher


def restart_back(virtual: Virtual) -> None:
    virtual.restart("back").life.add("target", Target)
    virtual.start()
    virtual.run(seconds=0.1)


def test_an_actor_without_a_handler_for_down_cannot_watch() -> None:
    virtual, _, outside = one_process(blind=(Blind,))

    with pytest.raises(ActorFailed, match="Blind watches x but has no handler for Down"):
        virtual.result(outside.ask(outside.to("blind"), Look(ref=Ref("x"))))


both = pytest.mark.parametrize("placement", ["local", "remote"])


@both
@pytest.mark.parametrize(("kind", "reasons"), [(Target, ["ValueError: broken", "up"]), (Mortal, ["failed: broken"])])
def test_a_restart_is_down_and_up_and_an_end_is_final(kind: type[Actor], reasons: list[str], placement: str) -> None:
    virtual, _, _, watcher = watching(placement, kind)

    virtual.outside("front").say("target", Break())
    virtual.run(seconds=1.0)

    assert watcher.heard == [("target", reason, kind is Mortal) for reason in reasons]
    assert_all_balanced(virtual)


@both
def test_a_node_that_is_started_again_is_up_for_those_who_watched_it(placement: str) -> None:
    virtual, _, back, watcher = watching(placement)
    outside = virtual.outside("front")
    back.life.stop("target", "enough")
    virtual.run(seconds=1.0)
    assert watcher.heard == [("target", "enough", True)]
    outside.say("watcher", Look(ref=Ref("target"), away=True))
    outside.say("watcher", Look(ref=Ref("target")))
    virtual.run(seconds=1.0)

    back.life.add("target", Target)
    back.life.start_node(back.cells["target"])
    virtual.run(seconds=1.0)

    stopped = ("target", "target is not running", True)
    assert watcher.heard == [("target", "enough", True), stopped, ("target", "up", False)]


@both
@pytest.mark.parametrize("message", [Break(), Look(ref=Ref("target"), away=True)])
def test_a_watch_ends_with_unwatch_or_the_object_that_watched(message, placement: str) -> None:
    virtual, front, back, _ = watching(placement)
    outside = virtual.outside("front")
    outside.say("watcher", message)
    virtual.run(seconds=1.0)

    outside.say("target", Break())
    virtual.run(seconds=1.0)

    assert actor_in(front, "watcher", Watcher).heard == []
    assert not back.watching.watchers.get("target")


@both
def test_watching_nobody_is_down_at_once(placement: str) -> None:
    virtual, _, _, watcher = watching(placement)
    name = "nobody" if placement == "local" else "target/nobody"

    virtual.outside("front").say("watcher", Look(ref=Ref(name)))
    watcher.watch(Ref("@gone/1"))
    virtual.run(seconds=0.1)

    assert watcher.heard == [("@gone/1", "@gone is not running", False), (name, "there is no such actor", True)]


def test_a_killed_process_is_down_and_its_next_incarnation_up() -> None:
    virtual, _, _, watcher = watching("remote")

    virtual.kill("back")
    virtual.run(seconds=0.1)
    assert watcher.heard == [("target", "back has ended", False)]
    restart_back(virtual)

    assert watcher.heard[1:] == [("target", "up", False)]


def test_a_process_that_is_restarted_between_two_books_is_down_and_up_too() -> None:
    virtual, _, _, watcher = watching("remote")
    virtual.processes["back"].up = False

    restart_back(virtual)

    assert watcher.heard == [("target", "back was replaced", False), ("target", "up", False)]


def test_a_watch_goes_on_over_restarts_of_the_process() -> None:
    virtual, _, _, watcher = watching("remote")
    for _ in range(2):
        virtual.kill("back")
        restart_back(virtual)

    virtual.outside("front").say("target", Break())
    virtual.run(seconds=1.0)

    assert [(reason, final) for _, reason, final in watcher.heard] == [
        ("back has ended", False),
        ("up", False),
        ("back has ended", False),
        ("up", False),
        ("ValueError: broken", False),
        ("up", False),
    ]


def test_a_process_that_never_comes_back_is_down_for_ever() -> None:
    virtual, front, _, watcher = watching("remote")
    virtual.processes["back"].up = False
    nodes = {"target": "back", "watcher": "front"}

    front.peers.on_book(nodes, {"back": ProcessEntry(1, reachable=False)})
    front.peers.on_book(nodes, {"back": ProcessEntry(1, reachable=False, gone="it gave up")})
    front.peers.on_book(nodes, {"back": ProcessEntry(1, reachable=False, gone="it gave up")})
    virtual.run(seconds=0.1)
    outside = virtual.outside("front")

    assert watcher.heard == [("target", "back has ended", False), ("target", "it gave up", True)]
    with pytest.raises(ConnectionLost, match="it gave up"):
        virtual.result(outside.ask(outside.to("target"), Break()))


def test_watching_an_actor_of_a_process_that_is_down_says_so_at_once_and_then_up() -> None:
    virtual, _, _, watcher = watching("remote")
    outside = virtual.outside("front")
    outside.say("watcher", Look(ref=Ref("target"), away=True))
    virtual.run(seconds=0.1)
    virtual.kill("back")

    outside.say("watcher", Look(ref=Ref("target")))
    virtual.run(seconds=0.1)
    restart_back(virtual)

    assert watcher.heard == [("target", "back is not running", False), ("target", "up", False)]


def test_a_notice_passes_a_full_mailbox() -> None:
    class Small(Watcher):
        mailbox_size = 1

    virtual, kernel, outside = one_process(watcher=(Small,), target=(Target,))
    outside.say("watcher", Look(ref=Ref("target")))
    virtual.run(seconds=0.1)
    outside.say("watcher", Look(ref=Ref("target")))

    kernel.life.stop("target")
    virtual.run(seconds=0.1)

    assert actor_in(kernel, "watcher", Watcher).heard[0] == ("target", "stopped", True)
    assert_all_balanced(virtual)


def test_the_watches_of_a_lost_process_are_forgotten() -> None:
    virtual, _, back, _ = watching("remote")
    assert list(back.watching.watchers["target"]) == ["front"]

    virtual.kill("front")
    virtual.run(seconds=30)

    assert not back.watching.watchers["target"]


@both
def test_a_new_child_with_the_name_of_a_stopped_one_can_be_watched_again(placement: str) -> None:
    virtual, _, back, watcher = watching(placement)
    for reason in ("first", "second"):
        watcher.watch(back.cells["target"].actor.spawn(Target, "child"))
        virtual.run(seconds=0.1)
        back.life.stop("target/child", reason)
        virtual.run(seconds=0.1)

    assert [reason for _, reason, _ in watcher.heard] == ["first", "up", "second"]
    assert "target/child" not in back.watching.watchers


class SlowStarter(Actor):
    async def on_start(self) -> None:
        await self.sleep(2)


@both
def test_the_end_of_a_child_with_a_reused_name_is_reported_although_it_was_never_ready(placement: str) -> None:
    virtual, _, back, watcher = watching(placement)
    for reason in ("first", "second"):
        child = back.cells["target"].actor.spawn(SlowStarter, "child")
        if placement == "remote":  # as the manual says: another process cannot tell the two children apart
            watcher.unwatch(child)
        watcher.watch(child)
        virtual.run(seconds=0.1)
        back.life.stop("target/child", reason)
        virtual.run(seconds=5)
        watcher.watch(child)  # this must not repeat the `Down`
        virtual.run(seconds=0.1)

    assert watcher.heard == [("target/child", "first", True), ("target/child", "second", True)]


@pytest.mark.platform
def test_a_watch_follows_a_node_to_copies_and_back_and_ends_with_its_last_watcher() -> None:
    virtual, front, _, watcher = watching("remote")
    other = front.life.spawn(Watcher, "other").cell.actor
    other.watch(Ref("target"))
    other.watch(Ref("watcher"))
    virtual.pause("back")

    for name, hidden_count in (("target/0", 1), ("target", 0)):
        front.peers.on_book({name: "back", "watcher": "front"}, front.peers.entries)
        virtual.run(seconds=0.001)
        other.unwatch(Ref("target"))
        virtual.run(seconds=0.001)
        assert sum("@" in each for each in front.cells) == hidden_count

    assert watcher.heard == other.heard == [("target", "target moves to other processes", False)]


@both
def test_a_second_watch_of_an_actor_that_restarts_brings_no_early_up(placement: str) -> None:
    class Sluggish(Target):
        async def on_start(self) -> None:
            await self.sleep(1)

    virtual, _, _, watcher = watching(placement, Sluggish)
    virtual.outside("front").say("target", Break())
    virtual.run(seconds=1.5)

    watcher.watch(Ref("target"))
    virtual.run(seconds=0.1)

    assert watcher.heard == [("target", "ValueError: broken", False)]


@pytest.mark.platform
@pytest.mark.parametrize("name", ["carts:7", "carts#7"])
def test_an_entity_or_a_shard_cannot_be_watched(name: str) -> None:
    virtual, _, back, watcher = watching("remote")
    back.life.add("carts/0", Target)
    virtual.start()

    watcher.watch(Ref(name))
    virtual.run(seconds=0.1)

    assert watcher.heard == [(name, f"{name} cannot be watched; watch the processes: carts/0", True)]
