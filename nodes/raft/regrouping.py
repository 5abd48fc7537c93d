"""Raft's way to follow the topology (thesis 4). `zactor.replication.members.regrouping` decides who comes and goes."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from zactor.replication.members.membership import KeptOut
from zactor.replication.members.regrouping import Contact, Regrouping

from .core import Raft
from .membership import BEHIND_MAX
from .progress import Progress, ProgressState

if TYPE_CHECKING:
    from zactor.replication.member import Member


class RaftRegrouping(Regrouping["Member[Raft]"]):
    """Adds nodes as learners, and removes several nodes in one joint change."""

    def __init__(self, actor: Member[Raft], choose_successor: Callable[[set[str]], str]) -> None:
        super().__init__(actor)
        self._choose_successor = choose_successor

    @property
    def voters(self) -> set[str]:
        """The nodes whose votes count."""
        members = self._actor.core.members
        return set(map(self._roster.node_of, (*members.voters, *members.outgoing)))

    @property
    def members(self) -> set[str]:
        """The voters and the learners."""
        return set(map(self._roster.node_of, self._actor.core.members.all))

    @property
    def _is_settled(self) -> bool:
        raft = self._actor.core
        return not raft.members.is_joint and raft.log.members_index <= raft.commit_index

    @property
    def _logged(self) -> KeptOut | None:
        return self._actor.core.log.kept_out

    @property
    def _logged_index(self) -> int:
        return self._actor.core.log.members_index

    @property
    def _followers(self) -> dict[str, Progress]:
        """The leader's progress with each other node; empty at a follower."""
        leadership = self._actor.core.leadership
        if leadership is None:
            return {}
        return {self._roster.node_of(name): each for name, each in leadership.progress.items()}

    def _heard(self) -> list[Contact]:
        return [
            Contact(node, each.heard_ns, bool(each.round or each.match_index)) for node, each in self._followers.items()
        ]

    def _lack(self, node: str) -> str:
        progress = self._followers.get(node)
        commit_index = self._actor.core.commit_index
        if progress is None or not self._is_behind(node):
            return ""
        return f"has the log up to entry {progress.match_index} of {commit_index}"

    def _is_behind(self, node: str) -> bool:
        progress = self._followers.get(node)
        if progress is None or (node in self.voters and not progress.round):
            return False
        is_late = (
            progress.state is not ProgressState.REPLICATE
            and progress.match_index + BEHIND_MAX < self._actor.core.commit_index
        )
        return is_late or node not in self.voters

    def _change(self, adding: Collection[str], removing: Collection[str], kept_out: KeptOut | None) -> None:
        actor = self._actor
        raft = actor.core
        if not self._is_settled or not (adding or removing or self.is_news(kept_out)):
            return
        if self.check(removing).word != "yes":
            removing = ()
        if actor.own_name in removing:
            # Thesis 3.10: a leader that removed itself would leave the others waiting for an election timeout.
            raft.transfer(self._choose_successor(self.alive().difference(removing)))
            return
        voters = tuple([name for name in raft.members.voters if self._roster.node_of(name) not in removing])
        learners = [name for name in raft.members.learners if self._roster.node_of(name) not in removing]
        wanted = voters, (*learners, *sorted(adding))
        kept_out = kept_out and kept_out.minus(self.members.difference(removing))
        if wanted != (raft.members.voters, raft.members.learners) or self.is_news(kept_out):
            raft.change_members(*wanted, kept_out)

    def _rest_of_leaving(self, going: set[str]) -> str:
        left = sorted(self.members & going)
        if left:
            return f"the group is removing {', '.join(left)}"
        return "" if self._is_settled else "the removal is not committed yet"
