"""The actions of a Multi-Paxos core, carried out on a real disk and a real state machine.

A new leader's state machine may lack values that earlier ballots have chosen, so an answer could be stale. The leader
therefore serves clients only after it has applied all adopted slots (`_look_whether_to_serve`).
"""

from __future__ import annotations

from collections.abc import Container, Generator
from functools import partial
from typing import TYPE_CHECKING

from zactor.replication.consensus.election_log import ElectionLog

from .ballots import Ballot
from .configs import decode_quorums
from .core import MultiPaxos, PaxosReady, shown
from .messages import NO_OP
from .storage import PaxosStorage

if TYPE_CHECKING:
    from .member import PaxosMember


class PaxosActions:
    """Connects one Multi-Paxos core with its member."""

    def __init__(self, member: PaxosMember, storage: PaxosStorage, paxos: MultiPaxos) -> None:
        self._member = member
        self._parts = member._member_parts
        self._storage = storage
        self._paxos = paxos
        self._election_log = ElectionLog(member)

    def order(self, body: bytes) -> tuple[int, Ballot] | None:
        """Propose a batch for the next slot. Return the slot and the ballot."""
        slot = self._paxos.propose(body)
        return None if slot is None else (slot, self._paxos.slots.promised)

    def note(self) -> None:
        """Log the events of the core."""
        notes = self._paxos.notes
        self._paxos.notes = []
        for event, fields in notes:
            if event == "writes_lost":
                self._member.log.error(event, **fields)
            else:
                self._election_log.note(event, fields)

    def save(self, ready: PaxosReady) -> None:
        """Begin to make promises and values durable."""
        if ready.save is not None:
            self._member.saving.save(ready.save.number, partial(self._storage.save, ready.save))

    def apply(self, ready: PaxosReady) -> bool:
        """Apply the chosen values to the state machine, and answer the clients that wait for them."""
        if ready.chosen:
            if self._member.is_replica:
                for each in ready.chosen:
                    if is_batch(each.value):
                        self._parts.log_service.apply(each.slot, each.ballot, each.value)
                self._parts.log_service.has_applied(ready.chosen[-1].slot)
            self._parts.snapshotter.look()
        self._look_whether_to_serve()
        return bool(ready.chosen)

    def _look_whether_to_serve(self) -> None:
        """Begin to answer clients when this leader has applied all values that earlier ballots may have chosen."""
        self._member.has_stopped_serving()
        leadership = self._paxos.leadership
        # A passing leader steps down when its last slot is chosen, unless a recovery has declared that slot chosen.
        if leadership is None or self._member.is_serving or leadership.is_passing:
            return
        if self._member.applied_index >= leadership.last_adopted:
            self._member.serve()
            self._member.log.info(
                "serving", ballot=shown(leadership.ballot), commands=self._member.applied, rule="Made Simple 3"
            )

    @property
    def progress(self) -> tuple[int, int]:
        """The last slot before the first gap, and the number of the promised ballot."""
        return self._paxos.slots.complete, self._paxos.slots.promised.number

    def committed(self, first: int, last: int | None) -> Generator[bytes]:
        """Yield the batches of the slots from `first` to `last`, or to the last chosen one; b"" for no batch."""
        slots = self._paxos.slots
        for slot in range(first, (slots.chosen if last is None else last) + 1):
            value = slots.get(slot).value
            yield value if is_batch(value) else b""

    def lags(self) -> dict[str, int]:
        """Return how far each peer of this leader is behind the last chosen slot, by node."""
        paxos = self._paxos
        assert paxos.leadership is not None, "it leads"
        progress = paxos.leadership.progress
        return {name: paxos.slots.chosen - max(each.accepted, each.arrived) for name, each in progress.items()}

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether a quorum of phase 2 is left without these nodes."""
        return self._paxos.quorums.has_phase2(acceptors_without(self._member, nodes))


def is_batch(value: bytes) -> bool:
    """Return whether a value has commands for the state machine, unlike a no-op or a change of the acceptors."""
    return value != NO_OP and decode_quorums(value) is None


def acceptors_without(member: PaxosMember, nodes: Container[str]) -> list[str]:
    """Return the identities of the acceptors that are not on these nodes."""
    return [name for name in member.core.quorums.acceptors if member._member_parts.roster.node_of(name) not in nodes]
