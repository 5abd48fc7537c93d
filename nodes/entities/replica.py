"""A Raft peer whose state is the table of one shard. While it serves, the host of its process runs the shard.

It replicates effects: its log has changes of rows, and it never runs users' code. The Raft term is the fence: the host
gets a `LeaderStore` for one term, and discards the shard when that ends. A subclass says who is in the group.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, ClassVar

from nodes.raft.actor import RaftPeer
from nodes.raft.core import RaftReady
from nodes.raft.members import Members
from nodes.raft.membership import Joining
from nodes.raft.messages import StandAlone, Survived
from nodes.raft.regrouping import RaftRegrouping
from nodes.raft.storage import RaftDiskState
from zactor.actor import on
from zactor.entities.store import ELECTION_TIMEOUT_NS, HEARTBEAT_NS, NotCached, RowChanges, ShardHost, host_of, wake
from zactor.errors import Corrupt, Refused
from zactor.message import Message, Ref
from zactor.replication.bootstrap import Founding
from zactor.replication.identity import finish_setting_aside
from zactor.replication.logfiles import UnusableLog
from zactor.replication.messages import Recover
from zactor.replication.regrouping import Regrouping
from zactor.replication.routine_log import RoutineLog
from zactor.replication.service import Service
from zactor.units import ByteSize, Duration, format_size

from .blocks import RowBlock, describe_damage
from .merging import ShardCutting, ShardSnapshots
from .pacing import CommitPacer, pacer_of, rest
from .patches import BlockPatch
from .records import RecordService
from .storage import WINDOW_SIZE, ShardStorage, machine_name
from .table import RowTable

KEEP_BYTES_MAX = 1 << 20
"""Bytes of merged entries that stay in memory for a copy that lags a little."""

SHARD_SIZE_MAX = 1 << 30
"""Bytes of a shard's file. Beyond them its journal, which is in memory, has more than 64 MiB, and moves take long."""

REPAIR_LOOK_S = 0.005
"""Seconds between two looks of a scan that waits for the repair of a block."""

FULL = "its disk is full; it goes on when there is free space"
STALLED = "its disk has stalled"


class FetchBlocks(Message[None]):
    """A timer message: read the blocks that scans have missed."""


class ShardReplica(RaftPeer):
    """One copy of the shard `shard`. It is a descendant of the cell whose shell is the `ShardHost`."""

    peers: ClassVar[tuple[()]] = ()  # type: ignore[misc]
    machine: str = ""
    shard: int = 0
    heartbeat: Duration = HEARTBEAT_NS
    election_timeout: Duration = ELECTION_TIMEOUT_NS
    keep_bytes: ByteSize = KEEP_BYTES_MAX

    _storage: ShardStorage
    _service: RecordService
    _snapshots: ShardSnapshots
    _host: ShardHost
    _pacer: CommitPacer
    _store: LeaderStore | None = None
    _misses: list[tuple[LeaderStore, NotCached, Callable[[], None]]]
    _damage: set[str]
    _is_woken: bool

    async def on_start(self) -> None:
        """Open the files, and go on in the group or look for it. Raises `Corrupt`, `UserError`."""
        self.log = RoutineLog(self._cell)
        self._host = host = self.find_host()
        self._pacer = pacer_of(host)
        self._is_claiming_name = self._is_woken = False
        self._misses = []
        self._damage = set()
        self.snapshot_bytes = host.snapshot_bytes
        self.keep_bytes = min(self.keep_bytes, host.snapshot_bytes >> 2)
        self.machine = machine_name(self.shard, host.sharding.shards, is_keyed=self._is_keyed)
        world = self._cell.kernel.world
        self._storage = ShardStorage(self.disk, self.machine, host.snapshot_bytes, world, self._merge_met_damage)
        self._joining = self.new_joining()
        self._regrouping = self.new_regrouping()
        self.set_up(self.others_at_start(), self.service(), self._storage, ShardCutting(self, self._storage))
        try:
            await finish_setting_aside(self.disk)
            await self.find_group(self._joining, await self._storage.open())
        except UnusableLog as error:
            if host.sharding.copies > 1:
                raise
            raise Corrupt(f"{error.finding}; bring back a save with: zactor restore") from None

    def on_stop(self) -> None:
        """End the shard, if it runs."""
        self._end_store("its copy stops")

    # --- for a subclass
    def find_host(self) -> ShardHost:
        """Return the shell of its process."""
        return host_of(self)

    def new_joining(self) -> Joining:
        """Return the part that finds or forms the group."""
        return Joining(self, self._storage)

    def new_regrouping(self) -> Regrouping[Any]:
        """Return the part that changes the members."""
        return RaftRegrouping(self)

    def others_at_start(self) -> Iterable[Ref[Any]]:
        """Return the other copies, as far as they are known before the files are read."""
        return ()

    def wants_other_leader(self, because: str) -> None:
        """End the term soon: the shard cannot run here."""
        self.step_down(because)

    def is_damaged(self, because: str) -> None:
        """Handle a damaged block that cannot be repaired by itself. It was logged."""

    def begin_repair(self) -> bool:
        """Ask the other copies for the rows of the damaged blocks, if that is possible. Return whether it is."""
        return False

    def note_repair(self) -> None:
        """Note that the damage has changed. The shard cannot run without a vital block."""
        if self.table.vital_loss:
            self.step_down(self.table.vital_loss)

    def rewrite(self) -> None:
        """Write a new sorted file and begin a new journal, since one of them is damaged."""
        self._snapshots.rewrite()

    @property
    def can_rejoin(self) -> bool:
        """Whether other copies have the rows. If not, the keys of a damaged block fail, and the shard goes on."""
        return self._core is not None and any(name != self._core.me for name in self._core.members.voters)

    async def found(self, members: Members) -> RaftDiskState:
        """Begin the files of a new group, with the rows that are to be imported. Raises `DiskFull`, `Corrupt`."""
        return await self._storage.found(members)

    def step_down(self, because: str) -> None:
        """Stop leading, and end the shard. Call it in a turn of this actor."""
        if self._core is not None and self._core.leadership is not None:
            self._end_store(because)
            self._core.follow("", because=because, rule="a shard runs for one term")

    # --- what its parts and others may see
    @property
    def host(self) -> ShardHost:
        """The shell of its process."""
        return self._host

    @property
    def _is_keyed(self) -> bool:
        cell = self._cell
        while cell.parent is not None:
            cell = cell.parent
        return bool(getattr(cell.kind._durability, "is_keyed", False))

    @property
    def storage(self) -> ShardStorage:
        """Its files."""
        return self._storage

    @property
    def table(self) -> RowTable:
        """The rows, with all entries up to `applied_index`. For reading only."""
        return self._storage.table

    @property
    def records(self) -> RecordService:
        """The records that are on their way into the log."""
        return self._service

    @property
    def oversize(self) -> str:
        """The warning for a file above the limit of a shard, or "". Nothing is refused for that."""
        size = self._storage.snapshot_size
        if size <= SHARD_SIZE_MAX:
            return ""
        fix = "erase entities, or deal the keys to more shards with `zactor save` and `zactor restore`"
        return (
            f"shard {self.shard} has {format_size(size)}, and should have {format_size(SHARD_SIZE_MAX)} at most; {fix}"
        )

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Warn also of damaged blocks."""
        found = super().early_warnings(down)
        return found | ({"state_damaged": self.block_damage} if self.block_damage else {})

    @property
    def block_damage(self) -> str:
        """The reason why some rows cannot be read, and what brings them back; or ""."""
        damage = self.table.first_gap
        is_open = self.can_rejoin and not all(
            patch.is_final or block.is_lost for block, patch in self.table.patches.items()
        )
        remedy = "another copy gives them" if is_open else "they are erased, or a save is restored"
        return damage and f"{damage}; its keys fail until {remedy}"

    # --- in the place of a peer's clients
    def service(self) -> Service:
        """Return a service without records."""
        return RecordService(self)

    def _begin_empty(self, service: Service) -> None:
        self._end_store("its log is given up")
        super()._begin_empty(service)
        self._snapshots = ShardSnapshots(self, *self._files)
        self._damage = set()

    async def find_group(self, founding: Founding[Any, Any], found: Any) -> None:
        """Go on with the state from the disk, or join again. There are no sessions, and so no timer for them."""
        self._founding = founding
        await founding.start(found)

    def check_writable(self) -> None:
        """Refuse the sessions of clients."""
        raise Refused(f"{self.ref.name} is a copy of a shard, and has no sessions; ask the entity")

    @on(interleave=True)
    async def stand_alone(self, message: StandAlone | Recover) -> Survived:  # noqa: ARG002
        """Go on as the only member of a new lineage. Raises `Refused`, `DiskFull`."""
        await self._joining.recover(self._stand_alone)
        return Survived(self.core.log.last_index - 1, 0)

    # --- the term
    def serve(self) -> None:
        """Let the host run the shard: all is applied that was committed before this copy led."""
        super().serve()
        self._store = LeaderStore(self)
        self._host.begin(self._store)

    def has_stopped_serving(self) -> bool:
        """Check whether it still leads in the same term. If not, end the shard."""
        has_stopped = super().has_stopped_serving()
        if has_stopped:
            self._end_store(str(self.not_leader()))
        return has_stopped

    def _end_store(self, because: str) -> None:
        store = self._store
        self._store = None
        if store is not None:
            self._service.discard()
            self.table.fetched.clear()
            self._host.end(store, because)

    # --- for its store; these are called in the turns of other actors
    def keep(self, store: LeaderStore, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record with all others that wait, when it is this shard's turn."""
        if not self._service.keep(changes, done):
            return  # it goes with one before it, or after the batch in flight
        if self._pacer.ask(self._cell.kernel, partial(self._commit_soon, store)):
            self._commit()

    def commit_after_rest(self, began_ns: int) -> None:
        """Commit the records that have come during a commit which began then, and has ended now."""
        assert self._store is not None, "its records end with it"
        rest(self._cell.kernel, began_ns, partial(self._commit_soon, self._store))

    def _commit_soon(self, store: LeaderStore) -> None:
        if store.is_open:
            wake(self, lambda: self._commit() if store.is_open else None)

    def _commit(self) -> None:
        """Let the waiting records into the log. A group of one commits them before this returns, if it can."""
        raft = self.core
        service = self._service
        service.may_propose = True
        is_alone = raft.leadership is not None and not raft.leadership.progress
        if not is_alone or raft.log.last_index != self.applied_index or not self._may_save_now:
            self._wake()
            return
        service.propose(self.order, None)
        ready = raft.ready()
        if self._save_now(ready):
            self.apply(raft.ready())
        else:
            super().save(ready)
            self._arm()

    @property
    def _may_save_now(self) -> bool:
        saving = self._saving
        return not (saving.is_writing or saving.is_held or saving.is_full)

    def _save_now(self, ready: RaftReady) -> bool:
        raft = self.core
        save = ready.save
        if save is None or save.first_index <= self._saved_index or not self._storage.save_now(raft.hard_state, save):
            return False
        self._saved_index = save.first_index + len(save.entries) - 1
        raft.persisted(save.number)
        return True

    def save(self, ready: RaftReady) -> None:
        """Make hard state and entries durable: a follower at once if it can, since its leader waits."""
        raft = self.core
        is_follower = raft.leadership is None and raft.election is None
        if ready.save is not None and not (is_follower and self._may_save_now and self._save_now(ready)):
            super().save(ready)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed that this copy leads."""
        raft = self.core
        reads = self._service.reads
        if raft.leadership is not self._served:
            return  # the shard ends in the next turn of this actor
        if raft.members.voters == (raft.me,) and not raft.members.outgoing and reads.is_idle:
            done()
        else:
            reads.confirm(done)
            self._wake()

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            wake(self, self._woken)

    def _woken(self) -> None:
        self._is_woken = False

    def fetch(self, store: LeaderStore, miss: NotCached, done: Callable[[], None]) -> None:
        """Read the blocks that a scan has missed, in a turn of this actor."""
        if not self._misses:
            self.after(0.0, FetchBlocks())
        self._misses.append((store, miss, done))

    @on(interleave=True)
    async def fetch_blocks(self, message: FetchBlocks) -> None:  # noqa: ARG002
        """Read the blocks of all scans that wait."""
        misses = self._misses
        self._misses = []
        for store, miss, done in misses:
            await self._fetch(store, *miss.args)
            if store.is_open:
                done()

    async def _fetch(self, store: LeaderStore, file: str, blocks: list[RowBlock]) -> None:
        table = self.table
        reader = self._storage.reader(file, WINDOW_SIZE if len(blocks) > 2 else 0)
        fetched = {}
        for block in blocks:
            content = b"" if block in table.patches else table.fetched.get(block) or await reader.read(block)
            if table.file != file or not store.is_open:
                return  # a merge has replaced the file, so the scan begins again
            if block.is_in(content):
                fetched[block] = content
            elif block not in table.patches:
                self.met_damage(block)
        while store.is_open and any(block in table.patches and table.patches[block].is_awaited for block in blocks):
            await self.sleep(REPAIR_LOOK_S)
        if store.is_open:
            table.fetched.update(fetched)

    # --- damage
    def met_damage(self, block: RowBlock) -> bool:
        """Handle a damaged block that has no whole twin. Return whether other copies may have its rows.

        A copy that cannot ask them for those rows stops leading, and is replaced.
        """
        table = self.table
        can_rejoin = self.can_rejoin
        because = describe_damage(self.table.file, block)
        is_repaired = can_rejoin and self.begin_repair()
        if block not in table.patches:
            table.set_patch(block, BlockPatch({}, [block.span], is_awaited=is_repaired))
            rule = "the shard stops" if block.is_vital else "its keys fail, and no others"
            if can_rejoin:
                rule = "other copies give its rows" if is_repaired else "it rejoins"
            self.log.error("block_damaged", shard=self.shard, because=because, rule=rule)
        if not is_repaired:
            self._damage.add(because)
            if can_rejoin or block.is_vital:
                self.step_down(because)  # in its next term the shard cannot be loaded, and says why
            self.is_damaged(because)
        return can_rejoin

    def _merge_met_damage(self, block: RowBlock) -> None:
        if self.met_damage(block):
            raise Corrupt(describe_damage(self.table.file, block))


class LeaderStore:
    """The `ShardStore` of one term. After the term it does nothing, and calls no `done`."""

    def __init__(self, copy: ShardReplica) -> None:
        self._copy = copy
        self.shard = copy.shard
        self.term = copy.core.term
        self.scan = copy.table.scan

    @property
    def is_open(self) -> bool:
        """Whether its term lasts, and its copy has not failed."""
        copy = self._copy
        return copy._store is self and copy._cell.actor is copy

    @property
    def trouble(self) -> str:
        """The reason why records wait, or ""."""
        no_space = self._copy.no_space if self.is_open else None
        if no_space is None:
            is_stalled = self.is_open and self._copy.saving.pace.trouble(self._copy._cell.kernel.now_ns) == "stalled"
            return STALLED if is_stalled else ""
        return FULL if self._copy.without_free_space == [self._copy.ref.name] else str(no_space)

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Read what a `scan` has missed, and keep it until `release`."""
        if self.is_open:
            self._copy.fetch(self, miss, done)

    def release(self) -> None:
        """Free the blocks that were fetched."""
        if self.is_open:
            self._copy.table.fetched.clear()

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record. `done` may be called before this returns."""
        if self.is_open:
            self._copy.keep(self, changes, done)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed, after now, that this process leads."""
        if self.is_open:
            self._copy.confirm(lambda: done() if self.is_open else None)

    def hand_over(self, because: str) -> None:
        """End the term soon, and let another copy lead if there is one."""
        if self.is_open:
            wake(self._copy, lambda: self._copy.wants_other_leader(because) if self.is_open else None)
