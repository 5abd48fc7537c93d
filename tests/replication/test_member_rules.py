"""What a member tells clients and peers in each of its states: joining, following, leading, halted, full, replaced."""

from __future__ import annotations

import gc
from typing import Any

import pytest
from msgspec.structs import replace

from nodes.raft import RaftPeer
from nodes.raft import messages as raft
from tests.nodes.raft.ledger import Ledger
from tests.replication import puppets
from tests.replication.machines import Tally
from tests.replication.puppets import NODES, PEER, S, entries, slow_down
from zactor import Down, Message, Ref, on
from zactor.errors import DiskFull, Refused
from zactor.plugins.registry import machine
from zactor.replication import EndSession, LogFiles, NotLeader, OpenSession, OtherGroup, Query, Renew, Submit, Watch
from zactor.replication.batches import decode_batch
from zactor.replication.comparing import DigestReport, StateDigest
from zactor.replication.digests import PERIOD_NS_MIN
from zactor.replication.identity import PeerIdentity
from zactor.replication.judging import EachLineage
from zactor.replication.lineage import Superseded
from zactor.replication.messages import (
    FindTermStart,
    GiveUpState,
    MachineFailed,
    PrepareRepair,
    Recover,
    Rewind,
    Unavailable,
)
from zactor.replication.origin import origin_of
from zactor.replication.replica import PendingChange
from zactor.replication.saving import FULL_S, Full
from zactor.replication.sessions import encode_founding

pytestmark = pytest.mark.costly

show_of = puppets.show_of
faulty_show_of = puppets.faulty_show_of

FOR_THE_LEADER = [
    OpenSession(),
    Renew(session=1),
    EndSession(session=1),
    Submit(session=1, sequence=1, acknowledged_below=1, bodies=(b"x",)),
    Rewind(given=1),
    FindTermStart(within_ns=1),
]
HEARTBEAT = raft.Heartbeat(term=1, commit_index=0, round=1)
CANDIDACY = raft.RequestVote(term=5, last_index=9, last_term=4, is_transfer=True)
EMPTY_CHUNK = raft.SnapshotChunk(term=1, number=2, offset=0, size=9, data=b"")


def refusals(show, messages=FOR_THE_LEADER) -> set[tuple[str, str]]:
    """Return the texts of the `NotLeader` for these messages, each with the leader that it names."""
    found = set()
    for message in messages:
        with pytest.raises(NotLeader) as raised:
            show.ask(message)
        found.add((str(raised.value), raised.value.detail))
    return found


# --- who leads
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
    assert virtual.actor(PEER).read_barrier(1) is False
    with pytest.raises(NotLeader, match="no group yet"):
        virtual.actor(PEER).ask_leader()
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


# --- the disk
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


# --- lineages
@pytest.mark.parametrize("news", [replace(HEARTBEAT, lineage=(5,)), Superseded(lineage=(5,))], ids=["rpc", "told"])
def test_news_of_a_later_lineage_reach_no_core_and_make_the_member_ask_its_peers(show_of, news) -> None:
    show = show_of().formed()
    show.hears(show.first, Superseded(lineage=()))
    assert show.first.heard == []

    show.hears(show.first, news)

    assert (show.first.heard, show.second.heard, show.peer.core.term) == ([raft.Hello()], [raft.Hello()], 0)


def test_a_recovered_member_stamps_its_messages_and_tells_only_linked_peers_of_the_former_lineage(show_of) -> None:
    show = show_of().formed()
    stranger = show.stage.probe("stranger")
    show.ask(Recover())
    show.stage.until(lambda: bool(show.first.got(raft.Heartbeat)), 2.0)
    lineage = show.peer.lineage
    show.second.heard.clear()

    stranger.tell(PEER, CANDIDACY)
    show.hears(show.first, CANDIDACY)
    for message in (raft.ReadIndex(), EMPTY_CHUNK, raft.Join(identity="kv/1~1")):
        with pytest.raises(NotLeader, match="not in the same group"):
            show.asked_by(show.first, message).result()

    assert lineage
    assert {each.lineage for each in show.first.got(raft.Heartbeat)} == {lineage}
    assert show.first.got(Superseded) == [Superseded(lineage=lineage)] * 3
    assert (show.peer.is_serving, show.second.got(raft.Hello)) == (True, [])
    stranger.expect_nothing(0.01)


@pytest.mark.parametrize("work", ["save", "snapshot"])
def test_a_replaced_member_is_silent_and_gives_up_its_log_when_the_disk_is_idle(faulty_show_of, monkeypatch, work):
    show = faulty_show_of().following(b"x")
    read = show.begin(Query(body=b"", level="session", at_least=9))
    if work == "save":
        show.stage.do("stall_disk", PEER, for_s=1.0)
        show.hears(show.first, entries(b"x", b"y"))
    else:
        slow_down(monkeypatch, show, LogFiles, "write_snapshot", 1.0)
        show.begin(raft.TakeSnapshotNow())
    show.first.identity = replace(show.ask(raft.Hello()), lineage=(5,))
    show.hears(show.first, Superseded(lineage=(5,)))
    show.second.heard.clear()

    show.hears(show.second, CANDIDACY)
    show.stage.run(0.8)
    assert (show.second.heard, show.stage.logged("log_given_up"), show.peer.core.leader) == ([], [], "")
    show.stage.until(lambda: read.done, 1.0)

    with pytest.raises(Unavailable):
        read.result()
    assert (show.peer.has_group, show.peer.applied, show.peer.hosted.items) == (False, 0, [])


# --- origins
def test_a_request_for_another_origin_is_refused_before_and_after_the_first_command(show_of) -> None:
    show = show_of(is_alone=True).leading()
    origin = origin_of(show.ask(raft.Hello()).genesis)

    for applied in range(2):
        for wrong in (0, origin + 1):
            queries = [Query(body=b"", level=level, origin=wrong) for level in ("linearizable", "eventual")]
            waiting = [Query(body=b"", level="session", at_least=9, origin=wrong), Watch(body=b"0", origin=wrong)]
            for message in (*queries, *waiting, OpenSession(origin=wrong), FindTermStart(within_ns=1, origin=wrong)):
                with pytest.raises(OtherGroup) as raised:
                    show.ask(message)
                assert (raised.value.origin, raised.value.index) == (origin, applied)
        assert show.ask(Query(body=b"", origin=origin)) == show.ask(Query(body=b"", level="eventual", at_least=9))
        assert show.ask(OpenSession(origin=origin)) == origin + applied + 1

    batches = [decode_batch(show.peer.core.log.entry(index).body) for index in (2, 3)]
    assert [encode_founding(origin) in batch.records for batch in batches] == [True, False]


def test_the_log_decides_the_origin_from_its_first_command_on(show_of) -> None:
    show = show_of().following(b"x")

    with pytest.raises(OtherGroup) as raised:
        show.ask(Watch(body=b"0", origin=origin_of(show.ask(raft.Hello()).genesis)))

    assert raised.value.origin == 0


@pytest.mark.parametrize("case", ["old client", "new client", "old group", "other machine"])
def test_only_an_old_client_of_a_store_with_an_origin_is_told_that_it_watches_a_former_group(show_of, case) -> None:
    show = show_of(Ledger if case == "other machine" else machine("kv.store"))
    if case == "old group":
        show.first.identity = PeerIdentity(1, {})
    origin = origin_of(show.leading().ask(raft.Hello()).genesis)

    with pytest.raises(Refused, match="was begun again" if case == "old client" else "has not received"):
        show.ask(Watch(body=b"0", at_least=1, wait_ns=1, origin=origin if case == "new client" else None))


# --- the service
def test_a_plain_machine_has_no_watches_and_no_expiry_and_its_bugs_are_logged(show_of) -> None:
    show = show_of(Tally, is_alone=True).leading()
    show.stage.run(1.0)

    with pytest.raises(Refused, match="nothing that can be watched"):
        show.ask(Watch(body=b""))
    with pytest.raises(MachineFailed):
        show.ask(Query(body=b"0"))

    assert [each["method"] for each in show.stage.logged("machine_failed")] == ["query"]
    assert (show.ask(EndSession(session=7)), show.peer.applied) == (None, 0)
    assert [show.ask(FindTermStart(within_ns=within_ns)) for within_ns in (S, 2 * S)] == [None, 0]


class Timer(Ledger):
    """Notes the times of empty entries, and keeps its expiry until that has come."""

    def __init__(self) -> None:
        super().__init__()
        self.stamps: list[int] = []

    def apply(self, entries: Any) -> list[bytes]:
        [entry] = entries
        if not entry.body:
            self.stamps.append(entry.time_ns)
            if entry.time_ns < self.due_ns:
                return [b""]
        return super().apply(entries)

    def show_log_time_by(self, read_ns: Any) -> None:
        self.read_ns = read_ns


class EarlyTimer(Timer):
    takes_early_entries = True


@pytest.mark.parametrize(("kind", "stamps_s"), [(Timer, [2.5]), (EarlyTimer, [1.0, 2.0, 2.5])])
def test_a_quiet_log_gets_the_time_at_an_expiry_and_each_second_only_on_request(show_of, kind, stamps_s) -> None:
    show = show_of(kind, is_alone=True).leading()
    show.change(b"due:%d" % (2.5 * S))
    timer = show.peer.hosted

    show.stage.run(5.0)
    show.ask(Query(body=b""))

    assert [(time_ns - timer.times[0]) / S for time_ns in timer.stamps] == pytest.approx(stamps_s, abs=0.2)
    assert (timer.read_ns() - timer.times[0]) / S == pytest.approx(5.0, abs=0.01)


def test_a_follower_proposes_no_expiry_and_ends_it_once_when_it_leads(show_of) -> None:
    show = show_of(Timer).following(b"due:1")
    show.stage.run(1.5)

    show.leading().stage.run(0.5)

    assert len(show.peer.hosted.stamps) == 1


def test_a_session_whose_end_was_not_committed_is_no_failure_of_the_deposed_leader(show_of) -> None:
    show = show_of(lease="200ms").leading()
    peer = show.peer
    session = show.ask(OpenSession())
    show.first.stores = False
    show.second.stores = False
    show.stage.until(lambda: bool(show.stage.logged("lease_ended")))

    show.hears(show.first, replace(HEARTBEAT, term=9))

    assert (show.peer is peer, peer.is_serving, peer.sessions.ids()) == (True, False, (session,))


def test_a_leader_keeps_no_change_that_it_has_answered(show_of) -> None:
    show_of(is_alone=True).leading().change(b"answered long ago")

    assert not [each for each in gc.get_objects() if type(each) is PendingChange and b"long ago" in each.record]


def test_a_leader_that_differs_from_most_peers_repairs_nobody(show_of) -> None:
    show = show_of().leading()
    show.change(b"x")
    show.stage.run(1.2)
    own = [each.digests[0] for each in show.first.got(raft.Heartbeat) if each.digests][-1]
    last = own.digests[-1]
    theirs = (StateDigest(last.applied, last.index, last.digest ^ 1),)
    reports = tuple(DigestReport(node, own.code, theirs) for node in NODES[1:])
    show.hears(show.first, raft.HeartbeatReply(term=1, round=1, digests=reports))
    show.stage.run(0.6)

    with pytest.raises(Refused, match="the leader kv/0 has also diverged from the majority"):
        show.ask(PrepareRepair(node="kv/2"))


def test_only_the_own_digest_of_each_period_travels_on_some_replies_to_heartbeats(show_of) -> None:
    show = show_of().following(b"a", b"b", b"c", step_ns=PERIOD_NS_MIN)
    show.hears(show.first, replace(HEARTBEAT, digests=(DigestReport("kv/2", 1),)))
    show.first.heard.clear()

    for _ in range(5):
        show.stage.run(0.2)
        show.hears(show.first, HEARTBEAT)
        show.hears(show.first, HEARTBEAT)

    replies = show.first.got(raft.HeartbeatReply)
    [report] = next(each.digests for each in replies if each.digests)
    assert [each.applied for each in report.digests][:2] == [1, 2]
    assert not any(each.digests for each in replies[1::2])
