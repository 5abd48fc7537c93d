"""What a kernel believes about other processes: their ends by the book, their signs of life, and their notices."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.kernel.test_sessions import Item, Look, Receiver, Watcher, peer, received, two
from zactor.errors import ConnectionLost
from zactor.kernel.connections.lane import greeting
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery.busy import BUSY, VALID_NS, BusySign
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.formats.wire import CONTROL, ConnectionRoute
from zactor.message import Ref
from zactor.sim.virtual import Virtual


@pytest.mark.parametrize(("reachable", "ended"), [(True, [True, False, False]), (False, [True, True, False])])
def test_an_incarnation_has_ended_only_if_the_book_says_so(reachable: bool, ended: list[bool]) -> None:
    _, front, _, _ = two()

    front.peers.on_book(front.peers.nodes, front.peers.entries | {"back": ProcessEntry(2, reachable)})

    assert [front.peers.has_ended("back", incarnation) for incarnation in (1, 2, 3)] == ended
    assert front.peers.runs("back") == reachable
    assert not front.peers.has_ended("unknown", 1)


@pytest.mark.parametrize(
    ("case", "is_kept", "is_heard"),
    [
        ("right", True, True),
        ("it keeps no shards", True, False),
        ("another secret", False, False),
        ("another incarnation", False, False),
        ("a client's key", False, False),
    ],
)
def test_a_sign_of_a_busy_process_counts_only_from_that_process_and_for_a_while(case, is_kept, is_heard) -> None:
    virtual, front, _, _ = two()
    secret = "another" if case == "another secret" else front.peers.us.secret
    sign = BusySign(secret, "a slow handler", keeps_shards=case != "it keeps no shards")
    source = ConnectionRoute("back", 2 if case == "another incarnation" else 1, CONTROL, "signs")
    if case == "a client's key":
        front.hooks.rights_of = lambda _source: Rights("ada")
    heard_ns = peer(front).heard_ns

    front.receive(str(source), greeting(0, BUSY, sign))

    assert (peer(front).heard_ns > heard_ns) == is_heard
    virtual.run(seconds=0.99 * VALID_NS / 1e9)
    assert front.peers.busy.causes() == ({"back": "a slow handler"} if is_kept else {})
    virtual.run(seconds=0.01 * VALID_NS / 1e9)
    assert front.peers.busy.causes() == {}


def three() -> tuple[Virtual, dict[str, Any], Any]:
    """A watcher in `front`, and a receiver each in `back` and `side`, with which it has talked."""
    virtual = Virtual()
    kernels = {name: virtual.add(name) for name in ("front", "back", "side")}
    kernels["front"].life.add("watcher", Watcher)
    kernels["back"].life.add("far", Receiver)
    kernels["side"].life.add("other", Receiver)
    virtual.start()
    outside = virtual.outside("front")
    for name in ("far", "other"):
        outside.say("watcher", Look(name=name))
        virtual.result(outside.ask(outside.to(name), Item(number=-1)))
    virtual.run(seconds=0.01)
    return virtual, kernels, outside


@pytest.mark.parametrize("speaker", ["back", "side"])
def test_only_the_process_of_an_actor_can_call_it_down_up_or_full(speaker: str) -> None:
    virtual, kernels, outside = three()
    heard = kernels["front"].cells["watcher"].actor.heard

    def say(process: str, kind: str, body: object = None) -> None:
        kernel = kernels[process]
        kernel.mailroom.post_control(kernel.peers.links["front"], kind, "far", "far", body)
        virtual.run(seconds=0.01)

    say(speaker, "$down", ("it failed", False))
    assert heard == ["down far"] * (speaker == "back")

    say("back", "$down", ("it failed", False))
    say(speaker, "$up")
    assert heard == ["down far", *["up far"] * (speaker == "back")]

    say(speaker, "$pause")
    assert [*kernels["front"].peers.links[speaker].paused] == ["far"] * (speaker == "back")
    assert virtual.result(outside.ask(outside.to("other"), Item(number=1))) == 1


def test_the_loss_of_a_process_concerns_only_its_own_asks_and_watches() -> None:
    virtual, kernels, outside = three()
    doomed, spared = (outside.ask(outside.to(name), Item(number=1)) for name in ("far", "other"))

    virtual.kill("back")

    assert virtual.result(spared) == 1
    with pytest.raises(ConnectionLost):
        virtual.result(doomed)
    assert {each.split()[1] for each in kernels["front"].cells["watcher"].actor.heard} == {"far"}


def test_a_ref_follows_its_node_to_another_process_although_the_old_one_still_runs() -> None:
    virtual, kernels, outside = three()
    front, ref = kernels["front"], Ref("far")
    assert virtual.result(outside.ask(ref, Item(number=1))) == 1
    kernels["side"].life.spawn(Receiver, "far")

    front.peers.on_book(front.peers.nodes | {"far": "side"}, front.peers.entries)
    virtual.run(seconds=0.01)

    assert virtual.result(outside.ask(ref, Item(number=2))) == 2
    assert (received(kernels["back"]), received(kernels["side"])) == ([1], [2])


def test_a_process_that_leaves_the_book_is_lost_for_good() -> None:
    virtual, kernels, _ = three()
    peers = kernels["front"].peers

    peers.on_book(peers.nodes, {name: peers.entries[name] for name in ("front", "side")})
    peers.mend("back", "it refuses connections")
    virtual.run(seconds=0.01)

    assert kernels["front"].cells["watcher"].actor.heard == ["down far for good"]
    assert ([*peers.links], peers.runs("back"), peers.gone("back")) == (["side"], False, None)


@pytest.mark.parametrize(("process", "at_first"), [("front", ["gone"]), ("@client", ["b", "gone", "a"])])
def test_links_are_made_when_needed_and_listed_as_their_processes_became_known(process, at_first) -> None:
    peers = Virtual().add(process).peers
    entries = {"b": ProcessEntry(1, True), "gone": ProcessEntry(1, False, "it has ended"), "a": ProcessEntry(1, True)}
    peers.on_book({}, entries)
    assert [*peers.links] == at_first

    peers.on_book({}, {"late": ProcessEntry(1, True)} | entries)
    for name in ("late", "a", "b"):
        peers.link_with(name)

    assert [link.process for link in peers.links_in_order()] == ["b", "gone", "a", "late"]


@pytest.mark.parametrize(("busy_ns", "is_disk", "keeps"), [(4, False, True), (5, False, False), (4, True, False)])
def test_a_busy_process_keeps_its_shards_until_it_hangs_unless_its_disk_is_the_cause(busy_ns, is_disk, keeps) -> None:
    _, front, _, _ = two()
    front.cells["near"].sharding = SimpleNamespace(hung_after_ns=5)
    front.routing.instances = lambda _node: ["near", "far"]

    sign = greeting(0, BUSY, BusySign("", "slow", keeps))
    assert front.peers.busy.frames("slow", busy_ns, is_disk=is_disk) == {"back": sign}


def test_an_outbox_that_has_room_again_is_for_the_senders_that_wait(monkeypatch) -> None:
    virtual, front, back, outside = two()
    peer(front).hold()
    for bound in (0, 9):
        monkeypatch.setattr("zactor.kernel.connections.lane.OUTBOX_MESSAGES", bound)
        outside.send(outside.to("far"), Item(number=bound))
    assert len(peer(front).mail.waiters) == 2

    front.peers.writable("back")
    virtual.run()
    assert received(back) == [0, 9]
