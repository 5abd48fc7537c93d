"""Reconfiguration: an operator names new acceptors, which are agreed on when they have caught up."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zactor.errors import Failure, Refused, UserError
from zactor.replication.identity import new_identity
from zactor.replication.messages import Unavailable

from .messages import Hello
from .quorums import Quorums

if TYPE_CHECKING:
    from .member import PaxosMember

ASK_S = 1.0
BEHIND_MAX = 64
"""The most slots that a new acceptor may lack. It counts as an acceptor only when it has them all."""

LOOK_S = 0.01
PATIENCE_NS = 4 * 10**9
"""How long a request waits for the new acceptors. Then it is answered that they may follow later."""


class Reconfiguring:
    """Changes the acceptors of one member's group."""

    def __init__(self, actor: PaxosMember) -> None:
        self._actor = actor

    async def ask_for(self, nodes: Sequence[str]) -> tuple[str, ...]:
        """Make these nodes the acceptors. Raises `NotLeader`, `Refused`, `Unavailable`."""
        actor = self._actor
        until_ns = actor.now_ns() + PATIENCE_NS
        self._check(nodes)
        quorums = await self._quorums(nodes)
        self._check(nodes)
        if actor.core.quorums != quorums:
            because = actor.core.reconfigure(quorums)
            if because:
                raise Refused(f"the acceptors cannot be changed now: {because}")
            actor.core_driver.go_on()
        while not self._are_there(quorums):
            if actor.now_ns() > until_ns:
                raise Unavailable("the new acceptors were proposed, and have not promised anything yet")
            await actor.sleep(LOOK_S)
        return tuple(map(actor.roster.node_of, quorums.acceptors))

    def _are_there(self, quorums: Quorums) -> bool:
        """Return whether a leader has the promises of the new acceptors. Before that it still needs the old ones."""
        core = self._actor.core
        return core.quorums == quorums and core.leader != "" and core.scout is None

    def _check(self, nodes: Sequence[str]) -> None:
        actor = self._actor
        if not actor.is_serving or actor.core.leadership is None:
            raise actor.not_leader()
        for node in nodes:
            if not actor.may_accept(node):
                raise Refused(f"{node} is no acceptor of this topology")
            progress = actor.core.leadership.progress.get(node)
            if progress is not None and progress.arrived + BEHIND_MAX < actor.core.slots.chosen:
                raise Refused(f"{node} has not caught up yet: it has slots up to {progress.arrived}")

    async def _quorums(self, nodes: Sequence[str]) -> Quorums:
        """Ask each node for its identity."""
        actor = self._actor
        names = []
        for node in nodes:
            if node == actor.ref.name:
                names.append(actor.core.identity)
                continue
            try:
                here = await actor.ask(actor.roster.ref_of(node), Hello(), timeout_s=ASK_S)
            except Failure as error:
                raise Refused(f"{node} does not say who it is: {error}") from error
            if here.lineage != actor.lineage:
                raise Refused(f"{node} is not in this group yet")
            progress = actor.core.leadership.progress.get(node) if actor.core.leadership else None
            # After a node was renamed, only its answers to the leader have its identity.
            is_known = progress is not None and progress.acceptor.endswith(new_identity("", here.token))
            names.append(progress.acceptor if progress and is_known else new_identity(node, here.token))
        try:
            return actor.quorums_of(names)
        except UserError as error:
            raise Refused(str(error)) from error
