"""After `zactor restore`, no key has the revision of a lost change, and all committed keys keep their revisions."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

import pytest

from nodes.kv.client import KvClient
from nodes.kv.locks import Lock
from nodes.paxos.actor import AcceptorAlone, Replica
from nodes.raft.core import HardState
from nodes.raft.messages import EntryType, LogEntry
from nodes.raft.storage import RaftDiskState
from tests.nodes.kv.cluster import KINDS, Town, User
from tests.nodes.kv.test_recovering import recover
from zactor.errors import Failure
from zactor.replication.log.restoring import last_committed
from zactor.replication.members.identity import AcknowledgedEntries, SavedEnd
from zactor.sim.heap import WALL_NS
from zactor.storage.setbacks import Setback, marking
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

Save = dict[str, Any]


@pytest.fixture(params=KINDS)
def town(request: pytest.FixtureRequest) -> Iterator[Town]:
    with Simulated(1) as stage:
        town = Town(stage, ("first", "second"), kind=KINDS[request.param])
        for user in ("first", "second"):
            town.run(lambda kv: kv.put(b"early", b""), user)
        town.stores()
        yield town


def save(town: Town) -> Save:
    return {name: town.stage.sim.machines[name].copy() for name in town.names}


def restore(town: Town, saved: Save, away: Collection[str] = ()) -> None:
    stage = town.stage
    for name in town.names:
        stage.launcher.stop(name)
    stage.run(0.1)
    stage.heal()
    for name in town.names:
        machine = stage.sim.machines[name]
        machine.put_back(saved.get(name, {}))
        for operation in marking(name, Setback("restored", WALL_NS + stage.now_ns)):
            machine.do(operation)
        if name not in away:
            stage.start(name)


def read(town: Town, key: bytes) -> Any:
    return town.get(lambda kv: kv.get(key), "second")


def write(town: Town) -> int:
    return town.get(lambda kv: kv.put(b"key", b""), "second").revision


def get_ahead_of_the_clock(town: Town) -> None:
    """Do what `kv restore` does with a file from a computer whose clock is an hour ahead."""
    town.run(lambda kv: kv.rewind(WALL_NS // 1000 + 3600 * 10**6), "second")
    town.stage.run(0.2)


class Deposed:
    """A save with a change that only the leader has. The other peers then give its revision to another change."""

    def __init__(self, town: Town) -> None:
        self.town = town
        self.early = read(town, b"early")
        self.leader = town.leader()
        self.others = [name for name in town.names if name != self.leader]
        town.stage.partition(self.leader, *self.others, "second")
        town.stage.partition("first", *self.others)
        self.answer = town.begin(self._put, "first")
        town.stage.run(0.1)
        self.saved = save(town)
        self.lost = town.get(lambda kv: kv.put(b"key", b"second"), "second")

    async def _put(self, kv: KvClient) -> None:
        self.written = await kv.put(b"key", b"first")

    def restore_up_to_the_jump(self) -> None:
        """Let a leader commit the change. It then waits for the note of a peer that is away."""
        restore(self.town, self.saved, away=self.others[:1])
        self.town.stage.until(lambda: bool(self.town._leaders()))
        self.town.stage.run(0.5)
        assert self.town.stage.actor(self.leader).hosted.items.by_key[b"key"].modified == self.lost.revision

    def check(self) -> None:
        self.answer.result()
        item = read(self.town, b"key")
        assert (item.value, item.version, item.modified) == (b"first", 1, self.written.revision)
        assert item.created == item.modified > self.lost.revision + 10**9


@pytest.mark.invariants_of("LineageGuard", "Service", "LogFiles", "Digests")
@pytest.mark.parametrize(
    "town",
    [
        pytest.param("raft", marks=pytest.mark.invariants_of("Raft", "Progress")),
        pytest.param("paxos", marks=pytest.mark.invariants_of("MultiPaxos")),
    ],
    indirect=True,
)
@pytest.mark.parametrize("away", [0, 1])
def test_a_change_that_only_a_deposed_leader_had_gets_a_new_revision(town: Town, away: int) -> None:
    story = Deposed(town)

    restore(town, story.saved, story.others[:away])

    story.check()
    assert read(town, b"early") == story.early
    assert len(town.stage.logged("revisions_renewed")) == 1
    town.stage.run(1.0)
    assert len(town.stage.logged("snapshot_taken")) == 3 - away, "a snapshot replaces the entry"
    for name in story.others[:away]:
        town.stage.start(name)
    town.stage.run(2.0)
    assert len({store.digest() for store in town.stores()}) == 1


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("is_ahead", [False, True], ids=["in time", "ahead of the clock"])
@pytest.mark.parametrize("event", ["restart", "recover", "restore"])
def test_a_restore_that_is_interrupted_before_the_jump_still_renumbers(town: Town, event: str, is_ahead: bool) -> None:
    if is_ahead:
        get_ahead_of_the_clock(town)
    story = Deposed(town)
    story.restore_up_to_the_jump()

    if event == "restart":
        town.restart(lambda _name: None)
    elif event == "recover":
        recover(town, story.leader)
    else:
        restore(town, save(town))

    story.check()
    assert event != "restart" or read(town, b"early") == story.early


@pytest.mark.parametrize("left_out", ["nobody", "a follower", "the leader"])
def test_the_last_answered_lock_of_a_save_is_still_held(town: Town, left_out: str) -> None:
    lock = Lock(b"lock", town.get(lambda kv: kv.hold(600), "second"))
    town.run(lambda _kv: lock.acquire(), "second")
    town.stage.run(0.1)
    saved = save(town)
    follower = next(name for name in town.names if name != town.leader())
    saved.pop({"nobody": "", "a follower": follower, "the leader": town.leader()}[left_out], None)

    restore(town, saved)

    town.run(lambda _kv: lock.lease.renew(), "second")
    assert town.get(lambda kv: kv.transaction((lock.condition,)), "second").succeeded
    assert town.stage.logged("revisions_renewed") == []


def test_acceptors_without_a_state_machine_vouch_for_the_last_change() -> None:
    with Simulated(1) as stage:
        town = Town(stage, (), count=0)
        acceptors = ["a/0", "a/1", "a/2"]
        town.names = ["kv", *acceptors]
        stage.add("kv", Replica, acceptors=acceptors, peers=[], machine="kv.store")
        for name in acceptors:
            stage.add(name, AcceptorAlone, acceptors=[each for each in acceptors if each != name], peers=["kv"])
        stage.add("second", User, peers=["kv"])
        written = town.get(lambda kv: kv.put(b"key", b""), "second")

        restore(town, save(town))

        assert town.get(lambda kv: kv.put(b"later", b""), "second").revision > 10**9
        assert read(town, b"key").modified == written.revision


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("story", ["in the log", "in snapshots", "a peer lags", "a peer is left out", "recover"])
def test_revisions_that_are_ahead_of_the_clock_jump_once(town: Town, story: str) -> None:
    follower = next(name for name in town.names if name != town.leader())
    lagging = save(town)[follower]
    get_ahead_of_the_clock(town)
    if story == "in snapshots":
        town.snapshot_and_restart()
    kept = write(town)
    town.stores()
    saved = save(town) | {"a peer lags": {follower: lagging}, "a peer is left out": {follower: {}}}.get(story, {})
    town.stage.partition(follower, "second", *{*town.names} - {follower})
    lost = max(write(town) for _ in range(5))

    if story == "recover":
        recover(town, follower, is_restarted=True)
        town.restart(lambda _name: None)
    else:
        restore(town, saved)
        assert read(town, b"key").modified == kept

    first = write(town)
    assert first > lost + 10**9
    with pytest.raises(Failure, match="restored or recovered"):
        town.run(lambda kv: anext(aiter(kv.watch(b"key", start=lost))), "second")
    town.snapshot_and_restart()
    assert first < write(town) < first + 10
    town.stage.run(2.0)
    assert [town.stage.actor(name)._member_parts.founding.known.owed_floor for name in town.names] == [0, 0, 0]


@pytest.mark.parametrize(
    ("rows", "last"),
    [
        ([[("1", 1, 9)], [("1", 1, 7)], [("1", 1, 5)]], 7),
        ([[("1", 1, 9)], [("2", 1, 9)], []], 3),
        ([[("1", 4, 9)], [("1", 5, 9)], []], 3),
        ([[("1", 4, 5), ("2", 6, 9)], [("1", 4, 5)], [("2", 6, 8)]], 8),
    ],
    ids=["the median", "two leaders", "a gap", "one ballot after another"],
)
def test_entries_are_committed_as_far_as_a_quorum_has_them_from_one_leader(rows: list[Any], last: int) -> None:
    ends = [
        SavedEnd(f"kv/{number}", 1, number + 1, tuple(AcknowledgedEntries(*row) for row in own))
        for number, own in enumerate(rows)
    ]

    assert last_committed(ends, lambda _index, identities: len(identities) >= 2) == last


@pytest.mark.parametrize("town", ["raft"], indirect=True)
@pytest.mark.parametrize(("term", "counts"), [(2, True), (3, True), (4, False)])
def test_figure_8_an_entry_does_not_count_if_a_term_lies_in_between(town: Town, term: int, counts: bool) -> None:
    parts = town.stage.actor("kv/0")._member_parts
    found = RaftDiskState(
        HardState(term), parts.log_files.head(members=None), [LogEntry(2, EntryType.COMMAND, b"")], 0, []
    )

    assert bool(parts.founding.saved_end(found, 1).acknowledged) == counts
