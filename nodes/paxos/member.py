"""A member of a Paxos group as an actor: the pure core of `core.py`, with real messages and a disk.

Messages of peers reach the core through `rpc`. At the end of each turn, `zactor.replication.driver` calls the hooks
`order`, `note`, `send_to`, `save` and `apply`, which carry out the core's actions. `actor.py` has the kinds that a
topology can name.

A new leader's state machine may lack values that earlier ballots have chosen, so an answer could be stale. The leader
therefore serves clients only after it has applied all adopted slots (`_look_whether_to_serve`).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from functools import partial
from typing import ClassVar, TypeAlias

from zactor.actor import LinkChanged, Need, NodeConfig, link, on
from zactor.context import Later
from zactor.errors import Refused, UserError
from zactor.message import Envelope, Message, Ref, Refs, decoder, encode
from zactor.replication import member
from zactor.replication.batches import BULK_SIZE
from zactor.replication.former_rules import replays_former_rules
from zactor.replication.identity import PeerIdentity, finish_setting_aside
from zactor.replication.lineage import Superseded
from zactor.replication.saving import Full
from zactor.replication.service import Service

from .ballots import Ballot
from .configs import Config, Configs, decode_quorums
from .core import MultiPaxos, PaxosReady, PaxosSettings, shown
from .emptymachine import EmptyMachine
from .founding import PaxosFounding
from .messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    BulkSlots,
    Heartbeat,
    HeartbeatReply,
    Hello,
    PaxosStatus,
    PrepareSlots,
    PromiseSlots,
    ReadIndex,
    Reconfigure,
    Resign,
    Resigned,
    SlotsAccepted,
    SnapshotChunk,
    Status,
    TakeSnapshotNow,
)
from .quorums import Quorums, flexible
from .reconfiguring import Reconfiguring
from .regrouping import PaxosRegrouping
from .slots import Slots
from .snapshots import PaxosSnapshots
from .storage import PaxosDiskState, PaxosStorage

NO_LEASE_NS = 3600 * 10**9
"""Any long lease will do for an acceptor that is no replica, and so has no clients."""

_decode_values = decoder(tuple[bytes, ...])

Said: TypeAlias = (
    PrepareSlots
    | PromiseSlots
    | AcceptSlots
    | BulkSlots
    | SlotsAccepted
    | BallotPreempted
    | Heartbeat
    | HeartbeatReply
    | Resigned
    | SnapshotChunk
    | Hello
    | ReadIndex
    | Full
    | Superseded
)
"""All messages between peers, of all roles."""


class PaxosMember(member.Member[MultiPaxos]):
    """One member of a group. Each subclass says which roles the member has."""

    is_acceptor: ClassVar[bool] = True
    is_replica: ClassVar[bool] = True

    peers: Refs[Said] = link(overflow="drop", follow=True)
    phase1: int = 0
    phase2: int = 0

    _storage: PaxosStorage
    _reconfiguring: Reconfiguring

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find quorums that need not intersect, and a member without acceptors."""
        yield from super().check_config(placed)
        role = "acceptors" if "acceptors" in placed.links else "peers"
        acceptors = [*placed.links[role], *([placed.name] if cls.is_acceptor else [])]
        try:
            flexible(acceptors, placed.settings["phase1"], placed.settings["phase2"])
        except UserError as error:
            yield ("phase1" if acceptors else role), str(error)
        if not cls.is_proposer and not placed.links["peers"]:
            yield "peers", "expected a replica at least: nobody else proposes anything"

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Require a quorum of the acceptors for each phase."""
        role = "acceptors" if "acceptors" in placed.links else "peers"
        acceptors = (*([placed.instances[0]] if cls.is_acceptor else []), *placed.links[role])
        quorums = flexible(acceptors, placed.settings["phase1"], placed.settings["phase2"])
        yield Need(acceptors, max(quorums.phase1, quorums.phase2), role, "stops the store")

    async def on_start(self) -> None:
        """Recover the state from the disk, or begin to look for the group. Raises `Corrupt`, `UserError`."""
        name = self.machine_name
        self._storage = PaxosStorage(self.disk, name, (self.phase1, self.phase2))
        self._reconfiguring = Reconfiguring(self)
        self.regrouping = PaxosRegrouping(self)
        others = (*self.peers, *self.other_acceptors)
        self._storage.is_alone = not others
        self.set_up(others, self.service(), self._storage, PaxosSnapshots(self, self._storage))
        self.quorums_of(filter(self.may_accept, self.roster.nodes))  # refuses sizes that do not fit
        with self._storage.advising():
            await finish_setting_aside(self.disk)
            found = await self._storage.recover(self.sessions.restore)
            await self.find_group(PaxosFounding(self, self._storage), found)

    @on
    def link_changed(self, change: LinkChanged) -> None:  # noqa: ARG002
        """Take the peers of a changed topology."""
        self.roster.relink((*self.peers, *self.other_acceptors))
        if self._core is not None:
            self._core.change_peers(tuple(sorted(self.roster.nodes)))

    @property
    def machine_name(self) -> str:
        """The name of the state machine; "" for an acceptor that is no replica."""
        return ""

    def service(self) -> Service:
        """Return a service without a state. A replica overrides this."""
        return Service(self, EmptyMachine(), lease_ns=NO_LEASE_NS)

    @property
    def other_acceptors(self) -> tuple[Ref[Said], ...]:
        """The link `acceptors`, which only a group with separate roles has."""
        return ()

    def quorums_of(self, acceptors: Iterable[str]) -> Quorums:
        """Return the quorums of these acceptors, with the sizes of the settings. Raises `UserError`."""
        return flexible(sorted(acceptors), self.phase1, self.phase2)

    def may_accept(self, node: str) -> bool:
        """Return whether a node can be an acceptor."""
        if node == self.own_name:
            return self.is_acceptor
        separate = [peer.name for peer in self.other_acceptors]
        if separate or not self.is_replica:
            return node in separate
        return node in self.roster.refs  # each peer has all roles

    def begin(self, found: PaxosDiskState, identity: str, first: Iterable[str]) -> None:
        """Start the core with the state that was `found` on the disk. `first` are the group's first acceptors."""
        head = found.head
        peers = tuple(sorted(self.roster.nodes))
        slots = Slots(found.promised, found.chosen, head.index, found.accepted)
        settings = PaxosSettings(self.heartbeat, self.election_timeout)
        paxos = MultiPaxos(
            self.ref.name,
            identity,
            peers,
            Configs(head.configs or [Config(1, self.quorums_of(first))]),
            slots,
            settings,
            self.rng,
            self.now_ns(),
            is_acceptor=self.is_acceptor,
            is_proposer=self.is_proposer,
            is_replica=self.is_replica,
        )
        paxos.leaving = self.regrouping.leaving
        self._core = paxos
        self.log_service.start(head.index, head.applied, head.time_ns)
        if found.torn_size:
            self.log.warning("journal_cut", bytes=found.torn_size, because="a_write_was_torn")
        if found.lost_end:
            self.log.error("journal_damaged", because=found.lost_end, rule="who leads has it, and brings it")
        self.log.info(
            "log_recovered",
            promised=shown(found.promised),
            first_slot=head.index + 1,
            last_slot=slots.last,
            commands=head.applied,
            role=paxos.role,
        )
        self.core_driver.go_on()

    # --- state, for reading
    def status(self) -> str:
        """Show the role, the promised ballot and the last chosen slot."""
        if self._core is None:
            return f"joining: it {self.founding.lack}"
        paxos = self._core
        role = "proposer" if paxos.role == "replica" else paxos.role  # `paxos status --json` keeps the former word
        line = f"{role}, ballot {shown(paxos.slots.promised)}, chosen {paxos.slots.chosen}, {self.applied} commands"
        return f"{line}; {self.group_health.trouble}" if self.group_health.trouble else line

    @property
    def progress(self) -> tuple[int, int]:
        """The last slot before the first gap, and the number of the promised ballot."""
        return self.core.slots.complete, self.core.slots.promised.number

    # --- peers
    @on
    def rpc(
        self,
        message: (
            PrepareSlots
            | PromiseSlots
            | AcceptSlots
            | SlotsAccepted
            | BallotPreempted
            | Heartbeat
            | HeartbeatReply
            | Resigned
        ),
        envelope: Envelope,
    ) -> None:
        """Give a peer's message to the core. To ignore a message is always safe: the network may lose it, too."""
        if message.lineage != self.lineage_guard.current:
            self.lineage_guard.meet_other(message.lineage, envelope.sender)
            return
        if self._core is None or envelope.sender is None or self.snapshotter.is_installing:
            return
        if self.saving.is_full and isinstance(message, PrepareSlots):
            return  # the promise could not be saved, and the acceptor would refuse the present leader meanwhile
        if (
            self.founding.doubt
            and isinstance(message, PrepareSlots)
            and not self.founding.may_help(envelope.sender.name)
        ):
            return
        self._core.receive(envelope.sender.name, message, self.now_ns())

    @on
    def bulk_slots(self, message: BulkSlots, envelope: Envelope) -> None:
        """Handle values that came by the bulk lane."""
        values = AcceptSlots(
            ballot=message.ballot,
            first_slot=message.first_slot,
            values=_decode_values(message.values),
            chosen=message.chosen,
            lineage=message.lineage,
        )
        self.rpc(values, envelope)

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to a peer, or drop the message if the peer's mailbox is full."""
        if isinstance(message, AcceptSlots) and sum(map(len, message.values)) >= BULK_SIZE:
            message = BulkSlots(
                ballot=message.ballot,
                first_slot=message.first_slot,
                chosen=message.chosen,
                values=encode(message.values),
            )
        ref = self.roster.refs.get(target) or self.roster.refs.get(self.roster.node_of(target))
        if ref is not None:  # else the node is no longer in this topology, which is as if it were down
            self.tell(ref, self.roster.stamped(message) if self.lineage_guard.floor else message)

    # --- the actions of the core
    def order(self, body: bytes) -> tuple[int, Ballot] | None:
        """Propose a batch for the next slot. Return the slot and the ballot."""
        slot = self.core.propose(body)
        return None if slot is None else (slot, self.core.slots.promised)

    def note(self) -> None:
        """Log the events of the core."""
        notes = self.core.notes
        self.core.notes = []
        for event, fields in notes:
            self.log.info(event, **fields)

    def save(self, ready: PaxosReady) -> None:
        """Begin to make promises and values durable."""
        if ready.save is not None:
            self.saving.save(ready.save.number, partial(self._storage.save, ready.save))

    def on_synced(self, write_id: int) -> None:
        """Go on after a sync. A scout may lead now, and its timeouts count from now, however long the sync took."""
        if self._core is not None and self._core.scout is not None and not replays_former_rules(self.disk):
            self._core.now_ns = self.now_ns()
        super().on_synced(write_id)

    def apply(self, ready: PaxosReady) -> bool:
        """Apply the chosen values to the state machine, and answer the clients that wait for them."""
        if ready.chosen:
            if self.is_replica:
                for each in ready.chosen:
                    if each.value != NO_OP and decode_quorums(each.value) is None:
                        self.log_service.apply(each.slot, each.ballot, each.value)
                self.log_service.has_applied(ready.chosen[-1].slot)
            self.snapshotter.look()
        self._look_whether_to_serve()
        return bool(ready.chosen)

    def _look_whether_to_serve(self) -> None:
        """Begin to answer clients when this leader has applied all values that earlier ballots may have chosen."""
        self.has_stopped_serving()
        leadership = self.core.leadership
        if leadership is None or self.is_serving or leadership.is_passing:
            return
        if self.applied_index >= leadership.last_adopted:
            self.serve()
            self.log.info("serving", ballot=shown(leadership.ballot), commands=self.applied, rule="Made Simple 3")

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether a quorum of phase 2 is left without these nodes."""
        return self.core.quorums.has_phase2(self._acceptors_without(nodes))

    def _acceptors_without(self, nodes: Container[str]) -> list[str]:
        return [name for name in self.core.quorums.acceptors if self.roster.node_of(name) not in nodes]

    # --- leadership, reads and snapshots
    def let_another_lead(self) -> None:
        """Resign, if the other acceptors with free space are a quorum of phase 1."""
        if self.core.quorums.has_phase1(self._acceptors_without({*self.disk_space.full_nodes, self.own_name})):
            self.core.resign(helps=False)

    def index_question(self) -> ReadIndex:
        """Return the message by which a follower asks the leader for the last chosen slot."""
        return ReadIndex()

    @on
    def read_index(self, message: ReadIndex, envelope: Envelope) -> Later[int]:
        """Tell a follower the last chosen slot, once a quorum has confirmed this leader. Raises `NotLeader`."""
        self.lineage_guard.check(message.lineage, envelope.sender)
        return self.log_service.reads.read_index()

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot. Raises `NotLeader`, `Refused`, `DiskFull`."""
        assert envelope.sender is not None, "peers have names"
        self.snapshotter.check()
        self.lineage_guard.check(message.lineage, envelope.sender)
        if not self.core.hear_snapshot(envelope.sender.name, message.ballot, self.now_ns()):
            raise self.not_leader()
        return await self.snapshotter.take_chunk(message, envelope.sender.name)

    # --- membership
    @on
    def hello(self, message: Hello) -> PeerIdentity:  # noqa: ARG002
        """Answer with the identity of this peer."""
        return self.founding.here

    # --- operators
    @on
    def report(self, message: Status) -> PaxosStatus:  # noqa: ARG002
        """Return the status of this peer. Raises `Refused` while it has no group."""
        if self._core is None:
            raise Refused(f"{self.ref.name} {self.founding.lack}")
        paxos = self._core
        return PaxosStatus(
            name=self.ref.name,
            role=paxos.role,
            ballot=paxos.slots.promised,
            leader=paxos.leader,
            chosen=paxos.slots.chosen,
            first_slot=paxos.slots.collected + 1,
            last_slot=paxos.slots.last,
            applied=self.applied,
            digest=self.sessions.digest(),
            lineage=self.lineage,
            trouble=self.group_health.trouble,
        )

    @on
    def resign(self, message: Resign) -> None:  # noqa: ARG002
        """Let another replica lead. Raises `NotLeader`."""
        self.leading().resign(helps=True)

    @on(interleave=True)
    async def reconfigure(self, message: Reconfigure) -> tuple[str, ...]:
        """Change the acceptors. Raises `NotLeader`, `Refused`, `Unavailable`."""
        return await self._reconfiguring.ask_for(message.acceptors)

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:  # noqa: ARG002
        """Write a snapshot, and delete the slots before it. Raises `Refused`, `DiskFull`."""
        return await self.snapshotter.take_now()


Member = PaxosMember  # the former name, which programs may import
