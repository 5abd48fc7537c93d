"""One process's copy of one shard. Every process has such an actor for every shard; without a copy it is idle.

The placement says when a copy is created and removed. While it leads, its `GroupPilot` steers the group. Each message
between copies names the tokens of both ends and the lineage, in its field `lineage`. So a copy never answers in the
name of one that it replaces.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, cast

from msgspec.structs import replace

from nodes.raft.messages import (
    AppendEntries,
    BulkEntries,
    EntryType,
    RaftRpc,
    RequestVote,
    SnapshotChunk,
    TimeoutNow,
)
from nodes.raft.storage import RaftDiskState
from zactor.actor import on
from zactor.entities.store import ShardHost
from zactor.errors import Corrupt, DiskFull, Refused
from zactor.message import Envelope, Message, Ref, encode
from zactor.replication.diskpace import STALLED_NS, DiskTrouble
from zactor.replication.lineage import Lineage
from zactor.replication.member import BULK_SIZE, M, Tick
from zactor.replication.snapshots import JOURNAL
from zactor.storage.length import EndDoubt
from zactor.supervision import Supervision

from .candidacy import Candidacy, Stand
from .census import number_in
from .copyfolder import CopyFolder, InvitedJoining
from .delays import LeaderDelays
from .pilot import GroupPilot
from .repair import BlockRepair, FetchRows, RepairBlocks, RowSlice
from .replica import ShardReplica
from .reports import CopyReport, Flaw, identity_of, number_of, token_of
from .scrubbing import Scrub, Scrubber
from .storage import READS

if TYPE_CHECKING:
    from .placement import ShardPlacement

FULL_S = 1.0
"""Seconds after which a change of the folder is tried again on a full disk."""

TURN_S, TURN_POLL_S = 4.0, 0.02
"""Seconds that a chunk waits for the snapshot of another shard, and between two checks. Its sender waits for 5 s."""

UNFIT_NS = 10 * 10**9
"""The time for which a copy avoids leading after its shard could not run in this process."""


class CreateCopy(Message[None]):
    """Tells an idle copy to begin as a learner, or with `is_first` as a new group."""

    lineage: Lineage = ()
    is_first: bool = False


class RemoveCopy(Message[None]):
    """Tells a copy to remove its files, or to keep them aside, unless its log has grown beyond `progress`.

    `is_replaced`: the files stay until the next copy in this folder is whole.
    """

    progress: tuple[int, int] | None
    keeps_files: bool = False
    is_replaced: bool = False


class ContinueAlone(Message[None]):
    """Tells a copy to go on as the only member of this lineage."""

    lineage: Lineage


class DropReplaced(Message[None]):
    """A timer message: this copy is whole, or lacks free space to become so."""


class ReviewCopy(Message[None]):
    """Tells a copy that the census has changed, or that a time has passed."""


class ShardCopy(ShardReplica):
    """A copy of the shard `shard`, or the place for one. `is_busy`: its folder is being changed."""

    supervision: ClassVar[Supervision] = Supervision(directives=((Exception, "escalate"),))
    """A restart in place would not end the shard."""

    _is_shard = True

    async def on_start(self) -> None:
        """Read the folder, and take part if it has a copy. Raises `UserError` for the files of another sharding."""
        assert self._cell.parent is not None, "its placement has spawned it"
        self._placement = placement = cast("ShardPlacement", self._cell.parent.actor)
        self._folder = folder = CopyFolder(self, placement.census.me)
        self._candidacy = Candidacy(self, placement.census)
        self._pilot: GroupPilot | None = None
        self._seen: object = None
        self._routes: dict[str, tuple[int, Ref[Any], Lineage]] = {}
        self._sources: dict[Lineage, str] = {}
        self._flaw: Flaw = ""
        self._disk_trouble: DiskTrouble = ""
        self._watches_disk = False  # the timer of a group of one is set
        self._delays = LeaderDelays(self, placement.census)
        self._lost = ""  # what the start has found to be lost
        self._repair = BlockRepair(self, placement.census)
        self._scrubber = Scrubber(self, folder)
        self._unfit_ns = self.handover_ns = 0
        self.is_busy = False
        # The only copy of a shard may have moved on since a save of one folder. A new lineage would replace it.
        is_ignored = placement.host.sharding.copies == 1 and placement.setback and placement.setback.cause == "restored"
        await folder.prepare(None if is_ignored else placement.setback)
        for attempts in reversed(range(READS)):
            try:
                await super().on_start()
                break
            except Corrupt as error:
                folder.damage = folder.damage if attempts else str(error)
        if folder.memory is not None and folder.memory.state == "alone":
            await self._begin_alone()
        elif folder.damage:
            self._flaw = "damaged"
            self.log.error("copy_damaged", shard=self.shard, because=folder.damage)
        elif folder.memory is not None and folder.memory.state == "older":
            self._flaw = "older"
        elif folder.found is not None:
            self._candidacy.begin_wary()
            self._take_part(folder.found)
        placement.enrol(self)

    def find_host(self) -> ShardHost:
        """Return the shell of its process."""
        return self._placement.host

    def new_joining(self) -> InvitedJoining:
        """Return the membership of a copy that looks for no group."""
        self._invited = InvitedJoining(self, self._folder.take)
        return self._invited

    def _take_part(self, found: RaftDiskState) -> None:
        folder = self._folder
        assert folder.memory is not None, "a member has a token"
        folder.found, self._lost = None, "; ".join(found.damaged)
        self._invited.note(folder.memory)
        self._lineage = folder.lineage
        self.begin(folder.identity, found)
        # Leaders tick on a grid of whole heartbeats, and each of those ticks has to send one.
        self.core.settings = replace(self.core.settings, heartbeat_ns=self.heartbeat * 3 // 4)
        self._scrubber.begin()

    async def _begin_alone(self) -> None:
        folder = self._folder
        assert folder.memory is not None, "it was marked"
        self.is_busy = True
        self._take_part(folder.found or await folder.begin_empty())
        await self._stand_alone()
        self.storage.end_doubt()
        await folder.mark(replace(folder.memory, state="member"))
        folder.damage = ""
        self.is_busy = False
        self.log.warning("goes_on_alone", shard=self.shard, because="an operator gave up the other copies")

    # --- what its placement says
    @on
    async def create_copy(self, message: CreateCopy) -> None:
        """Create the files, and take part."""
        if self.summary() is None:
            try:
                self._take_part(await self._folder.create(message.lineage, is_first=message.is_first))
            except DiskFull as error:
                self.log.error("copy_not_created", shard=self.shard, because=str(error))
                await self._folder.drop_replaced()
                await self.sleep(FULL_S)
                self.stop()
                return
            self.log.info("copy_created", shard=self.shard, member=self._folder.identity, is_first=message.is_first)
            self._candidacy.hurry()
        self._done()

    @on
    async def remove_copy(self, message: RemoveCopy) -> None:
        """Mark the folder, and stop. The next actor of this name removes the files."""
        if message.progress is not None and self._core is not None and self.progress > message.progress:
            self._done()
            return
        memory = self._folder.memory or self._folder.fresh(())
        log = self.log.warning if message.keeps_files else self.log.info
        log("copy_given_up" if message.keeps_files else "copy_removed", shard=self.shard, member=self._folder.identity)
        memory = replace(memory, state="given up" if message.keeps_files else "removed")
        await self._restart_as(replace(memory, is_replaced=message.is_replaced))

    @on
    async def continue_alone(self, message: ContinueAlone) -> None:
        """Mark the folder, and stop. The next actor of this name begins the lineage."""
        await self._restart_as(replace(self._folder.fresh(message.lineage), state="alone"))

    async def _restart_as(self, memory: Any) -> None:
        self.step_down("its copy is replaced")
        try:
            await self._folder.mark(memory)
        except DiskFull as error:
            self.log.error("copy_not_changed", shard=self.shard, because=str(error))
            await self.sleep(FULL_S)
        self.stop()

    def _done(self) -> None:
        self.is_busy = False
        self._placement.note_change()

    @on
    def review_copy(self, message: ReviewCopy) -> None:  # noqa: ARG002
        """Follow the census."""
        if self._unfit_ns and self.now_ns() >= self._unfit_ns:
            self._unfit_ns = 0
            self._placement.note_change()
        if self._core is not None:
            self._candidacy.review()
        if self._pilot is not None:
            self._pilot.is_steering = True

    @property
    def wants_review(self) -> bool:
        """Whether a change of the census may change what this copy does."""
        return self._core is not None and (self._pilot is not None or self._candidacy.wants_review)

    # --- what others may see
    @property
    def placement(self) -> ShardPlacement:
        """Its parent."""
        return self._placement

    @property
    def damage(self) -> str:
        """The reason why its files, or some of their keys, cannot be read; or ""."""
        return self._folder.damage or (self.block_damage if self._core is not None else "") or self.loss

    @property
    def loss(self) -> str:
        """The reason why its log may lack entries that it has acknowledged; or ""."""
        if self._core is None or (self._core.is_whole and self.storage.doubt is not EndDoubt.LOST):
            return ""
        return self._lost or f"{JOURNAL}{self.storage.number} has lost entries"

    @property
    def is_wary(self) -> bool:
        """Whether it has not caught up since its start."""
        return self._candidacy.is_wary

    @property
    def has_rows(self) -> bool:
        """Whether it has rows, or may have."""
        if self._core is None or self.table.blocks:
            return True
        log = self._core.log
        return any(entry.kind is EntryType.COMMAND for entry in log.slice(log.first_index, log.last_index))

    def summary(self) -> CopyReport | None:
        """Return its part of the report; None if it has no copy."""
        folder = self._folder
        raft = self._core
        if raft is not None:
            leader = self._pilot.summary() if self._pilot is not None else None
            flaw = self._flaw or ("" if raft.is_whole or len(raft.members.voters) > 1 else "damaged")
            voters = raft.members.voters
            takes_part = raft.is_whole or len(raft.members.voters) > 1
            is_unfit = bool(self._unfit_ns)
            disk = "full" if self._saving.is_full else self._disk_trouble
            report = CopyReport(raft.me, folder.lineage, self.progress, voters, flaw, takes_part, is_unfit, leader)
            return replace(report, loss=self.loss, disk=disk, gives_rows=True)
        if not self._flaw:
            return None
        found = folder.found
        loss = folder.damage.partition("; remove this folder")[0]
        if found is None:
            return CopyReport(folder.identity, folder.lineage, (-1, 0), flaw=self._flaw, takes_part=False, loss=loss)
        term = found.entries[-1].term if found.entries else found.head.term
        progress = term, found.head.index + len(found.entries)
        return CopyReport(folder.identity, folder.lineage, progress, flaw=self._flaw, takes_part=False)

    # --- the other copies
    def node_of(self, identity: str) -> str:
        """Return the name of a member's actor."""
        return identity and self._placement.copy_ref(number_of(identity), self.shard).name

    def ref_of(self, node: str) -> Ref[Any]:
        """Return the ref of a member's actor."""
        return self._refs.get(node) or Ref(node)

    def stamped(self, message: M) -> M:
        """Return a request for whichever copy a process has."""
        return replace(message, lineage=(token_of(self.core.me), 0, *self.lineage))  # type: ignore[type-var]

    def send_to(self, target: str, message: Message[None]) -> None:
        """Send a message to a member, or drop it if that is down or full."""
        route = self._routes.get(target)
        if route is None:
            number = number_of(target)
            stamp = (token_of(self.core.me), token_of(target), *self.lineage)
            route = self._routes[target] = number, self._placement.copy_ref(number, self.shard), stamp
        number, ref, stamp = route
        census = self._placement.census
        if number in census.down or number not in census.names:
            return
        if isinstance(message, AppendEntries) and sum([len(each.body) for each in message.entries]) >= BULK_SIZE:
            message = BulkEntries(
                term=message.term,
                previous_index=message.previous_index,
                previous_term=message.previous_term,
                commit_index=message.commit_index,
                entries=encode(message.entries),
            )
        self.tell(ref, replace(message, lineage=stamp))  # type: ignore[type-var]

    def _source_of(self, stamp: Lineage, sender: Ref[Any] | None) -> str:
        """Return the member that has sent a message; "" if the message is not for this copy."""
        source = self._sources.get(stamp)
        if source is None:
            if self._core is None or sender is None or len(stamp) < 2 or stamp[2:] != self.lineage:
                return ""
            if stamp[1] not in (0, token_of(self._core.me)):
                return ""
            source = self._sources[stamp] = identity_of(number_in(sender.name.rsplit("/", 2)[0]), stamp[0])
        return "" if self._candidacy.is_superseded else source

    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        """Handle a message of a member in its term."""
        source = self._source_of(message.lineage, envelope.sender)
        if not source or self._snapshots.is_installing:
            return
        if isinstance(message, TimeoutNow | RequestVote) and (
            self._saving.is_full or not self._candidacy.may_heed(message)
        ):
            return
        if isinstance(message, RequestVote) and self._delays.shields_leader(source, message):
            return
        self.core.step(source, message, self.now_ns())

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        """Store a part of the leader's snapshot, when no other shard receives one. Raises `Refused`, `DiskFull`."""
        until_ns = self.now_ns() + int(TURN_S * 1e9)
        while not self._placement.may_receive(self.shard, self.now_ns()):
            if self.now_ns() > until_ns:
                raise Refused("this process receives the snapshot of another shard")
            await self.sleep(TURN_POLL_S)
        wanted = message.size
        try:
            self._snapshots.check()
            source = self._source_of(message.lineage, envelope.sender)
            if not source or not self.core.hear_snapshot(source, message.term, self.now_ns()):
                raise self.not_leader()
            wanted = await self._snapshots.take_chunk(message, source)
        except DiskFull:
            self.after(0.0, DropReplaced())
            raise
        finally:
            self._placement.has_received(self.shard, len(message.data), is_done=wanted == message.size)
        return wanted

    # --- damage
    @on(interleave=True)
    async def scrub(self, message: Scrub) -> None:  # noqa: ARG002
        """Read all files, beside all other work."""
        await self._scrubber.run()

    def scrubbed(self) -> None:
        """Count a pass. Ask again for the rows of lost blocks: a copy that has them may have come."""
        self.log.debug("files_scrubbed", shard=self.shard)
        if self.table.patches and self.can_rejoin:
            self._repair.begin()

    def begin_repair(self) -> bool:
        """Ask the other copies for the rows of the damaged blocks, if that is possible. Return whether it is."""
        return self._repair.begin()

    def note_repair(self) -> None:
        """Let other copies lead while a vital block is missing here."""
        if self.table.vital_loss and self.can_rejoin:
            self._candidacy.hold_back()
        super().note_repair()

    @on(interleave=True)
    async def repair_blocks(self, message: RepairBlocks) -> None:  # noqa: ARG002
        """Ask the other copies for the rows of damaged blocks, beside all other work."""
        await self._repair.run()

    @on(interleave=True)
    async def fetch_rows(self, message: FetchRows, envelope: Envelope) -> RowSlice:
        """Give another copy the rows of a block that is damaged there. Raises `Refused`."""
        source = self._source_of(message.lineage, envelope.sender)
        if not source:
            raise Refused(f"{self.ref.name} has no copy of this group")
        return await self._repair.give(message, source)

    @on(interleave=True)
    async def drop_replaced(self, message: DropReplaced) -> None:  # noqa: ARG002
        """Remove the files of the copy that this one has replaced."""
        await self._folder.drop_replaced()

    # --- leading
    def serve(self) -> None:
        """Begin to steer the group: all is applied that was committed before. The shard runs when the pilot says so."""
        self._pilot = GroupPilot(self, self._placement.census)

    def run_shard(self) -> None:
        """Let the host run the shard."""
        super().serve()

    def wants_other_leader(self, because: str) -> None:
        """End the shard, and avoid leading for a while."""
        self.log.warning("shard_handed_over", shard=self.shard, because=because)
        self._unfit_ns = self.now_ns() + UNFIT_NS
        self.after(UNFIT_NS / 1e9, ReviewCopy())
        self._placement.note_change()
        if self._pilot is not None:
            self._pilot.give_up(because)

    def leave_to_faster_disks(self, because: str) -> None:
        """End the shard: the other copies commit much faster than this one saves."""
        self.wants_other_leader(because)

    def is_damaged(self, because: str) -> None:  # noqa: ARG002
        """Ask to be replaced, if other copies have the rows."""
        if self.can_rejoin:
            self._flaw = "damaged"
            self._candidacy.hold_back()
        self._placement.note_change()

    def let_another_lead(self) -> None:
        """Look for another leader: this one has no free space on its disk."""
        if self._pilot is not None:
            self._pilot.is_steering = True

    def look_around(self) -> None:
        """Steer the group, and tell the placement what has changed."""
        raft = self.core
        pilot = self._pilot
        if pilot is not None and pilot.leadership is not raft.leadership:
            self._pilot = pilot = None
        if self._seen != (raft.log.members_index, raft.is_whole, pilot, self._saving.is_full):
            self._seen = raft.log.members_index, raft.is_whole, pilot, self._saving.is_full
            others = [self._placement.copy_ref(number_of(name), self.shard) for name in raft.members.all]
            self._refs = {ref.name: ref for ref in others if ref.name != self.ref.name}
            self._placement.note_change()
            if self._folder.has_replaced and (raft.members.is_voter(raft.me) or self._saving.is_full):
                self.after(0.0, DropReplaced())
        if pilot is not None and pilot.is_steering and pilot.steer():
            self._wake()

    def look_at_the_group(self, now_ns: int) -> None:
        """Notice a member that has fallen silent or behind, and a slow disk."""
        if self._disk_trouble != self._saving.pace.trouble(now_ns):
            self._disk_trouble = self._saving.pace.trouble(now_ns)
            self._placement.note_change()
        if self._pilot is not None:
            self._pilot.check(now_ns)
        elif self._candidacy.is_wary:
            self._candidacy.review()

    # --- time
    def allow_for_delays(self, now_ns: int, *, was_late: bool) -> bool:
        """Return whether to begin no election before the next tick: a disk is slow, or a process is busy."""
        self._watches_disk = False
        is_delayed = self._delays.allow_for(now_ns, was_late=was_late)
        return is_delayed or super().allow_for_delays(now_ns, was_late=was_late)

    @on
    def stand(self, message: Stand) -> None:  # noqa: ARG002
        """Run for leader, if there still is none."""
        self._candidacy.stand()

    @property
    def may_stand(self) -> bool:
        """Whether it may run for leader now."""
        return not (self._saving.is_full or self._snapshots.is_installing or self.is_busy) and self._candidacy.is_free

    @property
    def _may_tick(self) -> bool:
        return self.core.leadership is not None or (not self._is_patient and self.may_stand)

    def _arm(self) -> None:
        """Set the timer. The leaders of a process tick together, and share their frames.

        A group of one needs none, except to notice a disk that stalls.
        """
        raft = self.core
        if raft.leadership is None:
            if not self._candidacy.is_superseded:
                super()._arm()
        elif not raft.leadership.progress:
            if self._timer and not self._watches_disk:
                self.cancel(self._timer)
                self._timer = 0
            if not self._timer and (self._saving.is_writing or self._disk_trouble):
                self._watches_disk, self._timer_ns = True, self.now_ns() + STALLED_NS
                self._timer = self.after(STALLED_NS / 1e9, Tick())
        elif not self._timer or self._timer_ns > raft.now_ns + self.heartbeat:
            now_ns = self.now_ns()
            if self._timer:
                self.cancel(self._timer)
            self._timer_ns = now_ns - now_ns % self.heartbeat + self.heartbeat
            self._timer = self.after((self._timer_ns - now_ns) / 1e9, Tick())
