"""What a member tells clients and peers while it joins, follows, is halted, or has a full disk."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.raft import RaftPeer
from nodes.raft import messages as raft
from tests.nodes.raft.ledger import Ledger
from tests.replication import puppets
from tests.replication.lone_member import (
    CANDIDACY,
    EMPTY_CHUNK,
    HEARTBEAT,
    faulty_show_of,  # noqa: F401 - a fixture
    show_of,  # noqa: F401 - a fixture
)
from tests.replication.machines import Tally
from tests.replication.puppets import NODES, PEER, entries
from zactor import Down, Message, Ref, on
from zactor.errors import DiskFull, Refused
from zactor.replication import EndSession, NotLeader, OpenSession, Query, Renew, Submit, Watch
from zactor.replication.consensus.judging import EachLineage
from zactor.replication.log.saving import FULL_S, Full
from zactor.replication.messages import FindTermStart, GiveUpState, Rewind, Unavailable

pytestmark = pytest.mark.costly

FOR_THE_LEADER = [
    OpenSession(),
    Renew(session=1),
    EndSession(session=1),
    Submit(session=1, sequence=1, acknowledged_below=1, bodies=(b"x",)),
    Rewind(given=1),
    FindTermStart(within_ns=1),
]


def refusals(show, messages=FOR_THE_LEADER) -> set[tuple[str, str]]:
    """Return the texts of the `NotLeader` for these messages, each with the leader that it names."""
    found = set()
    for message in messages:
        with pytest.raises(NotLeader) as raised:
            show.ask(message)
        found.add((str(raised.value), raised.value.detail))
    return found


def test_a_member_without_a_group_refuses_clients_and_operators_and_ignores_peers(virtual) -> None:
    virtual.add(PEER, RaftPeer, peers=[virtual.probe("kv/1")], machine="kv.store")
    virtual.run(0.01)
    virtual.tell(PEER, HEARTBEAT)

    for message in (*FOR_THE_LEADER, Query(body=b"", level="eventual"), Watch(body=b"")):
        with pytest.raises(NotLeader):
            virtual.ask(PEER, message)
    for message in (raft.TakeSnapshotNow(), EMPTY_CHUNK):
        with pytest.raises(Refused, match="no group yet"):
            virtual.ask(PEER, message)
    assert virtual.ask(PEER, GiveUpState()) is None
    assert virtual.actor(PEER)._member_parts.log_service.reads.begin_barrier(1) is False
    with pytest.raises(NotLeader, match="no group yet"):
        virtual.actor(PEER)._member_parts.log_service.reads.question_for_leader()
    virtual.kernel(PEER).times_handlers = True  # as for metrics
    assert virtual.inspect(PEER)["actors"][0]["lags"] == {}


def test_a_member_that_does_not_serve_names_the_leader_as_far_as_it_knows(show_of) -> None:
    show = show_of().formed()
    assert refusals(show) == {("kv/0 does not lead; nobody that it knows does", "")}
    with pytest.raises(Unavailable, match="the leader did not say what is committed: kv/0 does not lead; nobody"):
        show.ask(Query(body=b""))

    show.following(b"x")
    assert refusals(show) == {("kv/0 does not lead; kv/1 does", "kv/1")}
    assert show.peer.status().endswith(", 1 commands")
    with pytest.raises(Refused, match="no longer reports a diverged state"):
        show.ask(GiveUpState())

    show.first.obeys = True
    show.first.stores = False
    show.stage.until(lambda: show.peer.core.leadership is not None)
    assert refusals(show) == {("kv/0 was just elected, and does not know yet what is committed", PEER)}
    assert not show.peer.has_stopped_serving()
    show.peer.may_accept = NODES[1:].__contains__  # like a proposer of Paxos, which is no renamed acceptor
    assert show.peer.not_leader().detail == PEER


@pytest.mark.parametrize(("sender", "named"), [("old/2", "kv/2"), ("proposer/2", "proposer/2")])
def test_a_leader_is_named_by_its_present_name_which_a_linked_node_has_already(show_of, sender, named) -> None:
    show = show_of()
    leader = show.stage.probe(sender)
    peer = show.formed().peer
    peer.may_accept = NODES.__contains__
    if sender == named:
        peer.peers = (*peer.peers, Ref(sender))
        peer.link_changed(None)

    leader.tell(PEER, HEARTBEAT)
    show.stage.run(0.01)

    assert peer.not_leader().detail == named


def test_a_halted_member_reads_nothing_takes_no_snapshot_and_says_so_when_nobody_leads(show_of) -> None:
    show = show_of(Tally, snapshot_bytes=1).following(b"no number")
    show.stage.allow_failures(ValueError)

    assert refusals(show) == {("kv/0 does not lead; kv/1 does", "kv/1")}
    for message in (Query(body=b""), Query(body=b"", level="session", at_least=9), EMPTY_CHUNK):
        with pytest.raises(Unavailable, match="has halted here"):
            show.asked_by(show.first, message).result()
    assert not show.stage.logged("snapshot_failed")
    show.stage.until(lambda: not show.peer.core.leader)
    [(text, _)] = refusals(show)
    assert text.startswith("kv/0: it has halted at entry 1")
    assert "0 commands; it has halted" in show.peer.status()


def test_only_the_end_of_the_leader_spares_the_election_timeout(faulty_show_of) -> None:
    show = faulty_show_of(election_timeout="5s").following()

    for name, leader in (("kv/2", "kv/1"), ("kv/1", "")):
        show.stage.kill(name, stay=True)
        show.stage.run(0.3)
        assert show.peer.core.leader == leader


class Watching(RaftPeer):
    ended = ()

    @on
    def down(self, message: Down) -> None:
        self.ended += (message.ref.name,)


def test_a_member_watches_the_peers_of_a_changed_topology_and_no_others(faulty_show_of) -> None:
    show = faulty_show_of(Ledger, Watching)
    show.stage.add("kv/3", puppets.Puppet)
    peer = show.formed().peer
    peer.peers = (Ref("kv/1"), Ref("kv/3"))
    peer.link_changed(None)
    show.stage.run(0.1)

    for name in ("kv/1", "kv/2", "kv/3"):
        show.stage.kill(name, stay=True)
    show.stage.run(0.5)

    assert sorted(peer.ended) == ["kv/1", "kv/3"]


def test_a_changed_topology_gives_a_member_no_other_judge(show_of) -> None:
    peer = show_of().formed().peer
    judges = EachLineage(object)
    judge = judges.of(peer)

    peer.peers = (*peer.peers, Ref("earlier/0"))
    peer.link_changed(None)

    assert judges.of(peer) is judge


def test_a_member_that_starts_behind_votes_only_for_the_most_advanced_peer(faulty_show_of) -> None:
    show = faulty_show_of().following(b"x")
    own = show.ask(raft.Hello())
    show.first.identity = replace(own, progress=(4, 9))
    show.second.identity = own
    show.stage.kill(PEER)
    show.stage.until(lambda: bool(show.second.got(raft.Hello)))
    show.stage.run(0.05)

    show.hears(show.second, CANDIDACY)
    show.hears(show.first, CANDIDACY)

    assert (show.first.got(raft.Vote), show.second.got(raft.Vote)) == ([raft.Vote(term=5, is_granted=True)], [])


class Hold(Message[bool]):
    """Begin the saves of this turn, and hold later ones back. The answer: a save is in progress within the hold."""


class Holding(RaftPeer):
    @on(interleave=True)
    async def hold_saves(self, message: Hold) -> bool:
        self.on_turn_end()
        async with self.saving.hold():
            return self.saving.is_writing


def test_a_hold_waits_for_the_saves_and_only_a_save_may_find_the_disk_full(show_of) -> None:
    show = show_of(Ledger, Holding).formed()
    with pytest.raises(DiskFull):
        show.peer.on_disk_failed(DiskFull("a write of the subclass"))
    show.first.say(entries(b"x"))
    held = show.asked_by(show.first, Hold())

    show.stage.until(lambda: show.peer.saving.is_writing)
    with pytest.raises(PermissionError):
        show.peer.on_disk_failed(PermissionError())

    assert held.result() is False
    assert not show.stage.logged("log_writable")


def test_a_full_member_promises_nothing_until_its_saves_are_repeated(faulty_show_of) -> None:
    show = faulty_show_of(Ledger, Holding, election_timeout="5s").formed()
    show.stage.do("full_disk", PEER)
    show.first.say(entries(bytes(300_000)))
    show.stage.until(lambda: bool(show.second.got(Full)))

    show.peer.on_disk_failed(DiskFull("a later save of the same turn"))
    show.hears(show.second, CANDIDACY)
    with pytest.raises(DiskFull, match="an earlier write to the log failed"):
        show.ask(Hold())
    with pytest.raises(Refused, match="is full"):
        show.ask(raft.TakeSnapshotNow())
    assert (show.peer.core.term, show.first.got(raft.Appended)) == (1, [])
    show.stage.heal()
    show.stage.run(2 * FULL_S)

    assert (show.first.got(raft.Appended), show.peer.saving.is_full) == ([raft.Appended(term=1, index=1)], False)
    assert len(show.stage.logged("log_full")) == len(show.stage.logged("log_writable")) == 1
