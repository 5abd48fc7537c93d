"""What a member does beside applying commands: expiries, the time, the ends of sessions, and digests."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import gc
from typing import Any

import pytest
from msgspec.structs import replace

from nodes.raft import messages as raft
from tests.nodes.raft.ledger import Ledger
from tests.replication.lone_member import (
    HEARTBEAT,
    show_of,  # noqa: F401 - a fixture
)
from tests.replication.machines import Tally
from tests.replication.puppets import NODES, S
from zactor.errors import Refused
from zactor.replication import EndSession, OpenSession, Query, Watch
from zactor.replication.guards.comparing import DigestReport, StateDigest
from zactor.replication.guards.digests import PERIOD_NS_MIN
from zactor.replication.messages import FindTermStart, MachineFailed, PrepareRepair
from zactor.replication.requests.replica import PendingChange

pytestmark = pytest.mark.costly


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
    show.stage.allow_failures("state_differs")
    show.change(b"x")
    show.stage.run(1.2)
    own = [each.digests[0] for each in show.first.got(raft.Heartbeat) if each.digests][-1]
    last = own.digests[-1]
    theirs = (StateDigest(last.applied, last.index, last.digest ^ 1),)
    reports = tuple(DigestReport(node, own.code, theirs) for node in NODES[1:])
    show.hears(show.first, raft.HeartbeatReply(term=1, round=1, digests=reports))
    show.stage.run(0.6)

    with pytest.raises(Refused, match="kv/0: its state differs from that of kv/1, kv/2"):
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
