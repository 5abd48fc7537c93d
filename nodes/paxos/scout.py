"""Scouts: one attempt to become leader by phase 1 for all slots at once (Made Simple, 3; Made Complex: scouts).

The candidate's own acceptor is asked last, when its promise completes a quorum. So a peer that is cut off, and runs
again and again, follows the leader as soon as it hears it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.replication.identity import node_of

from .ballots import Ballot
from .messages import PrepareSlots, PromiseSlots, PValue

if TYPE_CHECKING:
    from .core import MultiPaxos


class Scout:
    """One attempt of a peer to become leader."""

    def __init__(self, paxos: MultiPaxos, ballot: Ballot) -> None:
        self._paxos = paxos
        self.ballot = ballot
        self._first_slot = paxos.slots.chosen + 1
        self._quorums = paxos.quorums
        self._parts: dict[str, dict[int, tuple[PValue, ...]]] = {}
        self._promised: set[str] = set()  # the acceptors all of whose parts came
        self._own_number = 0  # the number of the save with its own promise

    def begin(self) -> None:
        """Phase 1 (a): ask all acceptors."""
        paxos = self._paxos
        message = PrepareSlots(ballot=self.ballot, first_slot=self._first_slot)
        for name in dict.fromkeys(map(node_of, self._quorums.acceptors)):
            if name != paxos.me:
                paxos.send_now(name, message)
        self._promise_too()

    def on_promise(self, message: PromiseSlots) -> None:
        """Handle a part of an acceptor's promise."""
        if message.ballot != self.ballot or message.first_slot != self._first_slot:
            return  # of another attempt
        parts = self._parts.setdefault(message.acceptor, {})
        parts[message.part] = message.accepted
        if len(parts) == message.parts:
            self._promised.add(message.acceptor)
            self._promise_too()

    def _promise_too(self) -> None:
        paxos = self._paxos
        if self._own_number or not self._quorums.has_phase1({*self._promised, paxos.identity}):
            return
        paxos.slots.promise(self.ballot)
        self._own_number = paxos.next_number

    def on_persisted(self, number: int) -> None:
        """Lead if its own promise is durable now: then no value can be chosen in a lower ballot any more."""
        if self._own_number and number >= self._own_number:
            self._paxos.lead(self.ballot, self._adopt())

    def _adopt(self) -> dict[int, PValue]:
        """Return for each slot the value that was accepted in the highest ballot, if any was (Made Simple 2.2, P2c)."""
        slots = self._paxos.slots
        adopted = {each.slot: each for each in slots.after(slots.chosen)}
        for name in self._promised:
            for accepted in self._parts[name].values():
                for each in accepted:
                    known = adopted.get(each.slot)
                    if each.slot > slots.chosen and (known is None or known.ballot < each.ballot):
                        adopted[each.slot] = each
        return adopted
