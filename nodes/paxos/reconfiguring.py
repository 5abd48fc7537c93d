"""An operator's change of the acceptors: `zactor paxos reconfigure`. `configs.py` has the algorithm.

Once the change is chosen, only the new acceptors can choose anything, and that includes undoing the change. So each new
acceptor must first answer, and be nearly up to date.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, cast

from zactor.errors import Failure, Refused, UserError
from zactor.replication.identity import new_identity
from zactor.replication.messages import Unavailable

from .messages import Hello
from .quorums import Quorums

if TYPE_CHECKING:
    from .member import PaxosMember
    from .regrouping import PaxosRegrouping

ASK_S = 1.0
BEHIND_MAX = 64
"""The most slots that a node may lack when it is proposed as an acceptor."""

LOOK_S = 0.01
PATIENCE_NS = 4 * 10**9
"""The time for which a request waits for the new acceptors. The change goes on after a timeout."""


class Reconfiguring:
    """Changes the acceptors of one member's group."""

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
        if actor.core.quorums != quorums:
            because = actor.core.reconfigure(quorums)
            if because:
                raise Refused(f"the acceptors cannot be changed now: {because}")
            self._parts.core_driver.go_on()
        while not self._are_there(quorums):
            if actor.now_ns() > until_ns:
                raise Unavailable("the new acceptors were proposed, and have not promised anything yet")
            await actor.sleep(LOOK_S)
        await self._until_saved(until_ns)
        return tuple(map(self._parts.roster.node_of, quorums.acceptors))

    async def _until_saved(self, until_ns: int) -> None:
        """Wait until the live replicas have saved that the former acceptors are done.

        A replica that restarts without that knowledge would need their promises. Raises `NotLeader`, `Unavailable`.
        """
        actor = self._actor
        regrouping = cast("PaxosRegrouping", actor.regrouping)
        if actor.is_serving:
            regrouping.look()  # proposes the value with which the replicas save it; later looks repeat that
        while actor.core.leadership is not None:
            late = regrouping.uninformed()
            if not late:
                return
            if actor.now_ns() > until_ns:
                raise Unavailable(f"the acceptors are changed, and {', '.join(late)} still needs the former ones")
            await actor.sleep(LOOK_S)
        raise actor.not_leader()  # the client asks the next leader, which knows the progress of the replicas

    def _are_there(self, quorums: Quorums) -> bool:
        """Return whether a leader has the promises of the new acceptors, so that the former acceptors can stop."""
        core = self._actor.core
        return core.quorums == quorums and core.leader != "" and core.scout is None

    def _check(self, nodes: Sequence[str]) -> None:
        actor = self._actor
        if not actor.is_serving or actor.core.leadership is None:
            raise actor.not_leader()
        for node in nodes:
            if not actor.may_accept(node):
                raise Refused(f"{node} is no acceptor of this topology")
            if node in self._parts.disk_space.full_nodes:
                raise Refused(f"{node} can accept nothing, since its disk is full; free some space first")
            progress = actor.core.leadership.progress.get(node)
            if progress is not None and progress.arrived + BEHIND_MAX < actor.core.slots.chosen:
                raise Refused(f"{node} has not caught up yet: it has slots up to {progress.arrived}")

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
            raise Refused(f"{node} does not say who it is: {error}") from error
        if peer.lineage != actor.lineage:
            raise Refused(f"{node} is not in this group yet")
        # The identity of a renamed node begins with its former name, which only its answers to the leader show.
        progress = actor.core.leadership.progress.get(node) if actor.core.leadership else None
        if progress is not None and progress.acceptor.endswith(new_identity("", peer.token)):
            return progress.acceptor
        return new_identity(node, peer.token)
