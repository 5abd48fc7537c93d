"""Paxos's way to follow the topology. `zactor.replication.regrouping` decides who comes and goes.

An acceptor that has lost its disk answers under a new identity. The leader puts the new identity in the place of the
old when the acceptor has caught up ("Paxos Made Live", 5.1).

Former acceptors cannot be stopped as soon as the change is chosen. A replica that restarts without knowing their slots
as chosen would need their promises to lead. So the leader waits until the replicas have saved that knowledge.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from zactor.errors import UserError
from zactor.replication.regrouping import SILENT_TIMEOUTS, Contact, Regrouping

from .leader import AcceptorProgress
from .messages import NO_OP
from .reconfiguring import BEHIND_MAX

if TYPE_CHECKING:
    from .member import PaxosMember  # noqa: F401 - the base class names it


class PaxosRegrouping(Regrouping["PaxosMember"]):
    """Proposes the acceptors that the topology asks for, as far as they have caught up."""

    @property
    def voters(self) -> set[str]:
        """The nodes of the acceptors."""
        return set(self._acceptors)

    def lack_of_candidates(self) -> str:
        """Name the proposers as the cause of a missing leader, unless a scout was heard lately."""
        actor = self._actor
        if actor.is_proposer:
            return ""
        peers = ", ".join(sorted(self._parts.roster.refs.keys() - self.eligible))
        if not actor.is_acceptor:  # scouts ask only acceptors, so a learner cannot tell the two causes apart
            return f"no proposer among {peers or 'its peers'} runs and reaches a quorum of the acceptors"
        if actor.now_ns() - actor.core.scout_heard_ns > SILENT_TIMEOUTS * actor.election_timeout:
            return f"no proposer asks it for a promise; start a proposer among {peers}"
        return ""

    @property
    def _acceptors(self) -> dict[str, str]:
        """The identity of each present acceptor, by node."""
        return {self._parts.roster.node_of(name): name for name in self._actor.core.quorums.acceptors}

    @property
    def _is_settled(self) -> bool:
        paxos = self._actor.core
        if paxos.leadership is not None:
            return paxos.leadership.end is None
        return paxos.configs.last_slot(paxos.slots.chosen + 1) is None

    @property
    def _followers(self) -> dict[str, AcceptorProgress]:
        """The leader's progress with each other node; empty at a follower."""
        leadership = self._actor.core.leadership
        return {} if leadership is None else leadership.progress

    def _identity(self, node: str) -> str:
        """Return the identity under which a node answers; "" if it has not answered."""
        if node == self._actor.own_name:
            return self._actor.core.identity
        return self._followers[node].acceptor if node in self._followers else ""

    def _heard(self) -> list[Contact]:
        return [Contact(node, each.heard_ns, bool(each.acceptor)) for node, each in self._followers.items()]

    def _is_quorum(self, voters: set[str], alive: set[str]) -> bool:
        try:
            quorums = self._actor.quorums_of(voters)
        except UserError:
            return False
        return quorums.has_phase1(alive) and quorums.has_phase2(alive)

    def _has_caught_up(self, node: str) -> bool:
        progress = self._followers.get(node)
        return progress is None or progress.arrived + BEHIND_MAX >= self._actor.core.slots.chosen

    def _lack(self, node: str) -> str:
        if not self._identity(node):
            return "does not answer"
        if not self._has_caught_up(node):
            return f"has slots up to {self._followers[node].arrived} of {self._actor.core.slots.chosen}"
        if self._acceptors.get(node) != self._identity(node):
            return "is not an acceptor yet"
        return "" if self._knows_acceptors(node) else "does not know the new acceptors yet"

    def _is_behind(self, node: str) -> bool:
        identity = self._identity(node)
        if not identity:
            return False
        return identity != self._acceptors[node] or not self._knows_acceptors(node)

    def uninformed(self) -> list[str]:
        """At the leader: return the acceptors and live replicas that would need former acceptors after a restart."""
        return sorted(node for node in self.alive() | self.voters if not self._knows_acceptors(node))

    def _knows_acceptors(self, node: str) -> bool:
        """Return whether a node has saved that all slots of former acceptors are chosen, or need not know that."""
        progress = self._followers.get(node)
        if progress is None:
            return self._actor.core.kept >= self._last_former_slot
        return not progress.is_replica or progress.kept >= self._last_former_slot

    @property
    def _last_former_slot(self) -> int:
        return self._actor.core.configs.known[-1].first_slot - 1

    def _change(self, adding: Collection[str], removing: Collection[str]) -> None:
        actor = self._actor
        before = self._acceptors
        able = set(filter(self._has_caught_up, self.alive()))
        after = {node: name for node, name in before.items() if node not in removing}
        for node in sorted(able):
            if node in after or node in adding:
                after[node] = self._identity(node)  # after a lost disk, the new identity replaces the old
        counting = {node for node in self.alive() if after.get(node) == self._identity(node)}
        if after != before and self._is_quorum(set(after), counting):
            actor.core.reconfigure(actor.quorums_of(after.values()))
        elif self._is_settled and not all(map(self._knows_acceptors, able)):
            actor.core.propose(NO_OP)  # a replica saves its `chosen` only together with a new value

    def _rest_of_leaving(self, going: set[str]) -> str:
        actor = self._actor
        paxos = self._actor.core
        if self.voters & going or not self._is_settled:
            return "the acceptors are being changed"
        # Acceptors have forgotten the slots up to `covered`, so the replicas that stay must keep those, too.
        needed = max(self._last_former_slot, paxos.covered)
        kept = {node: each.kept for node, each in self._followers.items() if each.is_replica}
        kept[actor.own_name] = paxos.kept
        staying = {node: slot for node, slot in kept.items() if node not in going}
        informed = [node for node, slot in staying.items() if slot >= needed]
        if 2 * len(informed) > len(staying):
            return ""
        paxos.propose(NO_OP)  # a replica saves how far it keeps the slots only together with a new value
        return f"the replicas that stay keep slots up to {max(staying.values(), default=0)} of {needed}"
