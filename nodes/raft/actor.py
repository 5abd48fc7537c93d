"""A Raft peer as an actor: the pure core of `core.py`, with real messages, a disk and a state machine.

Messages of peers reach the core through `rpc`. At the end of each turn, `zactor.replication.driver` takes the core's
actions, and `actions.py` carries them out. This file has the handlers, for peers and for operators.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, ClassVar

from zactor.actor import LinkChanged, Need, NodeConfig, link, on
from zactor.context import Later
from zactor.message import Envelope, Message, Refs
from zactor.replication.log.log_pages import LogPage, ReadLog, with_machine
from zactor.replication.log.saving import Full
from zactor.replication.member import ServingMember
from zactor.replication.members.identity import PeerIdentity
from zactor.replication.members.identity_file import finish_setting_aside
from zactor.replication.members.idle_settings import idle_settings_of_member
from zactor.replication.members.lineage import Superseded
from zactor.replication.messages import Recover
from zactor.replication.requests.service import Service
from zactor.topology.plugins.machines import code_of, machine_in, new_machine, wrong_machine
from zactor.topology.plugins.registry import MachineName, machine

from .actions import RaftActions, best_voter
from .core import Raft
from .listing import raft_page
from .members import Members
from .membership import ClaimName, Joining
from .messages import (
    AddPeer,
    Appended,
    AppendEntries,
    BulkEntries,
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
    from_bulk,
    to_bulk,
)
from .regrouping import RaftRegrouping
from .snapshots import RaftSnapshots
from .status import status_line, status_of, with_lost_entries
from .storage import RaftDiskState, RaftStorage

_HEARTBEATS = (Heartbeat, HeartbeatReply)
"""The messages on which digests travel."""


class RaftPeer(ServingMember[Raft]):
    """A Raft peer. Its group replicates the state machine that is named in the setting `machine`.

    The other settings are:

    - `machine_settings`: The settings of a typed `Machine`, by name.
    - `heartbeat`: The time between two heartbeats of the leader.
    - `election_timeout`: How long the leader must be silent before another peer runs for leader.
    - `lease`: How long a client may be silent before its session ends.
    - `snapshot_bytes`: How much the log grows before the peer takes the next snapshot.
    - `keep_bytes`: How much of the old log the peer keeps after taking a snapshot, so that slow peers can catch up.
    - `explain`: Log the meaning of each message, with its section in the Raft paper. This is meant for learning, and is
      too slow for real load.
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
    machine_settings: dict[str, Any] = {}  # noqa: RUF012
    explain: bool = False

    takes_in_all: ClassVar[bool] = False
    """Whether a removed peer may rejoin the group automatically.

    This applies to a peer that an operator has removed, and that then starts with no stored state. If False, the
    operator must add the peer again with `zactor raft add`.
    """

    _storage: RaftStorage
    _identities: dict[str, str]  # by node
    _members: Members | None  # the configuration from which `_identities` was made
    _joining: Joining

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Also find a state machine that cannot be hosted."""
        yield from super().check_config(placed)
        yield from wrong_machine(placed.settings)

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Require a majority of the peers."""
        peers = (placed.instances[0], *placed.links["peers"])
        yield Need(peers, len(peers) // 2 + 1, "peers", "stops the store")

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        """Find settings and links that are senseless or have no effect."""
        return idle_settings_of_member(placed)

    @classmethod
    def _machine_of_member_parts(cls, settings: Mapping[str, object]) -> object | None:
        """Return the class of the state machine, whose types the head of a recording describes."""
        return machine_in(cls, settings)

    async def on_start(self) -> None:
        """Recover the state from the disk, or begin to look for the group. Raises `Corrupt`, `UserError`."""
        self._storage = RaftStorage(self.disk, self.machine)
        self._storage.is_alone = not self.peers
        self._joining = Joining(self, self._storage, self._member_parts)
        self.regrouping = RaftRegrouping(self, self.best_voter)
        self._member_parts.code_of = code_of
        self.set_up(self.peers, self.service(), self._storage, RaftSnapshots(self, self._storage))
        self._member_parts.use_founding(self._joining)  # `status` needs it while the log is being read
        with self._storage.advising():
            await finish_setting_aside(self.disk)
            await self.find_group(self._joining, await self._storage.recover(self.sessions.restore))

    def service(self) -> Service:
        """Create a new, empty state machine, and return it wrapped in a `Service`.

        The setting `machine` names the class of the state machine. Raises `UserError` if that class cannot be used.
        """
        return self.hosting(new_machine(machine(self.machine), self.machine_settings))

    @on
    def link_changed(self, change: LinkChanged) -> None:  # noqa: ARG002
        """Take the peers of a changed topology."""
        self._member_parts.roster.relink(self.peers)
        self._members = None

    def begin(self, me: str, found: RaftDiskState) -> None:
        """Start the core under the identity `me`, with the state that was `found` on the disk."""
        self._identities = {}
        self._members = None
        RaftActions(self, self._storage, explains=self.explain, saves_in_turn=True).begin(me, found)

    # --- state, for reading
    def status(self) -> str:
        """Show the role, the term and the commit index."""
        return status_line(self)

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn as any member does, and while the log lacks entries that this peer has acknowledged."""
        return with_lost_entries(self, super().early_warnings(down))

    @property
    def raft(self) -> Raft | None:
        """The core, for reading only; None while the peer has no group."""
        return self._core

    # --- peers
    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        """Give a peer's message to the core, unless this peer must keep out of the election."""
        sender = self._member_parts.peering.admitted_sender(message.lineage, envelope.sender)
        raft = self._core
        if not sender or raft is None:
            return
        if isinstance(message, RequestVote) and (reason := self._member_parts.peering.objection(sender)):
            raft.note_vote(sender, message, reason)
            return
        if isinstance(message, TimeoutNow):
            guard = self.sessions.guard
            if self.saving.is_full or guard.halt is not None or guard.is_outvoted:
                return  # it could not save the new term, or could not serve clients
        if message.__class__ in _HEARTBEATS and (reports := message.digests):
            self._member_parts.digests.comparison.hear(reports)
        raft.receive(self._identity_of(raft, sender), message, self.now_ns())

    @on
    def bulk_entries(self, message: BulkEntries, envelope: Envelope) -> None:
        """Handle entries that came by the bulk lane."""
        self.rpc(from_bulk(message), envelope)

    def _identity_of(self, raft: Raft, node: str) -> str:
        if self._members is not raft.members:
            self._members = raft.members
            self._identities = {self._member_parts.roster.node_of(name): name for name in self._members.all}
        return self._identities.get(node, node)

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to a peer, or drop the message if the peer's mailbox is full."""
        if self.explain:
            self._explain(message, target)
        if isinstance(message, AppendEntries):
            leadership = self._core and self._core.leadership
            if leadership and leadership.takes_bulk(target):
                message = to_bulk(message)
        self._member_parts.peering.send(target, message, is_heartbeat=message.__class__ in _HEARTBEATS)

    def _explain(self, message: Message[None], target: str) -> None:
        roster = self._member_parts.roster
        if roster.node_of(target) in roster.refs and (explanation := explain(message)) is not None:
            event, fields = explanation
            self.log.info(event, to=target, **fields)

    # --- hooks of a member
    def look_around(self) -> None:
        """Answer the changes of members that are committed, and promote a learner that has caught up."""
        self._joining.look(self.core)

    def look_at_the_group(self, now_ns: int) -> None:
        """Follow the topology, and check that the group knows this node by the identity in its folder."""
        super().look_at_the_group(now_ns)
        self._joining.check_name(self.core)

    @on(interleave=True)
    async def claim_name(self, message: ClaimName) -> None:  # noqa: ARG002
        """Ask the leader to know this node by the identity in its folder."""
        await self._joining.claim_name()

    # --- leadership, reads and snapshots
    def let_another_lead(self) -> None:
        """Transfer leadership to the best voter, if a majority has free space."""
        if self.can_commit_without(self._member_parts.disk_space.full_nodes):
            self.core.transfer(
                self.best_voter(self.regrouping.alive()) or self.best_voter(self._member_parts.roster.nodes)
            )

    def index_question(self) -> ReadIndex:
        """Return the message by which a follower asks the leader for the commit index."""
        return ReadIndex()

    @on
    def read_index(self, message: ReadIndex, envelope: Envelope) -> Later[int]:
        """Tell a follower the commit index, once a majority has confirmed this leader. Raises `NotLeader`."""
        return self._member_parts.peering.read_index(message.lineage, envelope.sender)

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot. Raises `NotLeader`, `Refused`, `DiskFull`."""
        sender = self._member_parts.peering.sender_of_chunk(message.lineage, envelope.sender)
        source = self._identity_of(self.core, sender)
        if not self.core.hear_snapshot(source, message.term, self.now_ns()):
            raise self.not_leader()
        return await self._member_parts.snapshotter.take_chunk(message, source)

    # --- membership
    @on
    def hello(self, message: Hello) -> PeerIdentity:  # noqa: ARG002
        """Answer with the identity of this peer."""
        return self._joining.here

    @on
    def join(self, message: Join) -> Later[Joined]:
        """Add a node with an empty folder. Raises `NotLeader`, `NotInvited`."""
        self.leading()
        self._member_parts.lineage_guard.check(message.lineage, None)
        return self._joining.join(message)

    # --- operators
    @on
    def report(self, message: Status) -> RaftStatus:  # noqa: ARG002
        """Return the status of this peer. Raises `Refused` while it has no group."""
        return status_of(self)

    @on
    def _read_log_by_member_parts(self, message: ReadLog) -> LogPage:
        """Return a page of the log. Raises `Refused` while this peer has no group."""
        raft = self._member_parts.peering.core_for_operator(self._core)
        return with_machine(raft_page(raft.log, raft.me, raft.term, raft.commit_index, message), message, self.hosted)

    @on
    def transfer(self, message: Transfer) -> str:
        """Hand leadership over. Raises `NotLeader`, `Refused`."""
        return self._joining.transfers.begin(message.to)

    def best_voter(self, nodes: set[str]) -> str:
        """Return the other voter with the longest log, among the `nodes` that have free space; "" if there is none."""
        return best_voter(self, nodes)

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
        return await self._joining.go_on_alone()

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:  # noqa: ARG002
        """Write a snapshot, and delete the log before it. Raises `DiskFull`."""
        return await self._member_parts.snapshotter.take_now()


# --- the log events of the setting `explain`: the meaning of each message, with its section in the paper or thesis
def explain(message: Message[None]) -> tuple[str, dict[str, object]] | None:
    """Return the name and fields of the event for a message that is sent; None for heartbeats and the like."""
    match message:
        case RequestVote(is_pre=True):
            return "would_you_vote_asked", {**_end_of_log(message), "rule": "Raft thesis 9.6"}
        case RequestVote():
            return "vote_asked", {**_end_of_log(message), "rule": "Raft 5.2"}
        case Vote():
            return None  # each vote is logged anyway, with its reason
        case AppendEntries(entries=()):
            return None
        case AppendEntries():
            first = message.previous_index + 1
            last = message.previous_index + len(message.entries)
            return "entries_sent", {"term": message.term, "first": first, "last": last, "rule": "Raft 5.3"}
        case Appended():
            return "entries_durable", {"index": message.index, "rule": "Raft 5.3: the logs agree up to there"}
        case Rejected():
            return "entries_refused", {"index": message.index, "rule": "Raft 5.3: there is no such entry before them"}
        case TimeoutNow():
            return "leadership_handed_over", {"term": message.term, "rule": "Raft thesis 3.10"}
        case SnapshotTaken():
            return "snapshot_is_in_use", {"index": message.last_index, "rule": "Raft 7"}
    return None


def _end_of_log(message: RequestVote) -> dict[str, object]:
    return {"term": message.term, "last_index": message.last_index, "last_term": message.last_term}
