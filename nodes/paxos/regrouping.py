"""Changes of the acceptors: to follow the topology (`zactor.replication.members.regrouping`), or for an operator.

An acceptor that has lost its disk answers under a new identity. The leader puts the new identity in the place of the
old when the acceptor has caught up ("Paxos Made Live", 5.1).

Former acceptors cannot be stopped as soon as the change is chosen. A replica that restarts without knowing their slots
as chosen would need their promises to lead. So the leader waits until the replicas have saved that knowledge.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, cast

from zactor.errors import Failure, Refused, UserError
from zactor.replication.members.identity import new_identity
from zactor.replication.members.membership import KeptOut
from zactor.replication.members.regrouping import SILENT_TIMEOUTS, Contact, Regrouping
from zactor.replication.messages import Deposed, Unavailable

from .leader import AcceptorProgress
from .messages import NO_OP, Hello
from .quorums import Quorums

if TYPE_CHECKING:
    from .member import PaxosMember

ASK_S = 1.0
BEHIND_MAX = 64
"""The most slots that a node may lack when it is proposed as an acceptor."""

LOOK_S = 0.01
PATIENCE_NS = 4 * 10**9
"""The time for which a request waits for the new acceptors. The change goes on after a timeout."""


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
        peers = ", ".join(sorted(self._roster.refs.keys() - self._roster.eligible))
        if not actor.is_acceptor:  # scouts ask only acceptors, so a learner cannot tell the two causes apart
            return f"no proposer among {peers or 'its peers'} runs and reaches a quorum of the acceptors"
        if actor.now_ns() - actor.core.scout_heard_ns > SILENT_TIMEOUTS * actor.election_timeout:
            return f"no proposer asks it for a promise; start a proposer among {peers}"
        return ""

    @property
    def _acceptors(self) -> dict[str, str]:
        """The identity of each present acceptor, by node."""
        return {self._roster.node_of(name): name for name in self._actor.core.quorums.acceptors}

    @property
    def _is_settled(self) -> bool:
        paxos = self._actor.core
        if paxos.leadership is not None:
            return paxos.leadership.end is None
        return paxos.configs.last_slot(paxos.slots.chosen + 1) is None

    @property
    def _logged(self) -> KeptOut | None:
        return self._actor.core.config.kept_out

    @property
    def _logged_index(self) -> int:
        return self._actor.core.config.first_slot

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

    def _change(self, adding: Collection[str], removing: Collection[str], kept_out: KeptOut | None) -> None:
        actor = self._actor
        before = self._acceptors
        able = set(filter(self._has_caught_up, self.alive()))
        after = {node: name for node, name in before.items() if node not in removing}
        for node in sorted(able):
            if node in after or node in adding:
                after[node] = self._identity(node)  # after a lost disk, the new identity replaces the old
        counting = {node for node in self.alive() if after.get(node) == self._identity(node)}
        kept_out = kept_out and kept_out.minus(after)
        if (after != before or self.is_news(kept_out)) and self._is_quorum(set(after), counting):
            actor.core.reconfigure(actor.quorums_of(after.values()), kept_out)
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


class Reconfiguring:
    """An operator's change of the acceptors: `zactor paxos reconfigure`. `configs.py` has the algorithm.

    Once the change is chosen, only the new acceptors can choose anything, and that includes undoing the change. So each
    new acceptor must first answer, and be nearly up to date.
    """

    def __init__(self, actor: PaxosMember) -> None:
        self._actor = actor
        self._parts = actor._member_parts

    async def ask_for(self, nodes: Sequence[str]) -> tuple[str, ...]:
        """Make these nodes the acceptors. Raises `NotLeader`, `Refused`, `Unavailable`."""
        actor = self._actor
        until_ns = actor.now_ns() + PATIENCE_NS
        self._check(nodes)
        quorums = await self._quorums(nodes)
        self._check(nodes)  # again: the leadership may have ended during the await
        regrouping = actor.regrouping
        planned = regrouping.plan(going=(regrouping.eligible | regrouping.voters) - {*nodes}, coming={*nodes})
        assert planned is not None, "the operator has decided about each node"
        if actor.core.quorums != quorums or regrouping.is_news(planned.kept_out):
            because = actor.core.reconfigure(quorums, planned.kept_out)
            if because:
                raise Refused(f"the acceptors cannot be changed now: the leader reports that {because}")
            self._parts.core_driver.go_on()
        while not self._are_there(quorums) or regrouping.awaited:
            if actor.now_ns() > until_ns:
                raise Unavailable(
                    "the change of acceptors is not complete yet: the leader is still waiting for the new "
                    "acceptors to answer"
                )
            await actor.sleep(LOOK_S)
        await self._until_saved(until_ns)
        return tuple(map(self._parts.roster.node_of, quorums.acceptors))

    async def _until_saved(self, until_ns: int) -> None:
        """Wait until the live replicas have saved that the former acceptors are done.

        A replica that restarts without that knowledge would need their promises. Raises `Deposed`, `Unavailable`.
        """
        actor = self._actor
        regrouping = cast("PaxosRegrouping", actor.regrouping)
        regrouping.look()  # proposes the value with which the replicas save it; later looks repeat that
        while actor.core.leadership is not None:
            late = regrouping.uninformed()
            if not late:
                return
            if actor.now_ns() > until_ns:
                raise Unavailable(
                    f"the acceptors were changed, but the change is not yet stored on {', '.join(late)}. Keep the old "
                    "acceptors running until the change is stored there"
                )
            await actor.sleep(LOOK_S)
        error = actor.not_leader()  # the client asks the next leader, which knows the progress of the replicas
        raise Deposed(str(error), error.detail)

    def _are_there(self, quorums: Quorums) -> bool:
        """Return whether a leader has the promises of the new acceptors, so that the former acceptors can stop."""
        core = self._actor.core
        return core.quorums == quorums and core.leader != ""

    def _check(self, nodes: Sequence[str]) -> None:
        actor = self._actor
        if not actor.is_serving or actor.core.leadership is None:
            raise actor.not_leader()
        for node in nodes:
            if not actor.may_accept(node):
                raise Refused(f"{node} is not an acceptor of this topology")
            if node in self._parts.disk_space.full_nodes:
                raise Refused(f"{node} cannot be an acceptor, since its disk is full; free some space first")
            progress = actor.core.leadership.progress.get(node)
            if progress is not None and progress.arrived + BEHIND_MAX < actor.core.slots.chosen:
                raise Refused(
                    f"cannot change the acceptors, since {node} has not caught up yet: it has received the log only up "
                    f"to slot {progress.arrived}"
                )

    async def _quorums(self, nodes: Sequence[str]) -> Quorums:
        identities = [await self._identity_of(node) for node in nodes]
        try:
            return self._actor.quorums_of(identities)
        except UserError as error:
            raise Refused(str(error)) from error

    async def _identity_of(self, node: str) -> str:
        """Ask a node for its identity. Raises `Refused`."""
        actor = self._actor
        if node == actor.own_name:
            return actor.core.identity
        try:
            peer = await actor.ask(self._parts.roster.ref_of(node), Hello(), timeout_s=ASK_S)
        except Failure as error:
            raise Refused(f"cannot change the acceptors, since {node} did not report its identity: {error}") from error
        if peer.lineage != actor.lineage:
            raise Refused(f"cannot change the acceptors, since {node} is not in this group yet")
        # The identity of a renamed node begins with its former name, which only its answers to the leader show.
        progress = actor.core.leadership.progress.get(node) if actor.core.leadership else None
        if progress is not None and progress.acceptor.endswith(new_identity("", peer.token)):
            return progress.acceptor
        return new_identity(node, peer.token)
