"""An operator's new acceptors are proposed only if they can take over, and a leader serves only a current state."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.paxos.actions import PaxosActions
from nodes.paxos.regrouping import BEHIND_MAX, Reconfiguring
from tests.nodes.paxos.test_leader import accepts, elected, replies
from tests.nodes.paxos.test_regrouping import Leader
from tests.nodes.raft.disks import run
from zactor.errors import Refused
from zactor.replication.identity import PeerIdentity, new_identity
from zactor.replication.messages import NotLeader, Unavailable


def ignore(*_values: object, **_fields: object) -> None:
    pass


class AskedLeader(Leader):
    """The leader p0, whose peer p1 lacks `lag` slots. `on_hello` runs while it asks p1 who it is."""

    lineage = ()

    def __init__(self, lag: int) -> None:
        super().__init__()
        self._member_parts.roster.ref_of = str
        self._member_parts.core_driver = SimpleNamespace(go_on=ignore)
        self.on_hello: Callable[[], object] = ignore
        self.peer = PeerIdentity(7, {})
        self.waited_ns = 0
        for _ in range(lag):
            self.core.propose(b"x")
        self.choose_all()

    def now_ns(self) -> int:
        return self.core.now_ns + self.waited_ns

    def not_leader(self) -> NotLeader:
        return NotLeader("it follows", "")

    async def ask(self, *_question: object, timeout_s: float) -> PeerIdentity:
        self.on_hello()
        return self.peer

    async def sleep(self, _seconds: float) -> None:
        self.waited_ns += 10**9


@pytest.mark.parametrize(
    ("obstacle", "words"),
    [("behind", "not caught up"), ("full", "disk is full"), ("lineage", "not in this group"), ("deposed", "follows")],
)
def test_a_node_that_could_not_take_over_is_not_proposed(obstacle: str, words: str) -> None:
    leader = AskedLeader(BEHIND_MAX + (obstacle == "behind"))
    if obstacle == "full":
        leader.on_hello = lambda: leader._member_parts.disk_space.full_nodes.append("p2")
    elif obstacle == "lineage":
        leader.peer = PeerIdentity(7, {}, (1,))
    elif obstacle == "deposed":
        leader.on_hello = lambda: setattr(leader, "is_serving", False)

    with pytest.raises((Refused, NotLeader), match=words):
        run(Reconfiguring(leader).ask_for(["p0", "p2"]))

    assert leader.proposed_acceptors == []


@pytest.mark.parametrize(("seen", "named"), [(("old", 7), ("old", 7)), (("p2", 6), ("p2", 7))], ids=["renamed", "lost"])
def test_an_acceptor_is_proposed_under_the_identity_of_its_folder_and_no_success_is_claimed(seen, named) -> None:
    leader = AskedLeader(BEHIND_MAX)
    replies(leader.core, "p2", acceptor=new_identity(*seen))

    with pytest.raises(Unavailable, match="have not promised"):
        run(Reconfiguring(leader).ask_for(["p0", "p2"]))

    assert [set(each) for each in leader.proposed_acceptors] == [{"p0", new_identity(*named)}]


def test_a_new_leader_serves_only_when_it_has_applied_the_last_adopted_slot() -> None:
    core = elected(b"a", b"b")
    applied: list[bytes] = []
    member: Any = SimpleNamespace(is_replica=True, is_serving=False, applied=0, applied_index=0)
    member.log = SimpleNamespace(info=ignore)
    member.has_stopped_serving = ignore
    member.serve = lambda: setattr(member, "is_serving", True)
    service = SimpleNamespace(
        apply=lambda _slot, _ballot, value: applied.append(value),
        has_applied=lambda slot: setattr(member, "applied_index", slot),
    )
    member._member_parts = SimpleNamespace(log_service=service, snapshotter=SimpleNamespace(look=ignore))
    actions = PaxosActions(member, None, core)

    for slot in (1, 2):
        assert not member.is_serving
        accepts(core, "p1", slot)
        assert actions.apply(core.ready())

    assert (member.is_serving, applied) == (True, [b"a", b"b"])
