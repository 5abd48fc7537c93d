"""A Raft peer as an actor: the pure core of `core.py`, with real messages, a disk and a state machine.

Messages of peers reach the core through `rpc`. At the end of each turn, `zactor.replication.driver` calls the hooks
`order`, `note`, `send_to`, `save` and `apply`, which carry out the core's actions.

A peer that has just won an election has all committed entries, but does not know yet which entries are committed. An
answer from the state machine could be stale. So the peer serves clients only after it has applied the empty entry of
its own term (thesis 6.4; `apply`).
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from zactor.actor import LinkChanged, Need, NodeConfig, link, on
from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Envelope, Message, Refs
from zactor.plugins.registry import MachineName, machine
from zactor.replication.batches import decode_batch
from zactor.replication.identity import PeerIdentity, finish_setting_aside
from zactor.replication.lineage import Superseded
from zactor.replication.member import ServingMember
from zactor.replication.messages import Recover
from zactor.replication.saving import Full
from zactor.replication.service import Service

from .bulk import from_bulk, to_bulk_if_large
from .core import Raft, RaftReady, RaftSettings
from .explain import explain
from .forming import identity_of
from .log import RaftLog
from .members import Members
from .membership import ClaimName, Joining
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
from .status import role_of, status_of
from .storage import RaftDiskState, RaftStorage


class RaftPeer(ServingMember[Raft]):
    """A Raft peer, in a group that replicates the state machine `machine`.

    `election_timeout`: how long the leader must be silent until another one is elected. The leader sends a heartbeat
    every `heartbeat`. `lease`: how long a client may be silent before its session ends. `snapshot_bytes`: by how much
    the journal grows between two snapshots; `keep_bytes`: bytes of older entries that are kept for slow peers.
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
    _identities: dict[str, str]  # by node
    _members: Members | None  # the configuration from which `_identities` was made
    if TYPE_CHECKING:  # at run time, an annotation would declare a setting
        founding: Joining
        saved_index: int
        """The index of the last entry that was handed to the disk."""

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Require a majority of the peers."""
        peers = (placed.instances[0], *placed.links["peers"])
        yield Need(peers, len(peers) // 2 + 1, "peers", "stops the store")

    async def on_start(self) -> None:
        """Recover the state from the disk, or begin to look for the group. Raises `Corrupt`, `UserError`."""
        self._storage = RaftStorage(self.disk, self.machine)
        self._storage.is_alone = not self.peers
        self.founding = Joining(self, self._storage)
        self.regrouping = RaftRegrouping(self)
        self.set_up(self.peers, self.service(), self._storage, RaftSnapshots(self, self._storage))
        with self._storage.advising():
            await finish_setting_aside(self.disk)
            await self.find_group(self.founding, await self._storage.recover(self.sessions.restore))

    def service(self) -> Service:
        """Return a service with a new, empty state machine. Raises `UserError`."""
        return self.hosting(machine(self.machine)())

    @on
    def link_changed(self, change: LinkChanged) -> None:  # noqa: ARG002
        """Take the peers of a changed topology."""
        self.roster.relink(self.peers)
        self._members = None

    def begin(self, me: str, found: RaftDiskState) -> None:
        """Start the core under the identity `me`, with the state that was `found` on the disk."""
        head = found.head
        self._identities = {}
        self._members = None
        self.saved_index = 0
        log = RaftLog(head.members, head.index, head.term, found.entries)
        # A node `kv` without replicas becomes `kv/0` when it gets some, and its folder still says `kv`.
        if f"{me}/0" in (self.own_name, *log.members.all):
            me = f"{me}/0"
        settings = RaftSettings(self.heartbeat, self.election_timeout)
        self._core = Raft(me, log, found.hard_state, settings, self.rng, self.now_ns())
        self.log_service.start(head.index, head.applied, head.time_ns)
        if [f"{name}/0" for name in log.members.all] == [me]:
            self._core.stand_alone(self.now_ns())  # to put the new name into the log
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
        self.core_driver.go_on()

    # --- state, for reading
    def status(self) -> str:
        """Show the role, the term and the commit index."""
        if self._core is None:
            return f"joining: it {self.founding.lack}"
        raft = self._core
        line = f"{role_of(raft)} of term {raft.term}, commit {raft.commit_index}, {self.applied} commands"
        return f"{line}; {self.group_health.trouble}" if self.group_health.trouble else line

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn as any member does, and while the log lacks entries that this peer has acknowledged."""
        found = super().early_warnings(down)
        if self._core is not None and not self._core.is_whole:
            alone = "and no other peer has them; restore a save, or go on without them: zactor raft recover"
            remedy = "and waits for a leader to bring them" if self.roster.refs else alone
            found.setdefault("state_outdated", f"its log has lost entries, {remedy}")
        return found

    @property
    def progress(self) -> tuple[int, int]:
        """The term and index of the last entry, by which logs are compared (paper 5.4.1)."""
        return self.core.log.last_term, self.core.log.last_index

    @property
    def raft(self) -> Raft | None:
        """The core, for reading only; None while the peer has no group."""
        return self._core

    # --- peers
    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        """Give a peer's message to the core. To ignore a message is always safe: the network may lose it, too."""
        if message.lineage != self.lineage_guard.current:
            self.lineage_guard.meet_other(message.lineage, envelope.sender)
            return
        if self._core is None or envelope.sender is None or self.snapshotter.is_installing:
            return
        if self.saving.is_full and isinstance(message, TimeoutNow | RequestVote):
            return  # the new term could not be saved, and the peer would refuse the present leader meanwhile
        if (
            self.founding.doubt
            and isinstance(message, RequestVote)
            and not self.founding.may_help(envelope.sender.name)
        ):
            return
        self._core.receive(self._identity_of(envelope.sender.name), message, self.now_ns())

    @on
    def bulk_entries(self, message: BulkEntries, envelope: Envelope) -> None:
        """Handle entries that came by the bulk lane."""
        self.rpc(from_bulk(message), envelope)

    def _identity_of(self, node: str) -> str:
        if self._members is not self.core.members:
            self._members = self.core.members
            self._identities = {self.roster.node_of(name): name for name in self._members.all}
        return self._identities.get(node, node)

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to a peer, or drop the message if the peer's mailbox is full."""
        ref = self.roster.refs.get(target) or self.roster.refs.get(self.roster.node_of(target))
        if ref is None:
            return  # no node of this topology: as if it were down
        if self.explain:
            self._explain(message, target)
        if isinstance(message, AppendEntries):
            message = to_bulk_if_large(message)
        self.tell(ref, self.roster.stamped(message) if self.lineage_guard.floor else message)

    def _explain(self, message: Message[None], target: str) -> None:
        if (explanation := explain(message)) is not None:
            event, fields = explanation
            self.log.info(event, to=target, **fields)

    # --- the actions of the core
    def order(self, body: bytes) -> tuple[int, int] | None:
        """Propose a batch of commands as one entry. Return the entry's index and term, or None."""
        index = self.core.propose(body)
        return None if index is None else (index, self.core.term)

    def note(self) -> None:
        """Log each change of role. If this peer no longer leads, fail the requests that wait."""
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
            self.founding.give_up(self.not_leader())

    def save(self, ready: RaftReady) -> None:
        """Begin to make hard state and entries durable."""
        save = ready.save
        if save is None:
            return
        if save.first_index <= self.saved_index:
            because = "the leader has others in their place"
            self.log.info("log_cut", first=save.first_index, last=self.saved_index, because=because, rule="Raft 5.3")
        self.saved_index = save.first_index + len(save.entries) - 1
        self.saving.save(save.number, partial(self._storage.save, self.core.hard_state, save))

    def apply(self, ready: RaftReady) -> bool:
        """Apply committed entries to the machine, and answer the clients that wait for them."""
        if not ready.committed:
            return False
        raft = self.core
        for index, entry in enumerate(ready.committed, ready.committed_index):
            if entry.kind is EntryType.COMMAND:
                self.log_service.apply(index, entry.term, entry.body)
            elif entry.kind is EntryType.MEMBERS:
                members = raft.log.members_at(index)
                self.log.info("members_changed", index=index, voters=members.voters, learners=members.learners)
            elif entry.term == raft.term and raft.leadership is not None:  # this leader's own empty entry
                self.serve()
                self.log.info("serving", term=raft.term, commands=self.applied, rule="Raft thesis 6.4")
        last = ready.committed_index + len(ready.committed) - 1
        if self.explain:
            rule = "Raft 5.3, 5.4.2: a majority has them"
            self.log.info("applied", first=ready.committed_index, last=last, rule=rule)
        self.log_service.has_applied(last)
        self.snapshotter.look()
        return True

    def look_around(self) -> None:
        """Answer the changes of members that are committed, and promote a learner that has caught up."""
        self.founding.look(self.core)

    def look_at_the_group(self, now_ns: int) -> None:
        """Follow the topology, and check that the group knows this node by the identity in its folder."""
        super().look_at_the_group(now_ns)
        self.founding.check_name(self.core)

    @on(interleave=True)
    async def claim_name(self, message: ClaimName) -> None:  # noqa: ARG002
        """Ask the leader to know this node by the identity in its folder."""
        await self.founding.claim_name()

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether a majority is left without these nodes."""
        return not self.core.members.refuse(lambda name: self.roster.node_of(name) in nodes)

    # --- leadership, reads and snapshots
    def let_another_lead(self) -> None:
        """Transfer leadership to the best voter, if a majority has free space."""
        if self.can_commit_without(self.disk_space.full_nodes):
            self.core.transfer(self.best_voter(self.roster.nodes))

    def index_question(self) -> ReadIndex:
        """Return the message by which a follower asks the leader for the commit index."""
        return ReadIndex()

    @on
    def read_index(self, message: ReadIndex, envelope: Envelope) -> Later[int]:
        """Tell a follower the commit index, once a majority has confirmed this leader. Raises `NotLeader`."""
        self.lineage_guard.check(message.lineage, envelope.sender)
        return self.log_service.reads.read_index()

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot. Raises `NotLeader`, `Refused`, `DiskFull`."""
        assert envelope.sender is not None, "peers have names"
        self.snapshotter.check()
        self.lineage_guard.check(message.lineage, envelope.sender)
        source = self._identity_of(envelope.sender.name)
        if not self.core.hear_snapshot(source, message.term, self.now_ns()):
            raise self.not_leader()
        return await self.snapshotter.take_chunk(message, source)

    # --- membership
    @on
    def hello(self, message: Hello) -> PeerIdentity:  # noqa: ARG002
        """Answer with the identity of this peer."""
        return self.founding.here

    @on
    def join(self, message: Join) -> Later[Joined]:
        """Add a node with an empty folder. Raises `NotLeader`, `NotInvited`."""
        self.leading()
        self.lineage_guard.check(message.lineage, None)
        return self.founding.join(message)

    # --- operators
    @on
    def report(self, message: Status) -> RaftStatus:  # noqa: ARG002
        """Return the status of this peer. Raises `Refused` while it has no group."""
        if self._core is None:
            raise Refused(f"{self.ref.name} {self.founding.lack}")
        return status_of(self)

    @on
    def transfer(self, message: Transfer) -> str:
        """Hand leadership over. Raises `NotLeader`, `Refused`."""
        raft = self.leading()
        if message.to == self.own_name:
            return message.to
        to = (
            identity_of(raft.members, message.to, self.roster.node_of)
            if message.to
            else self.best_voter(self.roster.nodes)
        )
        because = raft.transfer(to)
        if because:
            raise Refused(because)
        self.log.info("transfer_begun", to=to, term=raft.term, because="it was asked for", rule="Raft thesis 3.10")
        return self.roster.node_of(to)

    def best_voter(self, nodes: set[str]) -> str:
        """Return the other voter with the longest log, among the `nodes` that have free space; "" if there is none."""
        raft = self.core
        nodes = nodes.difference(self.disk_space.full_nodes)
        assert raft.leadership is not None, "it leads"
        known = raft.leadership.progress
        able = [name for name in known if name in raft.members.voters and self.roster.node_of(name) in nodes]
        return max(able, key=lambda name: known[name].match_index, default="")

    @on
    def add_peer(self, message: AddPeer) -> Later[Members]:
        """Add a node. Raises `NotLeader`, `Refused`."""
        return self.founding.add(message.node)

    @on
    def remove_peer(self, message: RemovePeer) -> Later[Members]:
        """Remove a node. Raises `NotLeader`, `Refused`."""
        return self.founding.remove(message.node)

    @on(interleave=True)
    async def stand_alone(self, message: StandAlone | Recover) -> Survived:  # noqa: ARG002
        """Go on as the only member of a new lineage. Raises `Refused`, `DiskFull`."""
        await self.founding.recover(self.become_only_member)
        log = self.core.log
        entries = log.slice(log.first_index, log.last_index)
        commands = [entry.body for entry in entries if entry.kind is EntryType.COMMAND]
        time_ns = decode_batch(commands[-1]).time_ns if commands else self.log_service.time_ns
        return Survived(log.last_index - 1, time_ns)  # the last entry is the new configuration

    async def become_only_member(self) -> None:
        """Append the entry that names this peer as the only voter, and wait until the entry is durable."""
        self.core.stand_alone(self.now_ns())
        self.core_driver.go_on()
        await self.disk.synced()

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:  # noqa: ARG002
        """Write a snapshot, and delete the log before it. Raises `DiskFull`."""
        return await self.snapshotter.take_now()
