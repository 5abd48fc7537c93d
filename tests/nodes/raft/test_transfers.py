"""An operator's transfer begins only with a voter that can lead at once. On a real core."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from nodes.raft.actions import best_voter
from nodes.raft.transfers import PAUSE_TIMEOUTS, Transfers
from tests.nodes.raft.test_joining import VOTERS, JoiningLeader
from tests.replication.test_regrouping import TIMEOUT_NS
from zactor.errors import Refused


class AskedLeader(JoiningLeader):
    def __init__(self) -> None:
        super().__init__()
        self._member_parts.disk_space = SimpleNamespace(full_nodes=[])
        self.transfers = Transfers(self)
        self.acknowledge("p1")
        self.acknowledge("p2")


def test_the_best_successor_is_the_voter_with_room_that_has_the_most() -> None:
    leader = AskedLeader()
    leader.core.change_members(VOTERS, ("p3",))
    leader.acknowledge("p2")
    leader.core.propose(b"x")
    leader.acknowledge("p3")

    assert [best_voter(leader, nodes) for nodes in ({"p1", "p2", "p3"}, {"p1", "p3"}, {"p3"})] == ["p2", "p1", ""]
    leader._member_parts.disk_space.full_nodes.append("p2")
    assert best_voter(leader, {"p1", "p2"}) == "p1"


def test_a_voter_with_a_full_disk_is_not_asked_to_lead() -> None:
    leader = AskedLeader()
    leader._member_parts.disk_space.full_nodes.append("p1")

    with pytest.raises(Refused, match="its disk is full"):
        leader.transfers.begin("p1")

    assert leader.core.propose(b"x") is not None


def test_a_voter_that_did_not_take_over_is_asked_again_only_after_a_pause() -> None:
    leader = AskedLeader()
    for _ in range(2):
        assert leader.transfers.begin("p1") == "p1"
        assert leader.core.propose(b"x") is None
        leader.wait(TIMEOUT_NS // 2, "p1", "p2")

    for _ in range(2 * PAUSE_TIMEOUTS):
        with pytest.raises(Refused, match="has not won"):
            leader.transfers.begin("p1")
        leader.wait(TIMEOUT_NS // 2, "p1", "p2")

    assert leader.transfers.begin("p1") == "p1"
