"""A Raft peer as an actor: it hosts any state machine.

`zactor.replication.member` connects the pure core with messages, disk and time. This file defines the messages, and how
entries are applied. `Joining` finds the group. Only a peer that leads, and has applied an entry of its own term,
answers clients (thesis 6.4): before that it does not know what is committed.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import partial
from typing import ClassVar

from zactor.actor import LinkChanged, Need, NodeConfig, link, on
from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Envelope, Message, Refs, decoder, encode
from zactor.plugins.registry import MachineName, machine
from zactor.replication.batches import decode_batch
from zactor.replication.identity import PeerIdentity, finish_setting_aside
from zactor.replication.lineage import Superseded
from zactor.replication.member import BULK_SIZE, ServingMember
from zactor.replication.messages import Recover
from zactor.replication.saving import Full
from zactor.replication.service import Service

from .core import Raft, RaftReady, RaftSettings
from .explain import explain
from .forming import identity_of
from .log import RaftLog
from .members import Members
from .membership import Joining
from .messages import (
    AddPeer,
    Appended,
    AppendEntries,
    BulkEntries,
    EntryType,
    Heartbeat,
    HeartbeatReply,
    Hello,
    Join,
    Joined,
    LogEntry,
    Progressed,
    RaftRpc,
    RaftStatus,
    ReadIndex,
    Rejected,
    RemovePeer,
    RequestVote,
    SnapshotChunk,
    SnapshotTaken,
    StandAlone,
    Status,
    Survived,
    TakeSnapshotNow,
    TimeoutNow,
    Transfer,
    Vote,
)
from .regrouping import RaftRegrouping
from .snapshots import RaftSnapshots
from .storage import RaftDiskState, RaftStorage

_decode_entries = decoder(tuple[LogEntry, ...])


class ClaimName(Message[None]):
    """A timer message: the group knows this node by another name."""


class RaftPeer(ServingMember[Raft]):
    """A Raft peer, in a group that replicates the state machine `machine`.

    `election_timeout`: how long the leader must be silent until another one is elected. The leader sends a heartbeat
    every `heartbeat`. `lease`: how long a client may be silent before its session ends. `snapshot_bytes`: by how much
    the journal grows before a snapshot replaces it; `keep_bytes`: bytes of older entries that are kept for slow peers.
    `explain`: log what each message means, with the section of the paper: for learning, not for load.
    """

    peers: Refs[
        RequestVote
        | Vote
        | AppendEntries
        | BulkEntries
        | Appended
        | Rejected
        | Heartbeat
        | HeartbeatReply
        | TimeoutNow
        | SnapshotTaken
        | SnapshotChunk
        | Hello
        | Join
        | ReadIndex
        | Full
        | Superseded
    ] = link(overflow="drop", own=True, follow=True)
    machine: MachineName
    explain: bool = False

    takes_in_all: ClassVar[bool] = False
    """Whether a node with an empty folder is added even if an operator has removed it."""

    _storage: RaftStorage
    _joining: Joining
    _identities: dict[str, str]
    _members: Members | None
    _saved_index: int
    _is_claiming_name: bool

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Say that it needs a majority of the peers."""
        peers = (placed.instances[0], *placed.links["peers"])
        yield Need(peers, len(peers) // 2 + 1, "peers", "stops the store")

    async def on_start(self) -> None:
        """Recover the state from the disk, or join again. Raises `Corrupt`, `UserError`."""
        self._is_claiming_name = False
        self._storage = RaftStorage(self.disk, self.machine)
        self._storage.is_alone = not self.peers
        self._joining = Joining(self, self._storage)
        self._regrouping = RaftRegrouping(self)
        self.set_up(self.peers, self.service(), self._storage, RaftSnapshots(self, self._storage))
        await finish_setting_aside(self.disk)
        await self.find_group(self._joining, await self._storage.recover(self.sessions.restore))

    def service(self) -> Service:
        """Return a service that hosts a new, empty state machine. Raises `UserError`."""
        return self.hosting(machine(self.machine)())

    @on
    def link_changed(self, change: LinkChanged) -> None:  # noqa: ARG002
        """Take the peers of a changed topology."""
        self.relink(self.peers)
        self._members = None

    def begin(self, me: str, found: RaftDiskState) -> None:
        """Start the core with that name and the state from the disk."""
        head = found.head
        self._identities = {}
        self._members = None
        self._saved_index = 0
        log = RaftLog(head.members, head.index, head.term, found.entries)
        if f"{me}/0" == self.ref.name:
            me = self.ref.name  # its node had no replicas when it began
        elif f"{me}/0" in log.members.all:
            me = f"{me}/0"  # and it has had replicas since
        settings = RaftSettings(self.heartbeat, self.election_timeout)
        self._core = Raft(me, log, found.hard_state, settings, self.rng, self.now_ns())
        self._service.start(head.index, head.applied, head.time_ns)
        if [f"{name}/0" for name in log.members.all] == [me]:
            self._core.stand_alone(self.now_ns())
        if found.torn_size:
            self.log.warning("journal_cut", bytes=found.torn_size, because="a_write_was_torn")
        for text in found.damaged:
            self.log.error("journal_damaged", because=text, rule="who leads has it, and brings it")
        self.log.info(
            "log_recovered",
            peer=me,
            term=found.hard_state.term,
            first_index=log.first_index,
            last_index=log.last_index,
            commands=head.applied,
        )
        self.go_on()

    # --- what others may see
    def status(self) -> str:
        """Show its role, and how far it has come."""
        if self._core is None:
            return f"joining: it {self._joining.lack}"
        raft = self._core
        line = f"{self._role} of term {raft.term}, commit {raft.commit_index}, {self.applied} commands"
        return f"{line}; {self.trouble}" if self.trouble else line

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn also while its log lacks entries that it has acknowledged."""
        found = super().early_warnings(down)
        if self._core is not None and not self._core.is_whole:
            alone = "and no other peer has them; restore a save, or go on without them: zactor raft recover"
            remedy = "and waits for a leader to bring them" if self._refs else alone
            found.setdefault("state_outdated", f"its log has lost entries, {remedy}")
        return found

    @property
    def progress(self) -> tuple[int, int]:
        """Term and index of its last entry (paper 5.4.1)."""
        return self.core.log.last_term, self.core.log.last_index

    @property
    def raft(self) -> Raft | None:
        """The core, for reading only; None while it has no group."""
        return self._core

    @property
    def _role(self) -> str:
        raft = self.core
        if raft.leadership is not None:
            return "leader"
        if raft.election is not None:
            return "candidate"
        return "follower" if raft.members.is_voter(raft.me) else "learner"

    # --- peers
    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        """Handle a message of a peer in its term."""
        if message.lineage != self._lineage:
            self.meet_other_lineage(message.lineage, envelope.sender)
            return
        if self._core is None or envelope.sender is None or self._snapshots.is_installing:
            return
        if self._saving.is_full and isinstance(message, TimeoutNow | RequestVote):
            return  # its vote would not be durable, and meanwhile it would heed no leader
        if self._founding.doubt and isinstance(message, RequestVote) and not self.may_help(envelope.sender.name):
            return
        self._core.step(self._identity_of(envelope.sender.name), message, self.now_ns())

    @on
    def bulk_entries(self, message: BulkEntries, envelope: Envelope) -> None:
        """Handle entries that came by the bulk lane."""
        entries = AppendEntries(
            term=message.term,
            previous_index=message.previous_index,
            previous_term=message.previous_term,
            commit_index=message.commit_index,
            entries=_decode_entries(message.entries),
            lineage=message.lineage,
        )
        self.rpc(entries, envelope)

    def _identity_of(self, node: str) -> str:
        if self._members is not self.core.members:
            self._members = self.core.members
            self._identities = {self.node_of(name): name for name in self._members.all}
        return self._identities.get(node, node)

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to a peer, or drop it if its mailbox is full."""
        ref = self._refs.get(target) or self._refs.get(self.node_of(target))
        if ref is None:
            return  # no node of this topology: as if it were down
        if self.explain:
            self._explain(message, target)
        if isinstance(message, AppendEntries) and sum([len(each.body) for each in message.entries]) >= BULK_SIZE:
            message = BulkEntries(
                term=message.term,
                previous_index=message.previous_index,
                previous_term=message.previous_term,
                commit_index=message.commit_index,
                entries=encode(message.entries),
            )
        self.tell(ref, self.stamped(message) if self._floor else message)

    def _explain(self, message: Message[None], target: str) -> None:
        meant = explain(message)
        if meant is not None:
            self.log.info(meant[0], to=target, **meant[1])

    # --- what the core says
    def order(self, body: bytes) -> tuple[int, int] | None:
        """Put a batch into the log, as one entry. Returns its index and term."""
        index = self.core.propose(body)
        return None if index is None else (index, self.core.term)

    def note(self) -> None:
        """Log its new roles, and tell waiting clients if it no longer leads."""
        raft = self.core
        if not raft.roles:
            return
        roles = raft.roles
        raft.roles = []
        for role in roles:
            self.log.info(
                f"became_{role.name}", term=role.term, leader=role.leader, because=role.because, rule=role.rule
            )
        if self.has_stopped_serving():
            self._joining.give_up(self.not_leader())

    def save(self, ready: RaftReady) -> None:
        """Begin to make hard state and entries durable."""
        save = ready.save
        if save is None:
            return
        if save.first_index <= self._saved_index:
            because = "the leader has others in their place"
            self.log.info("log_cut", first=save.first_index, last=self._saved_index, because=because, rule="Raft 5.3")
        self._saved_index = save.first_index + len(save.entries) - 1
        self._saving.save(save.number, partial(self._storage.save, self.core.hard_state, save))

    def apply(self, ready: RaftReady) -> bool:
        """Apply committed entries to the machine, and answer the clients that wait for them."""
        if not ready.committed:
            return False
        raft = self.core
        for index, entry in enumerate(ready.committed, ready.committed_index):
            if entry.kind is EntryType.COMMAND:
                self._service.apply(index, entry.term, entry.body)
            elif entry.kind is EntryType.MEMBERS:
                members = raft.log.members_at(index)
                self.log.info("members_changed", index=index, voters=members.voters, learners=members.learners)
            elif entry.term == raft.term and raft.leadership is not None:
                self.serve()
                self.log.info("serving", term=raft.term, commands=self.applied, rule="Raft thesis 6.4")
        last = ready.committed_index + len(ready.committed) - 1
        if self.explain:
            rule = "Raft 5.3, 5.4.2: a majority has them"
            self.log.info("applied", first=ready.committed_index, last=last, rule=rule)
        self._service.has_applied(last)
        self._snapshots.look()
        return True

    def look_around(self) -> None:
        """Answer requests for other members, and make a learner that has caught up a voter."""
        self._joining.look(self.core)

    def look_at_the_group(self, now_ns: int) -> None:
        """Follow the topology, and see to it that the group knows this node by its name."""
        super().look_at_the_group(now_ns)
        if not self._is_claiming_name and self._joining.is_misnamed(self.core):
            self._is_claiming_name = True
            self.after(0.0, ClaimName())

    @on(interleave=True)
    async def claim_name(self, message: ClaimName) -> None:  # noqa: ARG002
        """Ask the leader for the name that the folder has."""
        if self._core is not None:
            await self._joining.claim_name(self._core)
        self._is_claiming_name = False

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether a majority is left without these nodes."""
        return not self.core.members.refuse(lambda name: self.node_of(name) in nodes)

    # --- the leader
    def let_another_lead(self) -> None:
        """Hand over to another leader, if one can lead: the disk of this one is full or slow."""
        if self.can_commit_without(self.without_free_space):
            self.core.transfer(self.best_voter(self.nodes))

    @property
    def is_outrun(self) -> bool:
        """Whether entries are committed that are not durable here."""
        raft = self.core
        return raft.commit_index > raft.durable_index

    def send_while_held(self) -> None:
        """Send the messages of the core that wait for no save."""
        for target, message in self.core.take_send_now():
            self.send_to(target, message)

    def index_question(self) -> ReadIndex:
        """Return the query to a leader for the index up to which the log is committed."""
        return ReadIndex()

    @on
    def read_index(self, message: ReadIndex, envelope: Envelope) -> Later[int]:
        """Tell a follower the committed index. Raises `NotLeader`."""
        self.check_lineage(message.lineage, envelope.sender)
        return self._service.reads.read_index()

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot. Raises `NotLeader`, `Refused`, `DiskFull`."""
        assert envelope.sender is not None, "peers have names"
        self._snapshots.check()
        self.check_lineage(message.lineage, envelope.sender)
        source = self._identity_of(envelope.sender.name)
        if not self.core.hear_snapshot(source, message.term, self.now_ns()):
            raise self.not_leader()
        return await self._snapshots.take_chunk(message, source)

    # --- who takes part
    @on
    def hello(self, message: Hello) -> PeerIdentity:  # noqa: ARG002
        """Answer with the identity of this peer."""
        return self._joining.here

    @on
    def join(self, message: Join) -> Later[Joined]:
        """Add a node without a state. Raises `NotLeader`, `NotInvited`."""
        self.leading()
        self.check_lineage(message.lineage, None)
        return self._joining.join(message)

    # --- operators
    @on
    def report(self, message: Status) -> RaftStatus:  # noqa: ARG002
        """Return the status of this peer. Raises `Refused` while it has no group."""
        if self._core is None:
            raise Refused(f"{self.ref.name} {self._joining.lack}")
        raft = self._core
        known = raft.leadership.progress if raft.leadership is not None else {}
        return RaftStatus(
            name=raft.me,
            role=self._role,
            term=raft.term,
            leader=raft.leader,
            commit_index=raft.commit_index,
            last_index=raft.log.last_index,
            first_index=raft.log.first_index,
            applied=self.applied,
            digest=self.sessions.digest(),
            members=raft.members,
            peers=tuple(
                [
                    Progressed(name, each.state.value, each.match_index, self.now_ns() - each.heard_ns)
                    for name, each in known.items()
                ]
            ),
            lineage=self.lineage,
            trouble=self.trouble,
            nodes={name: self.node_of(name) for name in (*raft.members.all, raft.leader) if name},
        )

    @on
    def transfer(self, message: Transfer) -> str:
        """Hand leadership over. Raises `NotLeader`, `Refused`."""
        raft = self.leading()
        if message.to == self.own_name:
            return message.to
        to = identity_of(raft.members, message.to, self.node_of) if message.to else self.best_voter(self.nodes)
        because = raft.transfer(to)
        if because:
            raise Refused(because)
        self.log.info("transfer_begun", to=to, term=raft.term, because="it was asked for", rule="Raft thesis 3.10")
        return self.node_of(to)

    def best_voter(self, nodes: set[str]) -> str:
        """Return the other voter with the longest log, of these nodes that have free space on their disks; else ""."""
        raft = self.core
        nodes = nodes.difference(self.without_free_space)
        assert raft.leadership is not None, "it leads"
        known = raft.leadership.progress
        able = [name for name in known if name in raft.members.voters and self.node_of(name) in nodes]
        return max(able, key=lambda name: known[name].match_index, default="")

    @on
    def add_peer(self, message: AddPeer) -> Later[Members]:
        """Add a node. Raises `NotLeader`, `Refused`."""
        return self._joining.add(message.node)

    @on
    def remove_peer(self, message: RemovePeer) -> Later[Members]:
        """Remove a node. Raises `NotLeader`, `Refused`."""
        return self._joining.remove(message.node)

    @on(interleave=True)
    async def stand_alone(self, message: StandAlone | Recover) -> Survived:  # noqa: ARG002
        """Go on as the only member of a new lineage. Raises `Refused`, `DiskFull`."""
        await self._joining.recover(self._stand_alone)
        log = self.core.log
        commands = [
            entry.body for entry in log.slice(log.first_index, log.last_index) if entry.kind is EntryType.COMMAND
        ]
        return Survived(log.last_index - 1, decode_batch(commands[-1]).time_ns if commands else self.time_ns)

    async def _stand_alone(self) -> None:
        self.core.stand_alone(self.now_ns())
        self.go_on()
        await self.disk.synced()

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:  # noqa: ARG002
        """Write a snapshot, and delete the log before it. Raises `DiskFull`."""
        return await self._snapshots.take_now()
