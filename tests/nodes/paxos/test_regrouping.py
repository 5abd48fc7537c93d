"""When a leader makes a node an acceptor, and when the former ones may stop. On a real core."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace

import pytest

from nodes.paxos.configs import ALPHA, decode_quorums
from nodes.paxos.messages import PrepareSlots
from nodes.paxos.quorums import Quorums, flexible
from nodes.paxos.regrouping import BEHIND_MAX, PaxosRegrouping
from tests.nodes.paxos.test_acceptor import TIMEOUT_NS
from tests.nodes.paxos.test_counting import NAMES, hear, peer, promise_of, sync
from tests.nodes.paxos.test_leader import accepts, elected, replies
from zactor.replication.identity import PeerMemory, node_of


class Leader:
    """The member p0 of three around its regrouping."""

    own_name = "p0"
    has_group = True
    is_proposer = True
    is_serving = True
    election_timeout = TIMEOUT_NS

    def __init__(self, phase1: int = 0, phase2: int = 0) -> None:
        self.core = elected()
        self._phases = phase1, phase2
        self._member_parts = SimpleNamespace(
            roster=SimpleNamespace(nodes=set(NAMES[:3]), node_of=node_of),
            disk_space=SimpleNamespace(full_nodes=[]),
            founding=SimpleNamespace(known=PeerMemory(1, followed=NAMES[:3])),
        )
        self.regrouping = PaxosRegrouping(self)

    def now_ns(self) -> int:
        return self.core.now_ns

    def may_accept(self, _node: str) -> bool:
        return True

    def quorums_of(self, acceptors: Iterable[str]) -> Quorums:
        return flexible(sorted(acceptors), *self._phases)

    def choose_all(self) -> None:
        sync(self.core)
        accepts(self.core, "p1", self.core.slots.last)

    @property
    def proposed_acceptors(self) -> list[tuple[str, ...]]:
        return [found.acceptors for each in self.core.slots.after(0) if (found := decode_quorums(each.value))]


@pytest.mark.parametrize(("lag", "is_taken"), [(BEHIND_MAX, True), (BEHIND_MAX + 1, False)])
def test_a_lost_disk_becomes_an_acceptor_only_when_it_is_close(lag: int, is_taken: bool) -> None:
    leader = Leader()
    for _ in range(lag):
        leader.core.propose(b"x")
    leader.choose_all()
    replies(leader.core, "p1", arrived=lag)
    replies(leader.core, "p2", acceptor="p2~new")

    leader.regrouping.look()

    assert leader.proposed_acceptors == ([("p0", "p1", "p2~new")] if is_taken else [])
    assert leader.regrouping.welcome(["p2"]).word == "wait"


@pytest.mark.parametrize(
    ("phases", "answers", "word"),
    [((0, 0), True, "yes"), ((3, 0), True, "no"), ((2, 1), False, "wait"), ((1, 2), False, "wait")],
)
def test_an_acceptor_may_go_only_if_the_rest_has_both_quorums(
    phases: tuple[int, int], answers: bool, word: str
) -> None:
    leader = Leader(*phases)
    if answers:
        replies(leader.core, "p1")

    assert leader.regrouping.may_go(["p2"], []).word == word


def test_an_acceptor_that_left_the_topology_stays_while_the_rest_is_no_live_quorum() -> None:
    leader = Leader()
    leader._member_parts.roster.nodes.remove("p2")

    leader.regrouping.look()
    assert leader.proposed_acceptors == []
    replies(leader.core, "p1")
    leader.regrouping.look()
    assert leader.proposed_acceptors == [("p0", "p1")]


def test_a_former_acceptor_is_needed_until_a_majority_of_the_replicas_has_saved_its_last_slot() -> None:
    leader = Leader()
    core = leader.core
    replies(core, "p1")
    assert leader.regrouping.let_go(["p2"]).word == "wait"
    for _ in range(2):  # the change, and then the rest of the former slots
        leader.choose_all()
    prepare = next(message for _, message in core.ready().send_now if isinstance(message, PrepareSlots))
    hear(core, promise_of(peer("p1"), prepare))
    sync(core)

    for kept, word, uninformed in ((ALPHA - 1, "wait", ["p1"]), (ALPHA, "yes", [])):
        replies(core, "p1", arrived=ALPHA, kept=kept)
        assert (leader.regrouping.let_go(["p2"]).word, leader.regrouping.uninformed()) == (word, uninformed)
    replies(core, "p1", arrived=ALPHA, is_replica=False)
    assert leader.regrouping.uninformed() == []
