"""Requests of an operator to a group: the status of its peers, another leader, other acceptors."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from zactor.errors import Failure, Refused
from zactor.replication.clients.admin import AWAY_S, GroupAdmin
from zactor.replication.clients.admin import CHANGE_S as CHANGE_S
from zactor.replication.clients.admin import STATUS_S as STATUS_S
from zactor.replication.clients.client import RetryBudget
from zactor.replication.messages import Unavailable

from .messages import PaxosStatus, Reconfigure, Resign, Status, TakeSnapshotNow

RESIGN_AGAIN_NS = 2 * 10**9
"""The time after which a leader that nobody has replaced is asked again."""


class PaxosAdmin(GroupAdmin[PaxosStatus]):
    """An operator's client for one Paxos group. While nobody leads, changes fail as for any other client."""

    status_query = Status()
    snapshot_request = TakeSnapshotNow()

    async def resign(self) -> None:
        """Ask the leader to hand over. It goes on leading if no other proposer takes over."""
        await self._client.ask(Resign(), self._first, self._status_s)

    async def hand_over(self, proposers: Collection[str]) -> str:
        """Make the leader resign, wait until another of the `proposers` leads, and return that node.

        Raises `Refused` after `AWAY_S` if no other proposer answers, and `Unavailable`.
        """
        backoff = RetryBudget(self._caller, self._give_up_s)
        patience = RetryBudget(self._caller, AWAY_S)
        former = ""
        next_ns = 0
        while True:
            answered = {name: peer for name, peer in await self.status() if isinstance(peer, PaxosStatus)}
            leaders = [name for name, peer in answered.items() if peer.role == "leader"]
            leader = max(leaders, key=lambda name: answered[name].ballot, default="")
            former = former or leader
            if leader and leader != former:
                return leader
            if leader and not answered.keys() & set(proposers) - {leader}:
                others = ", ".join(name for name in proposers if name != leader)
                fix = f"start one of {others}" if others else "the group has no other proposer"
                await patience.pause(Refused(f"{leader} remains the leader, since no other proposer answers: {fix}"))
                continue
            if leader and self._caller.now_ns() >= next_ns:
                self._first = self.member(leader)
                await self.resign()
                next_ns = self._caller.now_ns() + RESIGN_AGAIN_NS
            trouble = f"{former} has resigned, and no other proposer has taken over" if former else "no leader answers"
            await backoff.pause(Unavailable(f"{trouble}; see: zactor paxos status"))

    async def reconfigure(self, acceptors: Sequence[str]) -> tuple[str, ...]:
        """Make these nodes the acceptors. Raises `Refused`."""
        return await self._change(Reconfigure(acceptors=tuple(acceptors)))


def why_nobody_leads(
    found: Sequence[tuple[str, PaxosStatus | Failure]], proposers: Collection[str], acceptors: Collection[str]
) -> str:
    """Return the cause of a missing leader, from the answers of the members that were asked for their status."""
    silent = [name for name, peer in found if isinstance(peer, Failure) and not isinstance(peer, Refused)]
    asked_proposers = [name for name, _ in found if name in proposers]
    silent_acceptors = [name for name in silent if name in acceptors]
    if not asked_proposers:
        return "no proposer was asked; leave out -n to see the whole group"
    if set(asked_proposers) <= set(silent):
        return f"no proposer answers; start one of {', '.join(asked_proposers)}"
    if silent_acceptors:
        away = ", ".join(silent_acceptors)
        return (
            f"either too few acceptors are reachable for a quorum (no answer from {away}), or an election is in "
            "progress"
        )
    return "no proposer has the promises of a quorum of the acceptors yet"
