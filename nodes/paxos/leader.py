"""The leader's part of Multi-Paxos: phase 2 for one slot after the other, without waiting (Made Simple, 3).

A peer has it while it leads. Values are sent when `ready` is called, so that those of one turn are sent together. They
are sent before they are durable here: the leader's own acceptor is one among others when a quorum is counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

import msgspec

from zactor.message import Message

from .ballots import Ballot
from .configs import ALPHA, decode_quorums, encode_quorums
from .messages import NO_OP, AcceptSlots, Heartbeat, HeartbeatReply, PValue, Resigned, SlotsAccepted
from .quorums import Quorums

if TYPE_CHECKING:
    from .core import MultiPaxos

INFLIGHT_MAX = 64
"""Most messages with values that are in flight to one peer."""

INFLIGHT_SIZE_MAX = 8 << 20
"""Most bytes of values that are in flight to one peer, unless a single message is larger."""


class AcceptorProgress(msgspec.Struct, eq=False):
    """The leader's knowledge of another peer. `accepted`: its last accepted slot; `next_slot`: the one to send next."""

    next_slot: int
    first_sent: int
    acceptor: str = ""  # the identity under which it answers
    accepted: int = 0
    kept: int = 0
    is_replica: bool = True  # until it says otherwise
    heard_ns: int = 0
    round: int = 0  # the last heartbeat that it answered
    snapshot_slot: int = 0  # the last slot of a snapshot that is being sent to it
    is_waiting: bool = False  # a snapshot could not be sent, and it has answered no heartbeat since
    inflight: deque[tuple[int, int]] = msgspec.field(default_factory=deque)  # last slot and bytes of each message
    inflight_size: int = 0
    arrived: int = 0
    looked: tuple[int, int, int] = (
        0,
        0,
        0,
    )  # last check for losses: time, arrived, next to send

    @property
    def may_send(self) -> bool:
        """Whether another message with values may be sent."""
        is_open = len(self.inflight) < INFLIGHT_MAX and self.inflight_size < INFLIGHT_SIZE_MAX
        return is_open and not self.snapshot_slot and not self.is_waiting

    def sent(self, last_slot: int, size: int) -> None:
        """Note that values up to a slot were sent."""
        self.next_slot = last_slot + 1
        self.inflight.append((last_slot, size))
        self.inflight_size += size

    def took(self, slot: int) -> None:
        """Note that all values up to a slot have arrived."""
        while self.inflight and self.inflight[0][0] <= slot:
            self.inflight_size -= self.inflight.popleft()[1]
        self.next_slot = max(self.next_slot, slot + 1)

    def go_back(self, slot: int) -> None:
        """Send again all values behind a slot, which did not arrive."""
        self.next_slot = slot + 1
        self.first_sent = min(self.first_sent, slot + 1)
        self.inflight.clear()
        self.inflight_size = 0


class PaxosLeadership:
    """The time in which a peer leads, in one ballot. `last_adopted`: the slot up to which older values may be chosen.

    `last`: the highest slot that it has filled. `end`: the last slot of its acceptors, if others follow.
    """

    def __init__(self, paxos: MultiPaxos, ballot: Ballot) -> None:
        self._paxos = paxos
        self.ballot = ballot
        next_slot = paxos.slots.chosen + 1
        self.quorums = paxos.quorums
        self.last = self.last_adopted = paxos.slots.chosen
        self.end = paxos.configs.last_slot(next_slot)
        self._named_at = 0  # the slot of the value that names the next acceptors
        self.progress: dict[str, AcceptorProgress] = {}
        self.follow_peers()
        self._heartbeat_ns = 0
        self._check_ns = paxos.now_ns + paxos.settings.election_timeout_ns
        self._round = 0
        self._asked: list[int] = []  # reads for the next round of heartbeats
        self._barriers: list[tuple[int, int, list[int]]] = []  # round, the chosen slot when the read was asked, reads
        self._unchosen_size = 0
        self._snapshots: list[str] = []  # peers that need one, until they are taken
        self._helps_until_ns = 0

    def follow_peers(self) -> None:
        """Work with the peers that there are now."""
        paxos = self._paxos
        next_slot = self._paxos.slots.chosen + 1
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
        # Later slots belong to other acceptors, which were not asked: their values may be chosen and not known here.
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
        """Whether it only finishes the slots of old acceptors, while others may have chosen values in later slots."""
        return self.end is not None and not self._named_at

    def give_up(self) -> list[int]:
        """End leading. Return the reads that get no answer."""
        return self._asked + [token for _, _, tokens in self._barriers for token in tokens]

    @property
    def helps(self) -> bool:
        """Whether it gives a promise to a candidate that wants to take its place."""
        return self._paxos.now_ns < self._helps_until_ns

    def resign(self, *, helps: bool) -> None:
        """Tell all peers that another should lead, and go on until one does: perhaps none can."""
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
        now_ns = self._paxos.now_ns
        if now_ns >= self._check_ns:
            timeout_ns = paxos.settings.election_timeout_ns
            self._check_ns = now_ns + timeout_ns
            heard = [each.acceptor for each in self.progress.values() if now_ns - each.heard_ns <= timeout_ns]
            if not self.quorums.has_phase2({*heard, paxos.identity}):
                paxos.follow("", because="no quorum answers it", rule="Made Simple 2.4")
                return
        if now_ns >= self._heartbeat_ns:
            self._beat()

    def step(self, source: str, message: Message[None]) -> None:
        """Handle an answer."""
        progress = self.progress.get(source)
        if progress is None:
            return
        if isinstance(message, SlotsAccepted | HeartbeatReply):
            if progress.acceptor != message.acceptor:
                progress.acceptor = message.acceptor
                progress.accepted = 0
                progress.round = 0
            progress.heard_ns = self._paxos.now_ns
        if isinstance(message, SlotsAccepted):
            progress.took(message.slot)
            self._on_accepted(progress, message.slot)
        elif isinstance(message, HeartbeatReply):
            self._on_reply(progress, message)

    # --- heartbeats
    def _beat(self) -> None:
        paxos = self._paxos
        self._heartbeat_ns = paxos.now_ns + paxos.settings.heartbeat_ns
        self._round += 1
        if self._asked:
            self._barriers.append((self._round, paxos.slots.chosen, self._asked))
            self._asked = []
        paxos.covered = max(paxos.covered, self._covered)
        heartbeat = Heartbeat(ballot=self.ballot, chosen=paxos.slots.chosen, round=self._round, covered=paxos.covered)
        for name in self.progress:
            paxos.send_now(name, heartbeat)
        self._confirm()

    @property
    def _covered(self) -> int:
        """Made Complex, garbage collection: acceptors may forget the slots that most replicas keep."""
        paxos = self._paxos
        kept = [each.kept for name, each in self.progress.items() if each.is_replica and name not in paxos.leaving]
        if paxos.me not in paxos.leaving or not kept:
            kept.append(paxos.kept)
        return sorted(kept)[(len(kept) - 1) // 2]

    def _on_reply(self, progress: AcceptorProgress, message: HeartbeatReply) -> None:
        progress.is_replica = message.is_replica
        progress.kept = message.kept
        progress.accepted = min(progress.accepted, message.arrived)  # its folder may be an older copy
        self._look_for_losses(progress, message.arrived)
        progress.round = max(progress.round, message.round)
        self._on_accepted(progress, message.accepted)
        self._confirm()

    def _look_for_losses(self, progress: AcceptorProgress, arrived: int) -> None:
        """Resend values that were sent a heartbeat ago and did not arrive. Send at once those that were never sent."""
        now_ns = self._paxos.now_ns
        progress.arrived = arrived
        progress.is_waiting = False
        progress.took(arrived)
        if progress.snapshot_slot:
            if arrived < progress.snapshot_slot:
                return
            progress.snapshot_slot = 0
        looked_ns, had_arrived, was_next = progress.looked
        if arrived + 1 < progress.first_sent:
            progress.go_back(arrived)
        elif now_ns - looked_ns < self._paxos.settings.heartbeat_ns:
            return
        elif arrived == had_arrived and arrived + 1 < was_next:
            progress.go_back(arrived)
        progress.looked = (now_ns, arrived, progress.next_slot)

    # --- reads: a higher ballot needs promises of a quorum, and one of those acceptors would have reported it
    def read_barrier(self, token: int) -> None:
        """Answer the read (`MultiPaxos.answer_reads`) when a quorum has confirmed, after now, that this peer leads."""
        self._asked.append(token)

    def _confirm(self) -> None:
        paxos = self._paxos
        if paxos.slots.chosen < self.last_adopted or self.is_passing:
            return  # older values that may be chosen are not known yet
        confirmed = self._reached(self._round, lambda progress: progress.round)
        while self._barriers and self._barriers[0][0] <= confirmed:
            _, slot, tokens = self._barriers.pop(0)
            paxos.answer_reads(tokens, max(slot, self.last_adopted))

    def _reached(self, own: int, value: Callable[[AcceptorProgress], int]) -> int:
        """Return the highest number that a quorum of phase 2 has reached."""
        found = {each.acceptor: value(each) for each in self.progress.values()}
        found[self._paxos.identity] = own
        return sorted([found.get(name, 0) for name in self.quorums.acceptors])[-self.quorums.phase2]

    # --- phase 2
    def propose(self, value: bytes) -> int | None:
        """Propose a value for the next slot. Return None if too many are not chosen yet, or other acceptors follow."""
        if self._unchosen_size > self._paxos.settings.unchosen_size_max or self.last == self.end:
            return None
        self._accept([value])
        return self.last

    def reconfigure(self, quorums: Quorums) -> str:
        """Propose other acceptors, which begin `ALPHA` slots later. Return "" or why that cannot be done now."""
        if self.end is not None or self._paxos.slots.chosen < self.last_adopted:
            return "it has just begun to lead, or others are about to follow already"
        self._accept([encode_quorums(quorums)])
        self._named_at = self.last
        self.end = self.last + ALPHA - 1
        return ""

    def _accept(self, values: list[bytes]) -> None:
        self._unchosen_size += sum(map(len, values))
        self._paxos.slots.accept(self.ballot, self.last + 1, values)
        self.last += len(values)

    def send_values(self) -> None:
        """Phase 2 (a): send each peer the values that it lacks, as its window allows, and the heartbeat for reads."""
        if self._asked:
            self._beat()
        last = self.last
        for name, progress in self.progress.items():
            while progress.next_slot <= last and progress.may_send:
                self._send_to(name, progress)

    def _send_to(self, name: str, progress: AcceptorProgress) -> None:
        paxos = self._paxos
        slots = self._paxos.slots
        if progress.next_slot <= slots.collected and not progress.is_replica:
            progress.next_slot = slots.collected + 1  # a heartbeat tells it that it may skip those before
            return
        if progress.next_slot <= slots.collected:
            progress.snapshot_slot = slots.collected
            self._snapshots.append(name)
            return
        values: list[bytes] = []
        size = 0
        for slot in range(progress.next_slot, self.last + 1):
            value = slots.get(slot).value
            size += len(value)
            if size > paxos.settings.accept_size_max and values:
                size -= len(value)
                break
            values.append(value)
        message = AcceptSlots(
            ballot=self.ballot, first_slot=progress.next_slot, values=tuple(values), chosen=slots.chosen
        )
        paxos.send_now(name, message)
        progress.sent(progress.next_slot + len(values) - 1, size)

    def _on_accepted(self, progress: AcceptorProgress, slot: int) -> None:
        if slot > progress.accepted:
            progress.accepted = slot
            self.count()

    def count(self) -> None:
        """Made Simple 2.2: a value is chosen when a quorum has accepted it in one ballot."""
        paxos = self._paxos
        before = paxos.slots.chosen
        paxos.slots.learn(self.ballot, self._reached(paxos.durable_slot, lambda progress: progress.accepted))
        if paxos.slots.chosen > before:
            chosen = paxos.slots.range(before + 1, paxos.slots.chosen)
            self._unchosen_size -= sum([len(each.value) for each in chosen])
            self._confirm()
            self._look_for_the_end()

    def _look_for_the_end(self) -> None:
        """Go on with the next acceptors when the present ones have chosen all their slots.

        Until then no peer was told of the change. So a leader that works with the next acceptors has asked a quorum of
        the present ones, too.
        """
        chosen = self._paxos.slots.chosen
        if self.end is None:
            return
        if chosen >= self.end:
            self._paxos.follow_config()
        elif self._named_at and chosen >= self._named_at and self.last < self.end:
            self._accept([NO_OP] * (self.end - self.last))

    # --- snapshots
    def take_snapshots(self) -> list[str]:
        """Return the peers that need a snapshot, and forget them."""
        taken = self._snapshots
        self._snapshots = []
        return taken

    def snapshot_ended(self, name: str, *, is_sent: bool) -> None:
        """Note that a peer has loaded the snapshot, or could not be sent it. Its next answer says what it lacks."""
        progress = self.progress.get(name)
        if progress is None:
            return  # it has left the topology
        if is_sent:
            progress.took(progress.snapshot_slot)
        progress.snapshot_slot = 0
        progress.is_waiting = not is_sent
