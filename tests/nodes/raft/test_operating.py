"""An operator waits for a change of the members or a successor while there is hope, and for nothing else."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.raft.admin import RaftAdmin, why_nobody_leads
from nodes.raft.members import NOT_NOW, Members
from nodes.raft.messages import RaftStatus, Status
from nodes.raft.transfers import CANNOT_LEAD
from tests.nodes.raft.disks import Done, run
from zactor.errors import AskTimeout, Failure, Refused
from zactor.message import Message, Ref
from zactor.replication.admin import AWAY_S
from zactor.replication.messages import Unavailable

A, B, C = NODES = ("kv/0", "kv/1", "kv/2")


class ScriptedCaller:
    """Gets the next of `answers` for each change, and the last one for ever. Only a sleep takes time."""

    def __init__(self, leader: str, *answers: Any) -> None:
        self._leader = leader
        self._answers = list(answers)
        self.slept_s = 0.0
        self.operator = RaftAdmin(self, list(map(Ref, NODES)))

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Done:
        if isinstance(message, Status):
            role = "leader" if target.name == self._leader else "follower"
            return Done(RaftStatus(target.name, role, 1, "", 0, 0, 1, 0, 0, Members(NODES)), None)
        answer = self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]
        return Done(answer, answer if isinstance(answer, Failure) else None)

    async def sleep(self, seconds: float) -> None:
        self.slept_s += seconds

    def now_ns(self) -> int:
        return int(self.slept_s * 1e9)


@pytest.mark.parametrize("change", [RaftAdmin.add_in_turn, RaftAdmin.remove])
def test_members_are_changed_in_their_turn(change):
    operator = ScriptedCaller(B, Refused("no such node"), Refused(NOT_NOW), Members((A,))).operator

    with pytest.raises(Refused, match="no such node"):
        run(change(operator, C))
    assert run(change(operator, C)) == Members((A,))


@pytest.mark.parametrize("leader", [B, ""])
@pytest.mark.parametrize(
    ("answer", "error", "patience_s"),
    [(Refused("no voter"), Refused, 0), (Refused(CANNOT_LEAD), Refused, AWAY_S), (C, Unavailable, 10)],
)
def test_a_transfer_is_given_up_as_soon_as_there_is_no_hope(leader, answer, error, patience_s):
    caller = ScriptedCaller(leader, answer)

    with pytest.raises(error):
        run(caller.operator.hand_over())

    assert patience_s - 1 < caller.slept_s <= patience_s


def test_a_leader_of_the_first_version_may_refuse_a_transfer_to_itself():
    assert run(ScriptedCaller(B, Refused(f"{B} is no other voter")).operator.hand_over(B)) == B


def test_only_peers_that_do_not_answer_are_blamed_for_a_missing_leader():
    found = [run(ScriptedCaller("").operator.status())[0], (B, Refused("it has no group yet")), (C, AskTimeout(""))]

    assert why_nobody_leads(found[:2]).startswith("all peers answer")
    assert why_nobody_leads(found).startswith(f"no majority of the peers can be reached without {C},")
