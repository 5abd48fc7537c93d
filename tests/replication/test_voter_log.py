"""A voter logs its answers with their reasons, also if the answer is silence, and no candidate floods that log."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.paxos.ballots import Ballot
from nodes.paxos.messages import PrepareSlots
from nodes.raft.messages import RequestVote, TimeoutNow
from tests.nodes.paxos.test_counting import NOW_NS, peer, promise_of, stand
from zactor import Actor, method
from zactor.replication.consensus.election_log import LOUD_ANSWERS, ROW_GAP_NS, ElectionLog
from zactor.replication.consensus.peering import DISK_IS_FULL, IS_IN_DOUBT
from zactor.replication.members.doubts import ElectionDoubt

PREPARE = PrepareSlots(ballot=Ballot(9, "p0"), first_slot=1)


class Voter(Actor):
    def on_start(self) -> None:
        self.elections = ElectionLog(self)

    @method
    def refuse(self, to: str, terms: list[int]) -> None:
        for term in terms:
            self.elections.note("vote_refused", {"to": to, "term": term})


@pytest.mark.parametrize(
    ("to", "pause_ns", "is_logged"), [("a", ROW_GAP_NS - 10**9, False), ("a", ROW_GAP_NS, True), ("b", 0, True)]
)
def test_a_row_of_answers_is_of_one_candidate_and_ends_with_a_pause(virtual, to, pause_ns, is_logged):
    virtual.add("voter", Voter)
    virtual.run(0)
    virtual.kernel("voter").log_debug = False
    virtual.ask("voter", Voter.refuse("a", list(range(1, 2 * LOUD_ANSWERS + 1))))
    virtual.run(pause_ns / 1e9)

    virtual.ask("voter", Voter.refuse(to, [99]))

    assert [(each["term"], each.get("answers")) for each in virtual.logged("vote_refused")] == [
        *((term, None) for term in range(1, LOUD_ANSWERS + 1)),
        (2 * LOUD_ANSWERS, 2 * LOUD_ANSWERS),
        *[(99, None)] * is_logged,
    ]


@pytest.mark.parametrize("reason", [DISK_IS_FULL, IS_IN_DOUBT], ids=["full", "in doubt"])
@pytest.mark.parametrize(
    ("kind", "event", "messages"),
    [
        ("raft.peer", "vote_refused", [RequestVote(term=9, last_index=9, last_term=9)]),
        ("paxos.peer", "promise_refused", [PREPARE]),
    ],
)
def test_a_member_that_may_not_answer_a_candidate_says_why(virtual, kind, event, messages, reason):
    virtual.add("kv", kind, machine="kv.store")
    virtual.until(lambda: bool(virtual.logged("became_leader")))
    virtual.settle()
    member = virtual.actor("kv")
    if reason is DISK_IS_FULL:
        member.saving.is_full = True
        messages = [*messages, TimeoutNow(term=9)] if kind == "raft.peer" else messages
    else:
        member._member_parts.founding.doubt = ElectionDoubt()

    for message in messages:
        virtual.tell("kv", message)
    virtual.settle()

    assert [each["because"] for each in virtual.logged(event)] == [reason.because]
    assert not virtual.logged("handler_failed")


@pytest.mark.parametrize(("size_max", "event"), [(6, "promise_given"), (5, "promise_refused")])
def test_an_acceptor_gives_no_promise_beyond_its_bound(size_max, event):
    acceptor = peer("p2", [b"aaa", b"bbb"])
    acceptor.settings = replace(acceptor.settings, promise_size_max=size_max)

    acceptor.receive("p0", PREPARE, NOW_NS)

    assert [name for name, _ in acceptor.notes if name.startswith("promise_")] == [event]
    assert (acceptor.slots.promised == PREPARE.ballot) is (event == "promise_given")


def test_a_peer_that_is_no_acceptor_neither_promises_nor_refuses():
    learner = peer("p2")
    learner.is_acceptor = False

    assert promise_of(learner, stand(peer("p0"))) == []
    assert not [name for name, _ in learner.notes if name.startswith("promise_")]
