"""A scout: one attempt to become leader, by phase 1 for all open slots at once (Made Simple, 3).

The name is from "Paxos Made Moderately Complex". Unlike in Raft, a peer may win without having all chosen values: the
promises bring the missing values (`_adopt`).

The obvious order is to promise one's own ballot first. But a peer that is cut off would then promise ever higher
ballots, and preempt a healthy leader after reconnecting. So the scout asks its own acceptor last, when that promise
completes a quorum.

On a narrow path, a promise with many values takes longer than an election timeout. If each timeout began a new ballot,
no promise would ever count. So an acceptor only announces a large promise, by an empty first part. The scout then keeps
its ballot, and repeats its question, which also keeps the acceptors from running. The acceptor sends the values once,
and after that only the empty last part. If that part comes and another is missing, the promise was lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.replication.consensus.inflight import slowest_ns
from zactor.replication.members.identity import node_of

from .ballots import Ballot
from .messages import VALUE_SIZE_MAX, PrepareSlots, PromiseSlots, PValue

if TYPE_CHECKING:
    from .core import MultiPaxos


class Scout:
    """Collects the promises for one ballot."""

    def __init__(self, paxos: MultiPaxos, ballot: Ballot) -> None:
        self._paxos = paxos
        self.ballot = ballot
        self._first_slot = paxos.slots.chosen + 1
        self._quorums = paxos.quorums
        self._parts: dict[str, dict[int, tuple[PValue, ...]]] = {}  # by acceptor and part
        self._promised: set[str] = set()  # the acceptors all of whose parts came
        self._awaited_ns: dict[str, int] = {}  # by acceptor: until when the next part of a large promise may take
        self._own_number = 0  # the save that makes this peer's own promise durable

    def begin(self) -> None:
        """Phase 1 (a): ask all acceptors."""
        self.ask_all()
        self._promise_too()

    def ask_all(self) -> None:
        """Send the question to each other acceptor."""
        heard = set(map(node_of, self._parts))
        for name in dict.fromkeys(map(node_of, self._quorums.acceptors)):
            if name != self._paxos.me:
                self._ask(name, wants_values=name in heard)

    def _ask(self, name: str, *, wants_values: bool) -> None:
        message = PrepareSlots(
            ballot=self.ballot, first_slot=self._first_slot, is_paced=True, wants_values=wants_values
        )
        self._paxos.send_now(name, message)

    @property
    def is_waiting(self) -> bool:
        """Whether the quorum is not complete, and a large promise is on its way."""
        return not self._own_number and self._paxos.now_ns < max(self._awaited_ns.values(), default=0)

    def on_promise(self, message: PromiseSlots) -> None:
        """Collect a part of a promise. The promise counts only when it is whole: any part may have a chosen value."""
        if message.ballot != self.ballot or message.first_slot != self._first_slot:
            return  # a late answer to an earlier scout
        parts = self._parts.setdefault(message.acceptor, {})
        is_announcement = not (parts or message.part or message.accepted) and message.parts > 1
        parts[message.part] = message.accepted
        if is_announcement:
            self._ask(node_of(message.acceptor), wants_values=True)
        if message.parts - 1 in parts:
            self._awaited_ns.pop(message.acceptor, None)
        elif is_announcement or message.acceptor in self._awaited_ns:
            self._awaited_ns[message.acceptor] = self._paxos.now_ns + slowest_ns(VALUE_SIZE_MAX)
        if len(parts) == message.parts:
            self._promised.add(message.acceptor)
            self._promise_too()

    def _promise_too(self) -> None:
        """Let this peer promise, if no other promise is missing for a quorum."""
        paxos = self._paxos
        if self._own_number or not self._quorums.has_phase1({*self._promised, paxos.identity}):
            return
        paxos.slots.promise(self.ballot)
        self._own_number = paxos.next_number

    def on_persisted(self, number: int) -> None:
        """Lead, once this peer's own promise is durable. No lower ballot can choose anything new from then on."""
        if not self._own_number or number < self._own_number:
            return
        if self._paxos.quorums == self._quorums:
            self._paxos.lead(self.ballot, self._adopt())
        else:
            # A snapshot, or a leader that has resigned, has meanwhile brought all slots of the acceptors that promised.
            # Their promises say nothing of the values that the next acceptors have chosen.
            self._paxos.follow_config()

    def _adopt(self) -> dict[int, PValue]:
        """P2c: return for each open slot the value of the highest ballot among the promises (Made Complex: pmax)."""
        slots = self._paxos.slots
        adopted = {each.slot: each for each in slots.after(slots.chosen)}
        for name in self._promised:
            for accepted in self._parts[name].values():
                for each in accepted:
                    known = adopted.get(each.slot)
                    if each.slot > slots.chosen and (known is None or known.ballot < each.ballot):
                        adopted[each.slot] = each
        return adopted
