"""An operator's new acceptors are proposed only if they can take over, and a leader serves only a current state."""

from __future__ import annotations

import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA, encode_quorums
from nodes.paxos.messages import NO_OP, AcceptSlots, BallotPreempted, PrepareSlots, PValue, Reconfigure
from nodes.paxos.regrouping import BEHIND_MAX
from nodes.paxos.workload import LEAST, PaxosOperator
from tests.nodes.paxos.scripted import BEAT_S, MEMBER, among_scripted, leading
from tests.nodes.paxos.test_regrouping import choose, welcome
from zactor.errors import Refused
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerIdentity, new_identity
from zactor.replication.messages import Deposed, NotLeader, Unavailable
from zactor.testing.stage import Stage

pytestmark = pytest.mark.costly

TWO = Reconfigure(acceptors=("kv/2", MEMBER))
DEPOSED = BallotPreempted(promised=Ballot(9, "kv/1"))


@pytest.fixture(autouse=True)
def _little_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.paxos.regrouping.PATIENCE_NS", 150_000_000)


@pytest.mark.parametrize(
    ("script", "nodes", "words"),
    [
        (
            {"claims": {"arrived": 0}},
            ("kv/2",),
            "kv/2 has not caught up yet: it has received the log only up to slot 0",
        ),
        ({"before_answer": [Full()]}, ("kv/2",), "kv/2 cannot be an acceptor, since its disk is full"),
        ({"known": PeerIdentity(7, {}, (1,))}, ("kv/2",), "kv/2 is not in this group yet"),
        ({"known": None}, ("kv/2",), "kv/2 did not report its identity: .*it is busy"),
        ({"before_answer": [DEPOSED]}, ("kv/2",), "kv/0 does not lead"),
        ({}, ("kv/9",), "kv/9 is not an acceptor of this topology"),
        ({}, (MEMBER,), "no duplicates, found kv/0~"),
    ],
    ids=["behind", "full", "lineage", "silent", "deposed", "unknown", "twice"],
)
def test_a_node_that_could_not_take_over_is_not_proposed(
    virtual: Stage, script: dict[str, object], nodes: tuple[str, ...], words: str
) -> None:
    leader, _, peer = leading(virtual)
    vars(peer).update(script)
    choose(virtual, leader, BEHIND_MAX + 1)

    with pytest.raises((Refused, NotLeader), match=words):
        virtual.ask(MEMBER, Reconfigure(acceptors=(MEMBER, *nodes)))

    assert leader.core.slots.last == BEHIND_MAX + 1


@pytest.mark.parametrize(("seen", "named"), [(("old", 7), "old"), (("kv/2", 6), "kv/2")], ids=["renamed", "lost"])
def test_an_acceptor_is_proposed_under_the_identity_of_its_folder_and_no_success_is_claimed(
    virtual: Stage, seen: tuple[str, int], named: str
) -> None:
    leader, _, peer = leading(virtual)
    peer.claims = {"arrived": 0}
    peer.identity = new_identity(*seen)
    peer.ignores = (PrepareSlots,)
    leader.regrouping.look = lambda: None  # the leader would replace the identity by itself
    choose(virtual, leader, BEHIND_MAX)

    with pytest.raises(Unavailable, match="still waiting for the new acceptors to answer"):
        virtual.ask(MEMBER, TWO)

    assert leader.core.quorums.acceptors == (leader.core.identity, new_identity(named, 7))


def test_a_change_is_neither_answered_nor_followed_by_another_before_it_is_chosen(virtual: Stage) -> None:
    leader, *peers = leading(virtual)
    for peer in peers:
        peer.ignores = (AcceptSlots,)

    with pytest.raises(Unavailable, match="still waiting for the new acceptors to answer"):
        virtual.ask(MEMBER, TWO)
    with pytest.raises(Refused, match=r"cannot be changed now: .*others are about to follow already"):
        virtual.ask(MEMBER, Reconfigure(acceptors=(MEMBER,)))

    assert (welcome(virtual, "kv/1"), leader.core.slots.last) == ("the members are being changed", 1)


def test_a_change_is_answered_when_all_live_replicas_have_saved_it_and_is_made_once(virtual: Stage) -> None:
    leader, left_out, _ = leading(virtual)
    left_out.claims = {"kept": ALPHA - 1}

    with pytest.raises(Unavailable, match="the acceptors were changed, but the change is not yet stored on kv/1"):
        virtual.ask(MEMBER, TWO)
    left_out.claims = {}

    assert virtual.ask(MEMBER, TWO) == (MEMBER, "kv/2")
    assert (len(leader.core.configs.known), leader.core.kept >= ALPHA) == (2, True)


def test_a_change_takes_a_few_heartbeats_and_does_not_wait_for_the_next_look_at_the_group(virtual: Stage) -> None:
    leader, *_ = leading(virtual)
    leader.look_at_the_group = lambda now_ns: None

    assert virtual.ask(MEMBER, TWO) == (MEMBER, "kv/2")


def test_a_leader_that_is_deposed_while_it_waits_for_the_replicas_sends_the_operator_on(virtual: Stage) -> None:
    leader, late, _ = leading(virtual)
    late.claims = {"kept": 0}
    answer = virtual.start_ask(MEMBER, TWO)
    virtual.run(BEAT_S)
    assert (leader.is_serving, answer.done) == (True, False)

    virtual.tell(MEMBER, DEPOSED)

    with pytest.raises(Deposed):
        answer.result()


def test_a_new_leader_serves_only_when_it_has_applied_the_last_adopted_slot(virtual: Stage) -> None:
    leader, *peers = among_scripted(virtual)
    for peer in peers:
        peer.accepted = (PValue(2, Ballot(0, "kv/1"), NO_OP),)
        peer.ignores = (AcceptSlots,)
    virtual.until(lambda: leader.core.leadership is not None)

    for slot in (1, 2):
        with pytest.raises(NotLeader, match="was just elected"):
            virtual.ask(MEMBER, TWO)
        peers[0].claims = {"arrived": slot, "accepted": slot}
        virtual.run(BEAT_S)
        assert leader.applied_index == slot

    assert (leader.is_serving, len(virtual.logged("serving"))) == (True, 1)


def test_a_leader_that_finishes_a_change_serves_only_with_the_next_acceptors(virtual: Stage) -> None:
    leader, *peers = among_scripted(virtual)
    new = leader.quorums_of([leader.core.identity, peers[0].identity])
    for peer in peers:
        peer.accepted = (PValue(1, Ballot(0, "kv/1"), encode_quorums(new)),)

    virtual.until(lambda: leader.is_serving)

    assert (leader.core.quorums, leader.applied_index, leader.applied) == (new, ALPHA, 0)


def test_a_leader_that_finishes_a_change_does_not_serve_when_a_recovery_declares_it_chosen(virtual: Stage) -> None:
    leader, *peers = among_scripted(virtual)
    new = leader.quorums_of([leader.core.identity, peers[0].identity])
    for peer in peers:
        peer.accepted = (PValue(1, Ballot(0, "kv/1"), encode_quorums(new)),)
        peer.ignores = (AcceptSlots,)
    virtual.until(lambda: leader.core.leadership is not None)

    leader.core.choose_all()  # a scout may win while its recovery is being written down
    virtual.run(BEAT_S)

    assert (leader.applied_index > ALPHA, virtual.logged("serving")) == (True, [])


@pytest.mark.parametrize(("waits", "count"), [(False, LEAST), (True, LEAST + 1)])
def test_the_operator_of_trials_makes_each_change_and_leaves_three_acceptors(
    virtual: Stage, waits: bool, count: int
) -> None:
    names = [f"kv/{number}" for number in range(LEAST + 1)]
    for name in names:
        virtual.add(name, "paxos.peer", peers=sorted(set(names) - {name}), machine="kv.store")
    virtual.add("operator", PaxosOperator, peers=names, acceptors=names[:count], pause="100ms", waits=waits)

    virtual.run(2.5)

    assert {len(each["acceptors"].split()) for each in virtual.logged("acceptors_changed")} == {LEAST, count}
    assert (bool(virtual.logged("handed_over")), bool(virtual.logged("snapshot_taken"))) == (waits, True)
