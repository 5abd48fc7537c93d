"""The store keeps the entries of all durable actors of one process, with one sync for all records that wait.

A sync is slow, and with a journal for each actor, a thousand actors would need a thousand syncs. So the records that
arrive during one sync form the next batch (group commit). A failed sync ends the process: a second sync could report
success for data that the operating system has dropped.

The store is a hidden actor that gets no messages: a shell calls a method, and gets a `Wait`. A *record* is the changes
of one actor's entries. Two rules hold: records reach the disk in the order of the calls, and a wait of `keep` ends only
after the sync of its record. Begin with `_work`.

The store also owns the file of the crash marker, because it is the one object that all durable actors of a process
share. `strikes.py` explains the marker, and only `_recover` and the methods that it calls touch it here.

The store is not recorded, and never runs in a replay: there the results of its waits are recorded inputs of the actor.
"""

from __future__ import annotations

from typing import Any

from zactor.actor import Actor
from zactor.errors import Corrupt, DiskFailed, DiskFull, Refused
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.formats.timeline import SYNC, note_wait
from zactor.kernel.scheduler import Kernel
from zactor.message import encode
from zactor.stateful.durable.entries import STRIKES, Changes
from zactor.stateful.durable.journals import Batch, Journals
from zactor.stateful.durable.migration import Ownership
from zactor.stateful.durable.parked import SUSPECTS_MAX
from zactor.stateful.durable.strikes import CRASH_MARKER
from zactor.storage.journal import LostEnd
from zactor.storage.length import choices_when_alone
from zactor.storage.statefolder import durable_folder
from zactor.system.checksum import crc32c
from zactor.world import Map

SNAPSHOT_BYTES_MIN = 1 << 10
SNAPSHOT_BYTES = 16 << 20
"""Bytes of records after which a snapshot begins, unless the last snapshot is larger."""


class DurableStore(Actor):
    """The store of one process."""

    def __init__(self) -> None:
        self.crash_marker: Any = bytearray(CRASH_MARKER.size)
        """The memory in which the shells name the message whose handler runs. Its last byte is 0 between handlers.

        `_recover` replaces it by the mapped file. No handler runs before that, since each actor waits for `load`.
        """
        self.journals = Journals(self, SNAPSHOT_BYTES)
        self._ownership = Ownership(self, self.journals)
        self._batch: Batch = []
        """The records that the journals have not got yet, in order. `_work` takes all of them at once."""
        self._syncing: list[Wait] = []
        """The waits of `keep` whose records are in `_batch`. `_work` takes them together with that batch."""
        self._loading: list[Wait] = []
        """The waits of `load`. They end after `_batch` is written, so a restarted actor reads all its own records."""
        self._idle: Wait | None = None
        """The wait in which `_work` sleeps, or None.

        While it is set, recovery is over, no write is in progress, and the three lists above are empty. So whoever adds
        to a list calls `_wake`, and only an idle store may write a record at once without overtaking another.
        """
        self._has_planned_snapshot = False
        """Whether the timer of `plan_snapshot` is set."""

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert len(self._syncing) <= len(self._batch), "a wait for a sync is taken together with its record"
        if self.is_idle:
            assert not self._batch, "the store does not sleep while a record waits"
            assert not self._loading, "the store does not sleep while an actor waits for its state"
            assert not self.journals.is_copying, "the store does not sleep during a snapshot"
            assert not self.crash_marker[-1], "the crash marker blames no message between two handlers"

    @property
    def is_idle(self) -> bool:
        """Whether the journals are recovered, and all records are synced."""
        return self._idle is not None

    @property
    def trouble(self) -> str:
        """The reason why records wait, or ""."""
        return self.journals.trouble

    def load(self, cell: Cell) -> Wait:
        """Return a wait for the encoded entries of an actor."""
        return self._wait(cell, self._loading)

    def keep(self, cell: Cell, changes: Changes) -> Wait:
        """Store a record, and return a wait that ends when the record is durable."""
        kernel = cell.kernel
        is_alone = self._idle is not None and not (kernel.queue or cell.mailbox)  # no record could share its sync
        if is_alone and self.journals.write_now([(cell.name, changes)]):
            wait: Wait = kernel.waits.wait(cell)
            kernel.settle(wait, None, None)  # `write_now` has synced already
            return wait
        self._batch.append((cell.name, changes))
        wait = self._wait(cell, self._syncing)
        note_wait(wait, SYNC)
        return wait

    def note(self, cell: Cell, changes: Changes) -> None:
        """Store a record for which nobody waits. It is merged into the last record if that is of the same actor."""
        last_name, last_changes = self._batch[-1] if self._batch else (None, None)
        if last_name == cell.name:
            self._batch[-1] = cell.name, {**(last_changes or {}), **changes}
        else:
            self._batch.append((cell.name, changes))
        self._wake()

    def plan_snapshot(self, span_ns: int) -> None:
        """Begin a snapshot after `span_ns`, unless one is planned already.

        A snapshot replaces the older journals, so values that were overwritten or deleted then leave the disk.
        """
        if not self._has_planned_snapshot:
            self._has_planned_snapshot = True
            kernel = self._cell.kernel
            kernel.waits.at(kernel.now_ns + span_ns, self._want_snapshot)

    def _want_snapshot(self) -> None:
        self._has_planned_snapshot = False
        self.journals.wants_snapshot = True
        self._wake()

    def _wait(self, cell: Cell, waits: list[Wait]) -> Wait:
        waits.append(cell.kernel.waits.wait(cell))
        self._wake()
        return waits[-1]

    def _wake(self) -> None:
        if self._idle is not None:
            self._cell.kernel.settle(self._idle, None, None)
            self._idle = None

    async def on_start(self) -> None:
        """Write batches for ever. An error ends the process, since the content of the disk is unknown then."""
        cell = self._cell
        try:
            await self._recover()
            while True:
                await self._work(cell.kernel)
        except Exception as error:
            hint = "; if this persists, restore a backup with: zactor restore" if isinstance(error, Corrupt) else ""
            name = Corrupt.__name__ if isinstance(error, Corrupt) else type(error).__name__
            if isinstance(error, LostEnd):
                hint = f"; {choices_when_alone()}"
            cause = error if isinstance(error, Refused | DiskFailed) else None
            cell.kernel.life.end(cell, f"state/{cell.folder}: {name}: {error}{hint}", cause)

    def on_stop(self) -> None:
        """Write the records that wait, so that a stop loses no message that was handled."""
        if self._batch:
            self.journals.write_last(self._batch)

    async def _recover(self) -> None:
        """Read the journals, and then store the strike that the last process may have left on the crash marker."""
        await self._map_crash_marker()
        await self._ownership.recover()
        await self.journals.recover()
        await self._store_strike()

    async def _map_crash_marker(self) -> None:
        """Map the file of the crash marker, which keeps its older name on the disk. Wait while the disk is full."""
        cell = self._cell
        while True:
            try:
                self.crash_marker = await cell.kernel.waits.operate(
                    cell, Map(cell.folder, "@slate", CRASH_MARKER.size), None
                )
                break
            except DiskFull as problem:
                await self.journals.wait_for_free_space(problem)
        self.journals.on_free_space()

    async def _store_strike(self) -> None:
        """If the last process died within a handler, note that message in the entries of its actor.

        The marker is cleared only after the sync. A crash in between stores the same count again, and so adds nothing.
        """
        checksum, source, number, strikes = CRASH_MARKER.unpack_from(self.crash_marker)
        if strikes:
            for name in [name for name in self.journals.states if crc32c(name.encode()) == checksum]:
                before = self.journals.states[name].get(STRIKES, [])[1 - SUSPECTS_MAX :]  # the oldest is forgotten
                await self.journals.write([(name, {STRIKES: [*before, (source, number, strikes)]})])
                self.log.warning("died_in_handler", actor=name, times=strikes)
            self.crash_marker[-1] = 0

    async def _work(self, kernel: Kernel) -> None:
        """Write and sync all waiting records as one batch, and only then settle the waits of the shells."""
        if not (self._batch or self._loading or self.journals.is_copying):
            self._idle = kernel.waits.wait(self._cell)
            await self._idle
        batch = self._batch
        syncing = self._syncing
        loading = self._loading
        self._batch = []
        self._syncing = []
        self._loading = []
        if batch or self.journals.is_copying:
            await self.journals.write(batch)  # returns after the sync
        for wait in syncing:
            kernel.settle(wait, None, None)
        if loading:
            await self._ownership.claim(dict.fromkeys(wait.cell.name for wait in loading if wait.is_pending))
        for wait in loading:
            # A replay needs the whole state. A ring records only the length and the checksum of long `bytes`, but it
            # records the content of a `bytearray`.
            kernel.settle(wait, bytearray(encode(self.journals.states.get(wait.cell.name))), None)


def store_of(kernel: Kernel, snapshot_bytes: int) -> DurableStore:
    """Return the store of a process, started by the first call. The lowest `snapshot_bytes` of all calls counts."""
    name = durable_folder(kernel.process)
    is_new = name not in kernel.cells
    if is_new:
        kernel.life.start_service(DurableStore, name)
    store = kernel.cells[name].actor
    assert isinstance(store, DurableStore)
    if is_new or snapshot_bytes < store.journals.snapshot_bytes:
        store.journals.snapshot_bytes = snapshot_bytes
    return store


def drop_former_values(actor: Actor, within_ns: int) -> None:
    """Remove the overwritten and deleted values of a durable actor from the disk, by a snapshot within `within_ns`.

    For an actor with copies this does nothing, since its shard removes such values by itself.
    """
    kernel = actor._cell.kernel
    cell = kernel.cells.get(durable_folder(kernel.process))
    if actor._cell.sharding is None and cell is not None and isinstance(cell.actor, DurableStore):
        cell.actor.plan_snapshot(within_ns)
