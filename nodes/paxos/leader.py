"""The leader of Multi-Paxos: phase 2 for one slot after another, without waiting for each (Made Simple, 3).

A new leader cannot tell which values of earlier ballots are chosen. So the leader first proposes all adopted values
again, in its own ballot. Between the adopted values may be slots for which no promise has a value. Left open, such a
gap would block all later commands, which are applied in order, so the leader fills each gap with a no-op (`begin`).

A leader may have been preempted without knowing. So a read waits until a quorum of phase 2 has answered a heartbeat
that was sent after the read came. The quorum of a rival's phase 1 would share an acceptor with that quorum, and that
acceptor would have refused the heartbeat (`read_barrier`).

Values are sent before they are durable at the leader, so that all disks sync at the same time. That is safe, because
the leader counts its own acceptor only up to the last durable slot (`count`).

A value that has not arrived yet may only be on a slow path. So the leader sends a value again only when a later message
has arrived by the same lane: a heartbeat, or on the bulk lane a `Reminder` (`_look_for_losses`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

import msgspec

from zactor.replication.consensus.inflight import SendWindow, slowest_ns
from zactor.replication.members.membership import KeptOut
from zactor.replication.requests.batches import BULK_SIZE

from .ballots import Ballot
from .configs import ALPHA, decode_quorums, encode_quorums
from .messages import (
    NO_OP,
    AcceptSlots,
    Heartbeat,
    HeartbeatReply,
    PValue,
    Reminder,
    ReminderReply,
    Resigned,
    SlotsAccepted,
)
from .quorums import Quorums

if TYPE_CHECKING:
    from .core import MultiPaxos


class _LossCheck(msgspec.Struct, frozen=True):
    """A note of the leader: all slots below `next_slot` were sent to a peer before any heartbeat after `round`."""

    round: int = 0
    next_slot: int = 0


class _ReadBarrier(msgspec.Struct, frozen=True):
    """Reads that wait until a quorum has answered the heartbeat `round`, and that must see the slots up to `chosen`."""

    round: int
    chosen: int
    tokens: list[int]


class AcceptorProgress(msgspec.Struct, eq=False):
    """The leader's knowledge of another peer, with the window of messages in flight to that peer."""

    next_slot: int  # the next slot to send
    first_sent: int  # the lowest slot that this leader has sent
    acceptor: str = ""  # the identity under which the peer answers
    accepted: int = 0  # the peer has durably accepted all slots up to here; only this counts for a choice
    kept: int = 0  # the peer's `MultiPaxos.kept`
    is_replica: bool = True  # until the peer says otherwise
    heard_ns: int = 0
    round: int = 0  # the last heartbeat that the peer answered
    snapshot_slot: int = 0  # the last slot of a snapshot that is being sent
    is_waiting: bool = False  # a snapshot could not be sent, and the peer has answered no heartbeat since
    window: SendWindow = msgspec.field(default_factory=SendWindow)
    arrived: int = 0  # the peer's `Slots.arrived`
    looked: _LossCheck = _LossCheck()
    moved_ns: int = 0  # when values last arrived
    answers_reminders: bool = False  # a `ReminderReply` has come; until then, a stall makes the leader go back

    @property
    def may_send(self) -> bool:
        """Whether another message with values may be sent."""
        return self.window.is_open and not self.snapshot_slot and not self.is_waiting

    def sent(self, last_slot: int, size: int, now_ns: int = 0) -> bool:
        """Note that values up to a slot are about to be sent. Return False if they have to wait."""
        if not self.window.add(last_slot, size, now_ns):
            return False
        self.next_slot = last_slot + 1
        return True

    def took(self, slot: int) -> None:
        """Note that all values up to a slot have arrived."""
        size = self.window.size
        self.window.acknowledged(slot, self.heard_ns)
        if self.window.size < size:
            self.moved_ns = self.heard_ns
        self.next_slot = max(self.next_slot, slot + 1)

    def go_back(self, slot: int) -> None:
        """Go on sending after `slot`: the later values have not arrived."""
        self.next_slot = slot + 1
        self.first_sent = min(self.first_sent, slot + 1)
        self.window.clear()

    def is_stalled(self, now_ns: int) -> bool:
        """Return whether the oldest message in flight would have arrived by now even on the slowest allowed path."""
        oldest = self.window.messages[0]
        return now_ns > max(oldest.sent_ns, self.moved_ns) + slowest_ns(max(oldest.size, BULK_SIZE))


class PaxosLeadership:
    """The state of a leader, for one ballot and one set of acceptors. `progress` has each other peer, by node."""

    def __init__(self, paxos: MultiPaxos, ballot: Ballot) -> None:
        self._paxos = paxos
        self.ballot = ballot
        self.quorums = paxos.quorums
        self.last = paxos.slots.chosen  # the last slot for which a value is proposed
        self.last_adopted = paxos.slots.chosen  # earlier ballots may have chosen values up to this slot
        self.end = paxos.configs.last_slot(self.last + 1)  # the last slot of these acceptors, if others follow
        self._named_at = 0  # the slot in which this leader has proposed the next acceptors
        self.progress: dict[str, AcceptorProgress] = {}
        self.follow_peers()
        self._heartbeat_ns = 0  # when the next heartbeat is due
        self._check_ns = paxos.now_ns + paxos.settings.election_timeout_ns  # when to check for a quorum
        self._round = 0  # the number of the last heartbeat
        self._asked: list[int] = []  # the tokens of reads that wait for the next heartbeat
        self._barriers: list[_ReadBarrier] = []
        self._unchosen_size = 0
        self._snapshots: list[str] = []  # peers that need a snapshot, for the next `ready`
        self._helps_until_ns = 0

    def follow_peers(self) -> None:
        """Keep an `AcceptorProgress` for exactly the other peers."""
        paxos = self._paxos
        next_slot = paxos.slots.chosen + 1
        self.progress = {
            name: self.progress.get(name) or AcceptorProgress(next_slot, next_slot, heard_ns=paxos.now_ns)
            for name in paxos.peers
            if name != paxos.me
        }

    def begin(self, adopted: Mapping[int, PValue]) -> None:
        """Propose again each value that may be chosen, and no-ops in slots where none is known (Made Simple, 3)."""
        paxos = self._paxos
        first = paxos.slots.chosen + 1
        for slot in sorted(adopted):
            if self.end is None and decode_quorums(adopted[slot].value) is not None:
                self.end = slot + ALPHA - 1
        # Slots after `end` belong to the next acceptors, which have promised nothing to this leader.
        last = max(adopted, default=paxos.slots.chosen) if self.end is None else self.end
        gaps = [slot for slot in range(first, last + 1) if slot not in adopted]
        values = [adopted[slot].value if slot in adopted else NO_OP for slot in range(first, last + 1)]
        if adopted:
            paxos.note("values_adopted", first=first, last=last, rule="Made Simple 2.2, P2c")
        if gaps:
            paxos.note("gap_filled", slots=gaps[:9], count=len(gaps), rule="Made Simple 3")
        self._accept(values)
        self.last_adopted = last
        self._beat()

    @property
    def is_passing(self) -> bool:
        """Whether this leader only finishes a change of acceptors that an earlier leader has begun.

        The next acceptors may have chosen values already, so this leader must not answer clients.
        """
        return self.end is not None and not self._named_at

    def give_up(self) -> list[int]:
        """Return the tokens of the reads that fail because the leadership ends."""
        return self._asked + [token for barrier in self._barriers for token in barrier.tokens]

    @property
    def helps(self) -> bool:
        """Whether this leader has resigned, and would give its promise to a successor."""
        return self._paxos.now_ns < self._helps_until_ns

    def resign(self, *, helps: bool) -> None:
        """Ask the peers for a successor, and go on leading until there is one: perhaps no other peer can lead."""
        if helps:
            self._helps_until_ns = self._paxos.now_ns + self._paxos.settings.election_timeout_ns
        for name in self.progress:
            self._paxos.send_now(name, Resigned(ballot=self.ballot))

    @property
    def deadline_ns(self) -> int:
        """The time when `tick` has something to do."""
        return min(self._heartbeat_ns, self._check_ns)

    def tick(self) -> None:
        """Send heartbeats when they are due, and check whether a quorum still answers."""
        paxos = self._paxos
        now_ns = paxos.now_ns
        if now_ns >= self._check_ns:
            timeout_ns = paxos.settings.election_timeout_ns
            self._check_ns = now_ns + timeout_ns
            heard = [each.acceptor for each in self.progress.values() if now_ns - each.heard_ns <= timeout_ns]
            if not self.quorums.has_phase2({*heard, paxos.identity}):
                paxos.follow("", because="no quorum answers it", rule="Made Simple 2.4")
                return
        if now_ns >= self._heartbeat_ns:
            self._beat()

    def postpone_check(self, now_ns: int) -> None:
        """Give the acceptors another election timeout to answer. Each read and each value needs a quorum of its own."""
        self._check_ns = now_ns + self._paxos.settings.election_timeout_ns

    def receive(self, source: str, message: SlotsAccepted | HeartbeatReply | ReminderReply) -> None:
        """Handle a peer's answer. `MultiPaxos.receive` has checked that the answer is for this ballot."""
        progress = self.progress.get(source)
        if progress is None:
            return
        if isinstance(message, ReminderReply):
            progress.answers_reminders = True
            self._look_for_losses(progress, message.round, message.arrived)
            return
        if progress.acceptor != message.acceptor:  # a new identity inherits nothing from a lost disk
            progress.acceptor = message.acceptor
            progress.accepted = 0
            progress.round = 0
        progress.heard_ns = self._paxos.now_ns
        if isinstance(message, SlotsAccepted):
            progress.took(message.slot)
            self._on_accepted(progress, message.slot)
        else:
            self._on_reply(source, progress, message)

    # --- heartbeats
    def _beat(self) -> None:
        """Send a round of heartbeats. The reads that have come since the last round wait for this round."""
        paxos = self._paxos
        self._heartbeat_ns = paxos.now_ns + paxos.settings.heartbeat_ns
        self._round += 1
        if self._asked:
            self._barriers.append(_ReadBarrier(self._round, paxos.slots.chosen, self._asked))
            self._asked = []
        paxos.covered = max(paxos.covered, self._covered)
        heartbeat = Heartbeat(
            ballot=self.ballot,
            chosen=paxos.slots.chosen,
            round=self._round,
            covered=paxos.covered,
            first_free=self.last_adopted + 1 if self.end is None else 0,
        )
        for name in self.progress:
            paxos.send_now(name, heartbeat)
        self._confirm()

    @property
    def _covered(self) -> int:
        """The last slot that a majority of the replicas keeps. Acceptors may forget so far (Made Complex)."""
        paxos = self._paxos
        kept = [each.kept for name, each in self.progress.items() if each.is_replica and name not in paxos.leaving]
        if paxos.me not in paxos.leaving or not kept:
            kept.append(paxos.kept)
        return sorted(kept)[(len(kept) - 1) // 2]

    def _on_reply(self, name: str, progress: AcceptorProgress, message: HeartbeatReply) -> None:
        progress.is_replica = message.is_replica
        progress.kept = message.kept
        progress.accepted = min(progress.accepted, message.arrived)  # the peer may be back with an older folder
        self._on_arrived(name, progress, message)
        progress.round = max(progress.round, message.round)
        self._on_accepted(progress, message.accepted)
        self._confirm()

    def _on_arrived(self, name: str, progress: AcceptorProgress, reply: HeartbeatReply) -> None:
        """Go back to the peer's first gap, if this leader never sent that slot. Else find out whether it was lost."""
        paxos = self._paxos
        arrived = reply.arrived
        window = progress.window
        progress.arrived = arrived
        progress.is_waiting = False
        progress.took(arrived)
        if progress.snapshot_slot:
            if arrived < progress.snapshot_slot:
                return
            progress.snapshot_slot = 0
        if arrived + 1 < progress.first_sent:
            self._go_back(progress, arrived)
        elif not (window.is_bulk and window.messages):
            self._look_for_losses(progress, reply.round, arrived)
        elif not progress.answers_reminders and progress.is_stalled(paxos.now_ns):
            self._go_back(progress, arrived)
        elif window.may_remind(paxos.now_ns, paxos.settings.heartbeat_ns):
            paxos.send_now(name, Reminder(ballot=self.ballot, round=self._round))

    def _look_for_losses(self, progress: AcceptorProgress, number: int, arrived: int) -> None:
        """Go back to the peer's first gap, if that slot was sent before the message of round `number`, which came."""
        if number <= progress.looked.round or progress.snapshot_slot:
            return
        if arrived + 1 < progress.looked.next_slot:
            self._go_back(progress, arrived)
        else:
            progress.looked = _LossCheck(self._round, progress.next_slot)

    def _go_back(self, progress: AcceptorProgress, arrived: int) -> None:
        progress.go_back(arrived)
        progress.looked = _LossCheck(self._round, progress.next_slot)

    def takes_bulk(self, name: str) -> bool:
        """Return whether the values for a peer travel by the bulk lane now."""
        progress = self.progress.get(name)
        return progress is not None and progress.window.is_bulk

    # --- reads
    def read_barrier(self, token: int) -> None:
        """Answer the read (`MultiPaxos.answer_reads`) when a quorum has confirmed, after now, that this peer leads."""
        self._asked.append(token)

    def _confirm(self) -> None:
        """Release the reads whose round of heartbeats a quorum has answered."""
        paxos = self._paxos
        if paxos.slots.chosen < self.last_adopted or self.is_passing:
            return  # earlier ballots may have chosen values that this leader has not learnt yet
        confirmed = self._reached(self._round, lambda progress: progress.round)
        while self._barriers and self._barriers[0].round <= confirmed:
            barrier = self._barriers.pop(0)
            paxos.answer_reads(barrier.tokens, max(barrier.chosen, self.last_adopted))

    def _reached(self, own: int, value: Callable[[AcceptorProgress], int]) -> int:
        """Return the highest number that a quorum of phase 2 has reached. `own` is the number of the leader itself."""
        found = {each.acceptor: value(each) for each in self.progress.values()}
        found[self._paxos.identity] = own
        ascending = sorted([found.get(name, 0) for name in self.quorums.acceptors])
        return ascending[-self.quorums.phase2]

    # --- phase 2
    def propose(self, value: bytes) -> int | None:
        """Propose a value, and return its slot.

        Return None if too many bytes are open, or the slots up to `end` are used.
        """
        if self._unchosen_size > self._paxos.settings.unchosen_size_max or self.last == self.end:
            return None
        self._accept([value])
        return self.last

    def reconfigure(self, quorums: Quorums, kept_out: KeptOut | None = None) -> str:
        """Propose other acceptors, which begin `ALPHA` slots later. Return "", or the reason for a refusal."""
        if self.end is not None or self._paxos.slots.chosen < self.last_adopted:
            return "it has just begun to lead, or others are about to follow already"
        self._accept([encode_quorums(quorums, kept_out)])
        self._named_at = self.last
        self.end = self.last + ALPHA - 1
        return ""

    def _accept(self, values: list[bytes]) -> None:
        """Put values into the next slots of the leader's own acceptor, from where `send_values` takes them."""
        self._unchosen_size += sum(map(len, values))
        self._paxos.slots.accept(self.ballot, self.last + 1, values)
        self.last += len(values)

    def send_values(self) -> None:
        """Phase 2 (a): send each peer the values that it lacks, as far as its window allows.

        `MultiPaxos.ready` calls this, so the values of one turn share a message, and the reads share their heartbeats.
        """
        if self._asked:
            self._beat()
        last = self.last
        for name, progress in self.progress.items():
            while progress.next_slot <= last and progress.may_send and self._send_to(name, progress):
                pass

    def _send_to(self, name: str, progress: AcceptorProgress) -> bool:
        """Send a peer one `AcceptSlots`, or order the snapshot. Return False if nothing more can be sent now."""
        paxos = self._paxos
        slots = paxos.slots
        if progress.next_slot <= slots.collected and not progress.is_replica:
            progress.next_slot = slots.collected + 1  # `covered` in a heartbeat lets it skip the earlier slots
            return True
        if progress.next_slot <= slots.collected:
            progress.snapshot_slot = slots.collected
            self._snapshots.append(name)
            return False
        first_slot = progress.next_slot
        size_max = min(paxos.settings.accept_size_max, progress.window.size_max // 2)
        values: list[bytes] = []
        size = 0
        for slot in range(first_slot, self.last + 1):
            value = slots.get(slot).value
            size += len(value)
            if size > size_max and values:
                size -= len(value)
                break
            values.append(value)
        if not progress.sent(first_slot + len(values) - 1, size, paxos.now_ns):
            return False
        message = AcceptSlots(ballot=self.ballot, first_slot=first_slot, values=tuple(values), chosen=slots.chosen)
        paxos.send_now(name, message)
        return True

    def _on_accepted(self, progress: AcceptorProgress, slot: int) -> None:
        if slot > progress.accepted:
            progress.accepted = slot
            self.count()

    def count(self) -> None:
        """Learn the slots that a quorum has durably accepted in this ballot: they are chosen (Made Simple 2.3)."""
        paxos = self._paxos
        before = paxos.slots.chosen
        paxos.slots.learn(self.ballot, self._reached(paxos.durable_slot, lambda progress: progress.accepted))
        if paxos.slots.chosen > before:
            chosen = paxos.slots.range(before + 1, paxos.slots.chosen)
            self._unchosen_size -= sum([len(each.value) for each in chosen])
            self._confirm()
            self._look_for_the_end()

    def _look_for_the_end(self) -> None:
        """Carry a change of acceptors on: fill the slots up to `end`, and switch when all these slots are chosen.

        The no-ops are proposed only after the change itself is chosen. Until then clients can use those slots.
        """
        chosen = self._paxos.slots.chosen
        if self.end is None:
            return
        if chosen >= self.end:
            self._paxos.follow_config()
        elif chosen >= self._named_at:
            self._accept([NO_OP] * (self.end - self.last))

    # --- snapshots
    def take_snapshots(self) -> list[str]:
        """Return the peers that need a snapshot, and forget them."""
        taken = self._snapshots
        self._snapshots = []
        return taken

    def snapshot_ended(self, name: str, *, is_sent: bool) -> None:
        """Note that a peer has loaded the snapshot, or that sending failed. The peer's next answer shows any gap."""
        progress = self.progress.get(name)
        if progress is None:
            return  # the peer has left the topology
        if is_sent:
            progress.took(progress.snapshot_slot)
        progress.snapshot_slot = 0
        progress.is_waiting = not is_sent
        progress.looked = _LossCheck(self._round, progress.next_slot)
