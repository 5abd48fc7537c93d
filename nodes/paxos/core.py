"""Multi-Paxos as a pure state machine: it is told events and returns actions, without clock, disk, network or
randomness.

Read it beside "Paxos Made Simple", 3. A peer has all roles: its `Slots` are the acceptor and the learner, a `Scout` is
one attempt at phase 1 for all slots, and a `PaxosLeadership` does phase 2 from then on. The events are `step` (a
message), `tick` (time has passed), `propose` (a value), `read_barrier` (a query that needs all chosen values) and
`persisted` (a save is durable). After a turn, `ready` returns the actions, to be done in this order: send `send_now`;
make `save` durable as one write in one stream, then call `persisted` and send `send_after`; apply `chosen`; answer
`reads`.

The invariants: no promise and no acceptance is sent before it is durable. And all values of a ballot come from one
proposer between two of its restarts, since a ballot begins with a durable promise to itself.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable
from typing import TYPE_CHECKING, Any, TypeAlias

import msgspec

from zactor.message import Message
from zactor.replication.identity import node_of

from .ballots import ZERO, Ballot
from .configs import Config, Configs
from .leader import PaxosLeadership
from .messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    Heartbeat,
    HeartbeatReply,
    PrepareSlots,
    PromiseSlots,
    PValue,
    Resigned,
    SlotsAccepted,
)
from .quorums import Quorums
from .scout import Scout
from .slots import Slots

if TYPE_CHECKING:
    from random import Random

Sent: TypeAlias = tuple[str, Message[None]]
"""A message with its target."""


def shown(ballot: Ballot) -> str:
    """Format a ballot for people. They know a node by its name, whether it has forgotten its promises or not."""
    return f"{ballot.number} of {node_of(ballot.proposer) or 'nobody'}"


class PaxosSettings(msgspec.Struct, frozen=True):
    """The limits of a peer. `election_timeout_ns`: the silence of a leader after which others run, at most doubled."""

    heartbeat_ns: int = 30_000_000
    election_timeout_ns: int = 200_000_000
    accept_size_max: int = 1 << 20  # bytes of values in one message
    unchosen_size_max: int = 16 << 20  # bytes of values that are proposed and not chosen
    promise_size_max: int = 32 << 20  # bytes of values in a promise: accepted, last and just chosen ones


class PaxosSave(msgspec.Struct, frozen=True):
    """One write of an acceptor's state. `chosen` belongs to the learner, and may be older than what it knows."""

    number: int
    promised: Ballot
    chosen: int
    accepted: tuple[PValue, ...]


class PaxosReady(msgspec.Struct):
    """The actions after a turn. `chosen` continues the values handed over before; `snapshots`: peers that need one.

    `reads` are to be answered when all slots up to theirs were applied; `refused_reads` get no answer here.
    """

    send_now: list[Sent]
    save: PaxosSave | None
    send_after: list[Sent]
    chosen: tuple[PValue, ...]
    reads: list[tuple[int, int]]
    refused_reads: list[int]
    snapshots: list[str]


class MultiPaxos:
    """One peer. `leader`: the peer that it follows, "" if none; `peers`: all learners, acceptors or not.

    `me` is the name of its node. Ballots and acceptors have its `identity`, which changes when it has forgotten its
    promises. `is_acceptor`: it promises and accepts, which counts if it is among `quorums`. `is_proposer`: it may lead.
    `is_replica`: it has a state machine. `kept`: the slot up to which all is durably known to be chosen here;
    `covered`: the slot up to which that is so at most replicas.
    """

    def __init__(
        self,
        me: str,
        identity: str,
        peers: tuple[str, ...],
        configs: Configs,
        slots: Slots,
        settings: PaxosSettings,
        rng: Random,
        now_ns: int,
        *,
        is_acceptor: bool = True,
        is_proposer: bool = True,
        is_replica: bool = True,
    ) -> None:
        self.me = me
        self.identity = identity
        self.peers = peers
        self.configs = configs
        self.slots = slots
        self.settings = settings
        self.rng = rng
        self.now_ns = now_ns
        self.is_acceptor = is_acceptor
        self.is_proposer = is_proposer
        self.is_replica = is_replica
        self.kept = slots.chosen
        self.covered = slots.collected
        self.leaving: Container[str] = ()  # replicas that are about to go, so that what they keep does not count
        self.leader = ""
        self.scout: Scout | None = None
        self.leadership: PaxosLeadership | None = None
        self.notes: list[tuple[str, dict[str, Any]]] = []  # events for the log, until they are taken
        self._highest = slots.promised  # the highest ballot that was seen
        self._heard_ns = now_ns - 2 * settings.election_timeout_ns  # when the leader was last heard
        self._resigned: tuple[Ballot, int] = ZERO, 0  # the leader of this ballot resigned; ignore it until then
        self._stand_ns = self._turn_ns = 0
        self._handed_over = self._looked_to = slots.collected
        self._send_now: list[Sent] = []
        self._send_after: list[Sent] = []
        self._saved_promise = slots.promised
        self._number = 0
        self._saves: deque[tuple[int, Ballot, int, int]] = deque()  # in progress: the state that each makes durable
        self._durable = (slots.promised, slots.arrived)
        self._reads: list[tuple[int, int]] = []
        self._refused_reads: list[int] = []
        self.wait_for_leader()

    # --- who one is
    @property
    def role(self) -> str:
        """The present role of this peer."""
        if self.leadership is not None:
            return "leader"
        if self.scout is not None:
            return "scout"
        if self.is_acceptor and (self.identity in self.quorums.acceptors or not self.is_replica):
            return "acceptor"
        return "replica" if self.is_proposer else "learner"

    @property
    def quorums(self) -> Quorums:
        """The quorums of the next slot whose chosen value is not known."""
        self._look_for_configs()
        return self.configs.at(self.slots.chosen + 1)

    def _look_for_configs(self) -> None:
        for each in self.slots.range(self._looked_to + 1, self.slots.chosen):
            self.configs.learn(each.slot, each.value)
        self._looked_to = max(self._looked_to, self.slots.chosen)

    @property
    def leader_heard_ns(self) -> int:
        """The time when another peer that leads was last heard."""
        return self._heard_ns

    def note(self, event: str, **fields: Any) -> None:
        """Add an event for the log."""
        self.notes.append((event, fields))

    def follow(self, leader: str, *, because: str, rule: str) -> None:
        """Stop leading or running for leader. Follow `leader`; "" if none is known."""
        if self.leadership is not None:
            self._refused_reads += self.leadership.give_up()
        if self.leadership is not None or self.scout is not None or leader != self.leader:
            ballot = shown(self.slots.promised)
            self.note("became_follower", ballot=ballot, leader=leader, because=because, rule=rule)
        self.leadership = self.scout = None
        self.leader = leader
        self._turn_ns = self._find_turn()
        self.wait_for_leader()

    def wait_for_leader(self) -> None:
        """Set the election timeout at random, so that proposers seldom duel (Made Simple, 2.4).

        Peers that lose the same leader run in turn, a heartbeat apart. If there was no leader, only randomness decides.
        """
        timeout_ns = self.settings.election_timeout_ns
        heartbeat_ns = self.settings.heartbeat_ns
        if self.leader and self.scout is None:
            self._stand_ns = self.now_ns + timeout_ns + self._turn_ns + self.rng.randrange(heartbeat_ns)
        else:
            self._stand_ns = self.now_ns + timeout_ns + self.rng.randrange(timeout_ns)

    def _find_turn(self) -> int:
        """Return how long after the first of these peers this one runs."""
        acceptors = {node_of(name) for name in self.quorums.acceptors}
        alike = [name for name in self.peers if (name in acceptors) == (self.me in acceptors)]
        before_me = [name for name in alike if name < self.me and name != self.leader]
        timeout_ns = self.settings.election_timeout_ns
        heartbeat_ns = self.settings.heartbeat_ns
        return min(len(before_me) * heartbeat_ns, timeout_ns - heartbeat_ns)

    def lead(self, ballot: Ballot, adopted: dict[int, PValue]) -> None:
        """Become leader: phase 1 is done, for all slots to come."""
        self.scout = None
        self.leader = self.me
        self.leadership = PaxosLeadership(self, ballot)
        self.note("became_leader", ballot=shown(ballot), because="a quorum promised", rule="Made Simple 3")
        self.leadership.begin(adopted)

    # --- what is told
    def tick(self, now_ns: int) -> None:
        """Note the time, and act on what is due."""
        self.now_ns = now_ns
        if self.leadership is not None:
            self.leadership.tick()
        elif now_ns >= self._stand_ns:
            self._stand(because=f"{self.leader} is silent" if self.leader else "nobody leads")

    @property
    def deadline_ns(self) -> int:
        """The time when `tick` has something to do."""
        return self.leadership.deadline_ns if self.leadership is not None else self._stand_ns

    @property
    def is_outrun(self) -> bool:
        """Whether the other acceptors have chosen values that are not yet durable here."""
        return self.slots.chosen > self.durable_slot

    def _stand(self, *, because: str) -> None:
        self.wait_for_leader()
        if not self.is_proposer:
            return
        self.leader = ""
        self._highest = ballot = max(self._highest, self.slots.promised).next_for(self.identity)
        self.note("became_scout", ballot=shown(ballot), because=because, rule="Made Simple 2.2, phase 1")
        self.scout = Scout(self, ballot)
        self.scout.begin()

    def leader_lost(self, now_ns: int) -> None:
        """Note that the leader's process has ended or is unreachable, so that no election timeout is needed."""
        self.now_ns = now_ns
        if self.leadership is not None or not self.leader:
            return
        turn_ns = self._turn_ns
        self.follow("", because=f"{self.leader} has ended, resigned or is out of reach", rule="Made Simple 2.4")
        self._stand_ns = min(self._stand_ns, now_ns + turn_ns)

    def resign(self, *, helps: bool) -> None:
        """Let another peer lead, if one can. `helps`: this acceptor is able to promise that one something."""
        if self.leadership is not None:
            self.leadership.resign(helps=helps)

    def reconfigure(self, quorums: Quorums) -> str:
        """Change the acceptors. Return "" or why that cannot be done now."""
        return "this peer does not lead" if self.leadership is None else self.leadership.reconfigure(quorums)

    def change_peers(self, peers: tuple[str, ...]) -> None:
        """Take these as all learners."""
        self.peers = peers
        if self.leadership is not None:
            self.leadership.follow_peers()

    def choose_all(self) -> None:
        """Take the values here for chosen up to the first gap, and no-ops behind it: the other acceptors are given up.

        Whatever they have chosen that is not here is lost.
        """
        slots = self.slots
        complete = slots.complete
        slots.accept(slots.promised, complete + 1, [NO_OP] * (max(slots.last, complete) - complete + 1))
        slots.chosen = slots.arrived = slots.last

    def stand_alone(self) -> None:
        """Be the only acceptor of all slots that are not chosen yet."""
        self._look_for_configs()
        self.configs = Configs([Config(self.slots.chosen + 1, Quorums((self.identity,), 1, 1))])

    def follow_config(self) -> None:
        """Go on with the next acceptors: all slots of the present ones are chosen."""
        acceptors = ", ".join(map(node_of, self.quorums.acceptors))
        self.note("acceptors_changed", slot=self.slots.chosen + 1, acceptors=acceptors, rule="Made Simple 3")
        self.follow("", because="other acceptors follow", rule="Made Simple 3")
        self._stand(because="other acceptors have promised it nothing yet")

    def step(self, source: str, message: Message[None], now_ns: int) -> None:
        """Handle a message."""
        self.now_ns = now_ns
        if isinstance(message, PrepareSlots):
            self._on_prepare(source, message)
        elif isinstance(message, PromiseSlots):
            if self.scout is not None:
                self.scout.on_promise(message)
        elif isinstance(message, AcceptSlots | Heartbeat):
            if self._heed(source, message.ballot):
                self._on_leader(source, message)
        elif isinstance(message, SlotsAccepted | HeartbeatReply):
            if self.leadership is not None and message.ballot == self.leadership.ballot:
                self.leadership.step(source, message)
        elif isinstance(message, BallotPreempted):
            self._on_preempted(source, message.promised)
        elif isinstance(message, Resigned) and source == self.leader:
            self._resigned = message.ballot, now_ns + self.settings.election_timeout_ns
            self.leader_lost(now_ns)

    def propose(self, value: bytes) -> int | None:
        """Propose a value. Return its slot, or None if this peer does not lead, or accepts no value now."""
        return None if self.leadership is None else self.leadership.propose(value)

    def read_barrier(self, token: int) -> bool:
        """Find the slot up to which all is surely chosen now. Return False if nobody leads."""
        if self.leadership is None:
            return False
        self.leadership.read_barrier(token)
        return True

    def persisted(self, number: int) -> None:
        """Note that this save, and all before it, are durable."""
        while self._saves and self._saves[0][0] <= number:
            _, ballot, slot, chosen = self._saves.popleft()
            self._durable = (ballot, slot)
            self.kept = max(self.kept, chosen)
        if self.scout is not None:
            self.scout.on_persisted(number)
        if self.leadership is not None:
            self.leadership.count()

    # --- snapshots
    def collect(self, slot: int) -> None:
        """Delete the slots up to there: a durable snapshot holds all that was applied."""
        assert slot <= self._handed_over, "a snapshot holds what was applied"
        self.slots.collect(slot)
        self.kept = max(self.kept, slot)

    def hear_snapshot(self, source: str, ballot: Ballot, now_ns: int) -> bool:
        """Note a part of a snapshot. Return whether its sender is the leader to follow."""
        self.now_ns = now_ns
        return self._heed(source, ballot)

    def install(self, slot: int, configs: Iterable[Config] = ()) -> None:
        """Go on behind a snapshot that is durable and loaded by the state machine. `configs`: as of its last slot."""
        if configs:
            self.configs = Configs(configs)
            self._looked_to = slot
        self.slots.install(slot)
        self.kept = max(self.kept, slot)
        self._handed_over = max(self._handed_over, slot)

    def ready(self) -> PaxosReady:
        """Return the actions to do now; see the module."""
        if self.leadership is not None:
            self.leadership.send_values()
        save = self._save()
        self._look_for_configs()
        chosen = self.slots.range(self._handed_over + 1, self.slots.chosen)
        self._handed_over = self.slots.chosen
        ready = PaxosReady(self._send_now, save, self._send_after, chosen, self._reads, self._refused_reads, [])
        if self.leadership is not None:
            ready.snapshots = self.leadership.take_snapshots()
        self._send_now = []
        self._send_after = []
        self._reads = []
        self._refused_reads = []
        return ready

    def take_send_now(self) -> list[Sent]:
        """Return only the `send_now` of the next `ready`, for a host that cannot save at the moment."""
        taken = self._send_now
        self._send_now = []
        return taken

    # --- for its parts
    def send_now(self, target: str, message: Message[None]) -> None:
        """Send a message that promises nothing, so that it need not wait for a save."""
        self._send_now.append((target, message))

    @property
    def next_number(self) -> int:
        """The number of the save that will hold all changes up to now."""
        return self._number + 1

    @property
    def durable_slot(self) -> int:
        """The slot up to which all were durably accepted in the promised ballot, or are known to be chosen."""
        ballot, slot = self._durable
        return slot if ballot == self.slots.promised else 0

    def answer_reads(self, tokens: list[int], slot: int) -> None:
        """Answer these reads from a state in which all slots up to `slot` are applied."""
        self._reads += [(token, slot) for token in tokens]

    # --- an acceptor
    def _has_lease(self, source: str) -> bool:
        """Return whether to ignore a candidate: a leader is heard (Chandra and others, "Paxos Made Live", 5.2)."""
        if self.leadership is not None:
            return not self.leadership.helps  # a leader steps down by itself when no quorum hears it
        is_heard = self.now_ns - self._heard_ns < self.settings.election_timeout_ns
        return bool(self.leader) and source != self.leader and is_heard

    def _on_prepare(self, source: str, message: PrepareSlots) -> None:
        """Do phase 1 (b)."""
        slots = self.slots
        self._highest = max(self._highest, message.ballot)
        # The acceptor no longer knows what it accepted in collected slots. Whoever lacks those must learn them first.
        if not self.is_acceptor or self._has_lease(source) or message.first_slot <= slots.collected:
            return
        accepted = slots.range(message.first_slot, slots.last)
        if sum([len(each.value) for each in accepted]) > self.settings.promise_size_max:
            return  # a candidate that lacks so much is behind another peer, which will run, too
        highest = slots.promised if self.scout is None else max(slots.promised, self.scout.ballot)
        if message.ballot < highest:
            self.send_now(source, BallotPreempted(promised=highest))
            return
        if message.ballot == slots.promised and source == self.leader:
            return  # a late message: its sender leads already
        slots.promise(message.ballot)
        self.follow("", because=f"it promised ballot {shown(message.ballot)}", rule="Made Simple 2.2, phase 1 (b)")
        parts = self._parts(accepted)
        for number, part in enumerate(parts):
            promise = PromiseSlots(
                ballot=message.ballot,
                acceptor=self.identity,
                first_slot=message.first_slot,
                accepted=part,
                part=number,
                parts=len(parts),
            )
            self._send_after.append((source, promise))

    def _parts(self, accepted: tuple[PValue, ...]) -> list[tuple[PValue, ...]]:
        parts: list[list[PValue]] = [[]]
        size = 0
        for each in accepted:
            size += len(each.value)
            if size > self.settings.accept_size_max and parts[-1]:
                parts.append([])
                size = len(each.value)
            parts[-1].append(each)
        return [tuple(part) for part in parts]

    def _heed(self, source: str, ballot: Ballot) -> bool:
        """Return whether to follow the leader of a ballot. If not, tell it why."""
        self._highest = max(self._highest, ballot)
        if ballot < self.slots.promised:
            self.send_now(source, BallotPreempted(promised=self.slots.promised))
            return False
        resigned, until_ns = self._resigned
        if ballot == resigned and self.now_ns < until_ns:
            return True  # its values count, but its silence is not waited for
        self.slots.promise(ballot)
        if self.leader != source or self.scout is not None:
            self.follow(source, because=f"{source} leads in ballot {shown(ballot)}", rule="Made Simple 3")
        self._heard_ns = self.now_ns
        self.wait_for_leader()
        return True

    def _on_leader(self, source: str, message: AcceptSlots | Heartbeat) -> None:
        """Do phase 2 (b), and note that the leader was heard."""
        slots = self.slots
        if isinstance(message, AcceptSlots):
            slots.accept(message.ballot, message.first_slot, message.values)
            slots.learn(message.ballot, message.chosen)
            if self.is_acceptor:
                accepted = SlotsAccepted(ballot=message.ballot, acceptor=self.identity, slot=slots.arrived)
                self._send_after.append((source, accepted))
            return
        slots.learn(message.ballot, message.chosen)
        self.covered = max(self.covered, message.covered)
        if not self.is_replica and message.covered > slots.collected:
            self.install(message.covered)
        reply = HeartbeatReply(
            ballot=message.ballot,
            acceptor=self.identity,
            round=message.round,
            arrived=slots.arrived,
            accepted=self.durable_slot,
            kept=self.kept,
            is_replica=self.is_replica,
        )
        self.send_now(source, reply)

    def _on_preempted(self, source: str, promised: Ballot) -> None:
        """Wait before the next, higher ballot, so that two candidates do not duel for ever (Made Complex, scouts)."""
        self._highest = max(self._highest, promised)
        current = self.leadership or self.scout
        if current is None or promised <= current.ballot:
            return
        was_leading = self.leadership is not None
        self.note("preempted", ballot=shown(current.ballot), by=source, promised=shown(promised))
        self.follow("", because=f"{source} promised ballot {shown(promised)}", rule="Made Complex: preempted")
        if was_leading:
            # By then another leader is heard. After a lone attempt this peer runs again soon.
            beat_ns = self.settings.heartbeat_ns
            self._stand_ns = self.now_ns + 2 * beat_ns + self.rng.randrange(2 * beat_ns)

    # --- what is saved
    def _save(self) -> PaxosSave | None:
        accepted = self.slots.take_unsaved()
        if not accepted and self.slots.promised == self._saved_promise:
            if not self._saves:  # a snapshot may have filled a gap below an earlier save
                self._durable = (self.slots.promised, self.slots.arrived)
            return None
        # An acceptor alone may lack chosen values, and need not know after a restart which ones were chosen.
        chosen = self.slots.chosen if self.is_replica else 0
        save = PaxosSave(self.next_number, self.slots.promised, chosen, accepted)
        self._number = save.number
        self._saves.append((save.number, self.slots.promised, self.slots.arrived, chosen))
        self._saved_promise = self.slots.promised
        return save
