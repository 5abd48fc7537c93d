"""One process's copy of one shard: a member of a Raft group whose state is a table of rows.

Every process has such an actor for every shard; where the process has no copy, the actor is idle. A `raft.peer` finds
its group by itself. A copy must not: an empty folder could then found a second group for the same keys. So only the
placement creates and removes copies.

The actor has only handlers and hooks. The work is done by its parts, which know the actor only as a `Member`, and get
each other as arguments. A copy shares `RaftActions` with a `raft.peer`, but not the handlers for clients and operators.
Read `assembly.py` first.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import ClassVar, Protocol, cast

from msgspec.structs import replace

from nodes.raft.actions import become_only_voter, best_voter
from nodes.raft.core import Raft, RaftReady
from nodes.raft.messages import (
    AppendEntries,
    BulkEntries,
    HeartbeatReply,
    RaftRpc,
    RaftStatus,
    RequestVote,
    SnapshotChunk,
    Status,
    TakeSnapshotNow,
    TimeoutNow,
    from_bulk,
    to_bulk,
)
from nodes.raft.regrouping import RaftRegrouping
from nodes.raft.status import status_line, status_of, with_lost_entries
from nodes.raft.storage import RaftDiskState
from zactor.actor import on
from zactor.errors import DiskFull, Refused
from zactor.message import Envelope, Message
from zactor.replication.consensus.routine_log import RoutineLog
from zactor.replication.member import Member
from zactor.replication.members.identity_file import finish_setting_aside
from zactor.replication.members.lineage import Lineage
from zactor.stateful.entities.store import ELECTION_TIMEOUT_NS, HEARTBEAT_NS, ShardRuntime
from zactor.supervision import Supervision
from zactor.units import ByteSize, Duration

from .assembly import CopyAssembly, CopyParts, ProcessParts
from .candidacy import Stand
from .condition import UNFIT_NS
from .copyfolder import CopyFolder, CopyMemory
from .fetching import FetchBlocks
from .joining import InvitedJoining
from .notes import FULL_S, new_token
from .pilot import GroupPilot
from .repair import FetchRows, RepairBlocks, RowSlice
from .reports import CopyReport
from .scrubbing import Scrub
from .table import RowTable

KEEP_BYTES_MAX = 1 << 20
"""Bytes of merged entries that stay in memory for a copy that lags a little."""

TURN_S = 4.0
"""Seconds that a chunk waits for the snapshot of another shard. The chunk's sender waits for longer."""

TURN_POLL_S = 0.02


class CreateCopy(Message[None]):
    """Tells an idle copy to begin as a learner, or with `is_first` as a new group."""

    lineage: Lineage = ()
    is_first: bool = False


class RemoveCopy(Message[None]):
    """Tells a copy to remove its files, or to keep them aside, unless its log has grown beyond `progress`."""

    progress: tuple[int, int] | None  # term and index; None removes any log
    keeps_files: bool = False  # the files go into a folder `given-up.TOKEN`, for the operator
    is_replaced: bool = False  # the files stay until the next copy in this folder is whole


class ContinueAlone(Message[None]):
    """Tells a copy to go on as the only member of this lineage."""

    lineage: Lineage


class DropReplaced(Message[None]):
    """A timer message: this copy is whole, or lacks free space to become so."""


class ReviewCopy(Message[None]):
    """Tells a copy that the census has changed, or that a time has passed."""


class CopyParent(ProcessParts, Protocol):
    """The placement, as a copy sees it."""

    def enrol(self, copy: ShardCopy) -> None:
        """Note that a copy has read its folder. From now on the placement reports the copy, and gives it orders."""


class ShardCopy(Member[Raft]):
    """A copy of the shard `shard`, or the place for one.

    One actor has at most one log. To remove or replace the log, it marks its folder and stops, and the placement starts
    the next actor. So the parts never change once `on_start` has ended.
    """

    supervision: ClassVar[Supervision] = Supervision(directives=((Exception, "escalate"),))
    """A restart in place would not end the shard."""

    _member_parts_class = CopyParts

    machine: str = ""
    shard: int = 0
    heartbeat: Duration = HEARTBEAT_NS
    election_timeout: Duration = ELECTION_TIMEOUT_NS
    keep_bytes: ByteSize = KEEP_BYTES_MAX

    def __init__(self) -> None:
        self.parts: CopyParts = cast("CopyParts", self._member_parts)
        self._has_parts = False
        self.pilot: GroupPilot | None = None  # only while this copy leads
        self._last_pilot: GroupPilot | None = None
        self._seen: object = None  # the facts of which `look_around` has last told the placement

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self._cell is None or self._cell.state != "ready" or not self.has_group:
            return
        raft = self.core
        if not self.parts.snapshotter.is_installing:
            assert self.storage.snapshot_index <= self.records.whole_index, "the sorted file has only whole batches"
            assert self.applied_index <= raft.commit_index, "the table has only committed changes"
            assert raft.log.first_index <= self.storage.snapshot_index + 1, "the log has all that the sorted file lacks"
        store = self.replica.store
        if store is None:
            assert self.records.is_idle, "uncommitted records are discarded with their shard"
            return
        assert raft.leadership is not None, "a shard runs only while its copy leads"
        assert store.term == raft.term, "a shard runs for one term"
        assert raft.log.term(self.applied_index) == raft.term, "a shard begins with all changes of earlier terms"

    async def on_start(self) -> None:
        """Read the folder, and take part if it has a copy. Raises `UserError` for the files of another sharding."""
        assert self._cell.parent is not None, "a placement spawns each copy"
        placement = cast("CopyParent", self._cell.parent.actor)
        self.placement = placement
        self.runtime: ShardRuntime = placement.runtime
        self.folder = CopyFolder(self.disk, placement.census.me, partial(new_token, self))
        await self._read_folder()
        await self._resume()
        self._assembly.enrol()
        placement.enrol(self)  # last: the placement takes the folder for read

    async def _read_folder(self) -> None:
        setback = self.placement.file.setback
        is_only_copy = self.runtime.sharding.copies == 1
        if is_only_copy and setback and setback.cause == "restored":
            # The only copy of a shard may have moved on since a save of one folder. A new lineage would replace it.
            setback = None
        await self.folder.prepare(setback)
        joining = partial(InvitedJoining, self, self.folder.take)
        await self.folder.read_log(partial(self.open_files, joining, self.folder.was_empty), is_only_copy=is_only_copy)

    async def open_files(self, new_joining: Callable[[], InvitedJoining], is_empty: bool = False) -> None:
        """Create all parts anew, and read the log, if any. Raises `Corrupt`, `UserError`."""
        self.log = RoutineLog(self._cell)
        self.snapshot_bytes = self.runtime.snapshot_bytes
        self.keep_bytes = min(self.keep_bytes, self.snapshot_bytes // 4)
        self.parts.begin()
        self.regrouping = RaftRegrouping(self, partial(best_voter, self))
        self._create_parts()
        self.parts.use_founding(new_joining())
        if is_empty:
            return
        await finish_setting_aside(self.disk)
        await self.parts.founding.start(await self.storage.open())

    def _create_parts(self) -> None:
        assembly = CopyAssembly(
            self,
            self._cell,
            self.parts,
            self.placement,
            self.shard,
            self.folder,
            lambda: self.pilot,
            self.wants_other_leader,
        )
        self._assembly = assembly
        self.machine = assembly.machine
        self.storage = assembly.storage
        self.records = assembly.records
        self.replica = assembly.replica
        self.condition = assembly.condition
        self.candidacy = assembly.candidacy
        self.group_sleep = assembly.sleep
        self.block_damage = assembly.damage
        self._has_parts = True

    @property
    def is_stopped(self) -> bool:
        """Whether this actor has stopped or failed."""
        return self._cell is None

    def summary(self) -> CopyReport | None:
        """Return this copy's part of its process's report; None if the folder has no copy."""
        return self.condition.summary(self.pilot.summary() if self.pilot is not None else None)

    @property
    def table(self) -> RowTable:
        """The rows, with all entries up to `applied_index`. For reading only."""
        return self.storage.table

    @property
    def raft(self) -> Raft | None:
        """The core, for reading only; None while this process has no copy."""
        return self._core

    def status(self) -> str:
        """Show the role, the term and the commit index."""
        return status_line(self)

    @on
    def report(self, message: Status) -> RaftStatus:  # noqa: ARG002
        """Return the status of this copy. Raises `Refused` while it has no group."""
        self.group_sleep.count_heartbeats()
        return status_of(self)

    async def _resume(self) -> None:
        """Go on as the folder says. A folder without a copy leaves the actor idle."""
        folder = self.folder
        if folder.memory is not None and folder.memory.state == "alone":
            await self._begin_alone()
        elif not self.condition.judge_folder() and folder.found is not None:
            self.candidacy.begin_wary()
            self._take_part(folder.found)

    def _take_part(self, found: RaftDiskState) -> None:
        folder = self.folder
        self.parts.founding.note(folder.hand_over(found))
        self.parts.lineage_guard.admit(folder.lineage)
        # Leaders tick on a grid of whole heartbeats, and each of those ticks has to send one.
        self._assembly.actions.begin(folder.identity, found, heartbeat_ns=self.heartbeat * 3 // 4)
        if self._cell.kernel.peers.has_heartbeats:  # else the world is virtual: no disk has faults, and years may go by
            self._assembly.scrubber.begin()

    async def _begin_alone(self) -> None:
        folder = self.folder
        folder.begin_change()
        self._take_part(folder.found or await folder.begin_empty(self.storage))
        await become_only_voter(self)
        self.storage.end_doubt()
        await folder.end_alone()
        folder.end_change()
        self.log.warning(
            "goes_on_alone",
            shard=self.shard,
            because="an operator abandoned the other copies of this shard, so only the copy in this process is used",
        )

    def on_stop(self) -> None:
        """End the shard, if it runs."""
        if self._has_parts:  # else the actor is stopped before it has read its folder
            self.replica.end_term("its copy stops")
            self.group_sleep.end()

    # --- orders of the placement, which calls `CopyFolder.begin_change` first; each ends in `_done` or `stop`
    @on
    async def create_copy(self, message: CreateCopy) -> None:
        """Create the files, and take part."""
        if not self.condition.has_copy:
            try:
                self._take_part(await self.folder.create(self.storage, message.lineage, is_first=message.is_first))
            except DiskFull as error:
                self.log.error("copy_not_created", shard=self.shard, because=str(error))
                await self.folder.drop_replaced()
                await self.sleep(FULL_S)
                self.stop()  # `ShardPlacement.down` starts a new actor, which gets the order again
                return
            self.log.info("copy_created", shard=self.shard, member=self.folder.identity, is_first=message.is_first)
            self.candidacy.hurry()
        self._done()

    @on
    async def remove_copy(self, message: RemoveCopy) -> None:
        """Mark the folder, and stop. The next actor of this name removes the files."""
        if message.progress is not None and self._core is not None and self.progress > message.progress:
            self._done()
            return
        memory = self.folder.memory or self.folder.fresh(())
        if message.keeps_files:
            self.log.warning("copy_given_up", shard=self.shard, member=self.folder.identity)
        else:
            self.log.info("copy_removed", shard=self.shard, member=self.folder.identity)
        memory = replace(memory, state="given up" if message.keeps_files else "removed")
        await self._restart_as(replace(memory, is_replaced=message.is_replaced))

    @on
    async def continue_alone(self, message: ContinueAlone) -> None:
        """Mark the folder, and stop. The next actor of this name begins the lineage."""
        await self._restart_as(replace(self.folder.fresh(message.lineage), state="alone"))

    async def _restart_as(self, memory: CopyMemory) -> None:
        self.replica.step_down("its copy is replaced")
        try:
            await self.folder.mark(memory)
        except DiskFull as error:
            self.log.error("copy_not_changed", shard=self.shard, because=str(error))
            await self.sleep(FULL_S)
        self.stop()

    def _done(self) -> None:
        self.folder.end_change()
        self.placement.reviews.note_change()

    @on
    def review_copy(self, message: ReviewCopy) -> None:  # noqa: ARG002
        """Follow the census."""
        self.group_sleep.end()
        self.condition.review_fitness()
        if self._core is not None:
            self.candidacy.review()
        if self.pilot is not None:
            self.pilot.reconsider()

    @property
    def wants_review(self) -> bool:
        """Whether a change of the census may change what this copy does."""
        return self._core is not None and (self.pilot is not None or self.candidacy.wants_review)

    # --- the other copies

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to another copy. The message is dropped if that copy is down or its mailbox is full."""
        route = self.parts.roster.routes.get(target) or self.parts.roster.add_route(target)
        census = self.placement.census
        if route.number in census.down or route.number not in census.names:
            return
        if isinstance(message, AppendEntries):
            leadership = self._core and self._core.leadership
            if leadership and leadership.takes_bulk(target):
                message = to_bulk(message)
        self.tell(route.ref, replace(message, lineage=route.stamp))  # type: ignore[type-var]

    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        """Give a message of another copy to the core, unless this copy must keep out of the election."""
        source = self.parts.roster.source_of(message.lineage, envelope.sender)
        if not source or self.parts.snapshotter.is_installing:
            return
        # A leader falls asleep just after its last heartbeat, whose replies are no news.
        if self.group_sleep.is_asleep and not isinstance(message, HeartbeatReply):
            self.group_sleep.end()
        if isinstance(message, TimeoutNow | RequestVote):
            may_take_part = not self.saving.is_full and self.candidacy.may_heed(message)
            if not may_take_part:
                return
        if isinstance(message, RequestVote) and self._assembly.delays.shields_leader(source, message):
            return
        self.core.receive(source, message, self.now_ns())

    @on
    def bulk_entries(self, message: BulkEntries, envelope: Envelope) -> None:
        """Handle entries that came by the bulk lane."""
        self.rpc(from_bulk(message), envelope)

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot, when no other shard receives one. Raises `Refused`, `DiskFull`."""
        until_ns = self.now_ns() + int(TURN_S * 1e9)
        while not self.placement.intake.take_turn(self.shard, self.now_ns()):
            if self.now_ns() > until_ns:
                raise Refused(
                    "cannot accept the leader's snapshot yet: this process is busy receiving the snapshot of another "
                    "shard"
                )
            await self.sleep(TURN_POLL_S)
        wanted = message.size  # after an error, `finally` then ends this shard's turn
        try:
            self.parts.snapshotter.check()
            source = self.parts.roster.source_of(message.lineage, envelope.sender)
            if not source or not self.core.hear_snapshot(source, message.term, self.now_ns()):
                raise self.not_leader()
            wanted = await self.parts.snapshotter.take_chunk(message, source)
        except DiskFull:
            self.after(0.0, DropReplaced())
            raise
        finally:
            self.placement.intake.note_chunk(self.shard, len(message.data), is_done=wanted == message.size)
        return wanted

    # --- the files
    def save(self, ready: RaftReady) -> None:
        """Make hard state and entries durable."""
        if ready.save is not None:
            self._assembly.committer.save(ready)

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:  # noqa: ARG002
        """Merge the journal into the sorted file. Raises `DiskFull`."""
        return await self.parts.snapshotter.take_now()

    @on(interleave=True)
    async def fetch_blocks(self, message: FetchBlocks) -> None:  # noqa: ARG002
        """Read the blocks of all scans that wait."""
        await self._assembly.fetcher.fetch_all()

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn as a Raft peer does, and of damaged blocks."""
        self.group_sleep.count_heartbeats()
        found = with_lost_entries(self, super().early_warnings(down))
        if warning := self.block_damage.warning:
            found["state_damaged"] = warning
        return found

    @on(interleave=True)
    async def scrub(self, message: Scrub) -> None:  # noqa: ARG002
        """Read all files, beside all other work."""
        await self._assembly.scrubber.run()

    @on(interleave=True)
    async def repair_blocks(self, message: RepairBlocks) -> None:  # noqa: ARG002
        """Ask the other copies for the rows of damaged blocks, beside all other work."""
        await self._assembly.repair.run()

    @on(interleave=True)
    async def fetch_rows(self, message: FetchRows, envelope: Envelope) -> RowSlice:
        """Give another copy the rows of a block that is damaged there. Raises `Refused`."""
        source = self.parts.roster.source_of(message.lineage, envelope.sender)
        if not source:
            raise Refused(
                f"{self.ref.name} cannot send data to repair a damaged replica of this shard. Either the two "
                "replicas belong to different replica groups, or this replica has been superseded"
            )
        return await self._assembly.giver.give(message, source)

    @on(interleave=True)
    async def drop_replaced(self, message: DropReplaced) -> None:  # noqa: ARG002
        """Remove the files of the copy that this one has replaced."""
        await self.folder.drop_replaced()

    # --- leading
    def serve(self) -> None:
        """Begin to steer the group as its new leader. The shard runs only when the pilot calls `run_shard`."""
        handover_ns = self._last_pilot.handover_ns if self._last_pilot is not None else 0
        self.pilot = self._assembly.new_pilot(self.run_shard, handover_ns)
        self._last_pilot = self.pilot

    def run_shard(self) -> None:
        """Let the shard run in this process."""
        super().serve()
        self.replica.begin_term(self._assembly.new_store())

    def has_stopped_serving(self) -> bool:
        """End the shard if its term is over. Return whether this call ended the shard."""
        has_stopped = super().has_stopped_serving()
        if has_stopped:
            self.replica.end_term(str(self.not_leader()))
        return has_stopped

    def wants_other_leader(self, because: str) -> None:
        """End the shard, and avoid leading for a while."""
        self.log.warning("shard_handed_over", shard=self.shard, because=because)
        self.group_sleep.end()
        self.condition.note_unfit()
        self.after(UNFIT_NS / 1e9, ReviewCopy())
        self.placement.reviews.note_change()
        if self.pilot is not None:
            self.pilot.give_up(because)

    def let_another_lead(self) -> None:
        """Let the pilot look for another leader: the disk of this leader is full."""
        if self.pilot is not None:
            self.pilot.reconsider()

    def look_around(self) -> None:
        """Steer the group, and tell the placement what has changed."""
        raft = self.core
        if self.group_sleep.is_asleep:
            self.group_sleep.check(raft)
        if self.pilot is not None and self.pilot.leadership is not raft.leadership:
            self.pilot = None
            self.group_sleep.on_deposed()
        facts = raft.log.members_index, raft.is_whole, self.pilot, self.saving.is_full
        if facts != self._seen:
            self._seen = facts
            self.parts.roster.follow_members()
            self.placement.reviews.note_change()
            if self.folder.has_replaced and (raft.members.is_voter(raft.me) or self.saving.is_full):
                self.after(0.0, DropReplaced())
        if self.pilot is not None and self.pilot.is_steering and self.pilot.steer():
            self._assembly.waker.wake_copy()

    def look_at_the_group(self, now_ns: int) -> None:
        """Notice a member that has fallen silent or behind, and a slow disk."""
        self.condition.note_disk(self.saving.pace.trouble(now_ns))
        lags = self.pilot.lags(now_ns) if self.pilot is not None else {}
        self.parts.laggards.look(self.core.commit_index, lags, now_ns)
        if self.pilot is not None:
            self.pilot.check(now_ns)
        elif self.candidacy.is_wary:
            self.candidacy.review()

    # --- elections

    @on
    def stand(self, message: Stand) -> None:  # noqa: ARG002
        """Run for leader, if there still is none."""
        self.candidacy.stand()
