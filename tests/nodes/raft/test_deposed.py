"""A leader that a message has deposed takes no request in the rest of that turn, though its service has not ended."""

from __future__ import annotations

import pytest

from nodes.raft.messages import Heartbeat, Transfer
from tests.nodes.kv.cluster import Town
from zactor.replication.members.resizing import MayGo
from zactor.replication.messages import NotLeader
from zactor.testing.faults import Simulated


def test_a_request_behind_the_message_of_a_later_leader_is_sent_on() -> None:
    with Simulated(1) as stage:
        town = Town(stage)
        leader = stage.actor(town.leader())
        other = next(name for name in town.names if name != leader.own_name)

        leader.core.receive(other, Heartbeat(term=leader.core.term + 1, commit_index=0, round=1), leader.now_ns())

        with pytest.raises(NotLeader, match=f"{other} does"):
            leader.transfer(Transfer(to=other))
        assert leader.may_go(MayGo(going=(other,), coming=())).word == "pass"
