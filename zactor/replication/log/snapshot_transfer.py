"""The snapshots of one member: taken to shorten its log, sent to peers that lag, and received from a leader.

A large state takes seconds to write, and a member that stopped for so long would cause an election. So the member holds
still only while it freezes the state and switches to the next journal. Then the snapshot is written beside all other
work. A machine that cannot freeze its state is read into memory during that hold, in slices between which heartbeats
go on.

A receiver, too, goes on as before until the last chunk has come. The receiver ignores the other peers only while
checking the file and replacing the state. The parts that differ between Raft and Paxos are behind the protocol
`Cutting`.

A transfer begins with an empty chunk, whose answer says where to go on. So nothing is sent to a receiver that refuses,
and a transfer that broke off goes on where it was. The size of the chunks follows the speed of the path.

The receiver checks the file only at its end, so one wrong byte costs the whole transfer. On a slow path the sender
therefore reads each chunk twice. If the file is damaged all the same, the sender writes a new one from its state.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Generator, Iterator
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Protocol, TypeVar, cast

from zactor.context import ClusterClock
from zactor.errors import DiskFull, Failure, Refused
from zactor.kernel.asking.cancelling import finish_anyway
from zactor.message import Message, Ref
from zactor.replication.consensus.inflight import slowest_ns
from zactor.replication.consensus.laggards import Laggards
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.machine_guard import MachineBug
from zactor.replication.log.logfiles import LogFiles, SnapshotHead
from zactor.replication.log.snapshots import UnusableTransfer, read_until_alike
from zactor.replication.members.roster import Roster

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

CHUNK_SIZE = 1 << 20
CHUNK_SIZE_FIRST = 256 << 10
CHUNK_SIZE_MIN = 32 << 10

CHUNK_NS = 1_500_000_000
"""The next chunk is twice as large after one that took less than this, and half as large after twice this time."""

CHUNK_S = 5.0
"""Seconds that a chunk may take to the disk of its receiver, besides its time on the slowest allowed path."""

SHARE = 2
"""A journal grows to at least half the size of the last snapshot.

Else a large state would be rewritten all the time.
"""

JOURNAL_SIZE_MAX = 512 << 20
"""Bytes of a journal after which a snapshot is taken in any case, since the log is in memory, too."""

SLICE_NS = 5 * 10**6
"""About the time for which a machine's parts are read without a pause."""

SLICE_PARTS_MAX = 1_024

SLICE_PAUSE_S = 0.001
"""The pause between two slices, in which the process reads its sockets."""

H = TypeVar("H", bound=SnapshotHead)


class DamagedSnapshot(Refused):
    """The file that a member has received fails its checks, so the file of its sender may be damaged."""


DamagedSnapshot.wire = "entities.DamagedSnapshot"  # a wire name never changes
Failure.by_wire[DamagedSnapshot.wire] = DamagedSnapshot


class TakeSnapshot(Message[None]):
    """A timer message: the journal is long."""


class SendSnapshot(Message[None]):
    """A message to oneself: a peer needs the snapshot."""

    peer: str


class SnapshotPart(Protocol):
    """A message with a chunk of a snapshot."""

    @property
    def number(self) -> int:
        """The sender's number for the snapshot."""

    @property
    def offset(self) -> int:
        """The place of the chunk in the snapshot's file."""

    @property
    def size(self) -> int:
        """The bytes of the whole file."""

    @property
    def data(self) -> bytes:
        """The bytes of the chunk."""


class Cutting(Protocol[H]):
    """The algorithm's side of snapshots: how Raft or Paxos cuts its log at a snapshot."""

    rule: str
    """The paper's section on snapshots, for log events."""

    def head(self) -> H:
        """Return the head of a snapshot of the machine as it is now."""

    async def switch(self, head: H) -> None:
        """Go on in the next journal, with the entries after the snapshot `head`. Raises `DiskFull`."""

    def compact(self, index: int) -> None:
        """Discard the log up to about `index`, which a durable snapshot replaces."""

    def chunk(self, number: int, offset: int, size: int, data: bytes) -> Message[int] | None:
        """Return the message for a chunk, or None if this peer no longer leads."""

    def target(self, name: str) -> Ref[Any]:
        """Return the ref of the member that the core calls `name`. Raises `Refused`."""

    def ended(self, name: str, *, is_sent: bool) -> None:
        """Note that the snapshot was sent to a peer, or could not be."""

    async def install(self, source: str) -> None:
        """Load a complete snapshot. No peer is heard meanwhile. Raises `UnusableTransfer`, `DiskFull`."""


class Snapshots(Generic[H]):
    """Takes, sends and receives the snapshots of one member.

    `is_reading`: the machine's parts are being read into memory. `is_installing`: the state is being replaced.

    The three jobs share the log's files, so they run in interleaved handlers under these rules. Taking begins only
    while nothing is taken, sent or installed. Installing begins only while nothing is taken or installed. Sending may
    begin at any time, and fails if its file goes. Each flag is set without an `await` since its check.

    `nodes/entities/merging.py` has a subclass whose state is not in memory. It overrides `retried_errors`,
    `is_journal_long`, `write_state` and `on_written`, extends `look` and `take`, and writes no field of this class.
    """

    retried_errors: ClassVar[tuple[type[Exception], ...]] = (DiskFull, MachineBug)
    """The errors of `write_state` after which `take` tries again later."""

    def __init__(
        self,
        actor: Member[Core],
        cell: Cell,
        storage: LogFiles[H],
        log: Cutting[H],
        roster: Roster,
        digests: Digests,
        laggards: Laggards,
    ) -> None:
        self._actor = actor
        self._cell = cell
        self._roster = roster
        self._digests = digests
        self._laggards = laggards
        self._storage = storage
        self._log = log
        self._is_taking = False
        self._due = 0  # after a failure: the bytes of journals at which to try again
        self._storing = 0  # chunks that are in flight to the disk
        self._sending: dict[str, bool] = {}  # by peer: whether the core has asked again during the transfer
        self._is_asked_for = False  # an operator wants the snapshot that is being taken
        self._keeps_entries = True
        self._must_rewrite = False
        self._damaged: dict[tuple[str, int, int], DamagedSnapshot] = {}  # the last refusal, by sender, number and size
        self.is_reading = False
        self.is_installing = False

    # --- taking
    def look(self) -> None:
        """Begin a snapshot if the journal is long. Wait while the last snapshot is being sent: its file would go."""
        is_due = self._must_rewrite or (self.is_journal_long and self._storage.grown > self._due)
        guard = self._actor.sessions.guard
        if is_due and not self._is_busy and guard.halt is None and not guard.unproven:
            self._must_rewrite = False
            self._is_taking = True
            self._actor.after(0.0, TakeSnapshot())

    def rewrite(self, *, keeps_entries: bool = True) -> None:
        """Take a snapshot as soon as possible, however short the journal is. `take_now` explains `keeps_entries`."""
        self._keeps_entries &= keeps_entries
        self._must_rewrite = True
        self.look()

    def take_over_rewrites(self) -> None:
        """Let the snapshot that begins now serve all calls of `rewrite` so far."""
        self._must_rewrite = False

    @property
    def is_journal_long(self) -> bool:
        """Whether the journal is long enough for a snapshot."""
        usual = max(self._actor.snapshot_bytes, self._storage.snapshot_size // SHARE)
        return self._storage.grown > min(usual, JOURNAL_SIZE_MAX)

    @property
    def is_active(self) -> bool:
        """Whether a snapshot is being taken, sent or stored."""
        return self._is_taking or bool(self._sending) or self.is_installing or bool(self._storing)

    @property
    def _is_busy(self) -> bool:
        return self._is_taking or bool(self._sending) or self.is_installing or self._actor.saving.is_full

    async def take(self) -> None:
        """Write the present state to a snapshot. The log goes on meanwhile."""
        try:
            await self._write()
            self._due = 0
        except self.retried_errors as error:
            # Nothing is lost, since the journals stay. Try again when they have grown as much again.
            self._due = self._storage.grown + self._actor.snapshot_bytes
            self._actor.log.warning("snapshot_failed", because=str(error))

    async def take_last(self) -> None:
        """Take a snapshot at the member's stop, which has ended all transfers and any other snapshot."""
        if not self._actor.saving.is_full:
            await self.take()

    async def take_now(self, *, keeps_entries: bool = True) -> int:
        """Take a snapshot on request. Return its index. Raises `Refused`, `DiskFull`.

        Without `keeps_entries`, `keep_bytes` counts as 0. A new peer then gets the snapshot, and not the commands.
        """
        with self.reserved():
            finish_anyway(self._cell.kernel)  # the journal must not be left half switched
            self._keeps_entries &= keeps_entries
            try:
                return await self._write()
            except MachineBug as bug:
                raise Refused(f"no snapshot was taken: {bug}") from bug

    @contextlib.contextmanager
    def reserved(self) -> Iterator[None]:
        """Let only the block take a snapshot, and nobody install one. Raises `Refused`."""
        if not self._actor.has_group:
            raise Refused("cannot take a snapshot: this peer has no group yet; try again when it has joined a group")
        if self._actor.saving.is_full:
            raise Refused("the disk of this peer is full; free some space first")
        if self._is_busy:
            raise Refused("this peer is already taking, sending or installing a snapshot; try again when it is done")
        self._is_taking = True
        self._is_asked_for = True
        try:
            yield
        finally:
            self._is_taking = False
            self._is_asked_for = False

    async def copy_state(self) -> tuple[int, list[bytes]]:
        """Within `reserved`: return the index and the parts of a new snapshot. Raises `MachineBug`, `DiskFull`."""
        async with self._actor.saving.hold():
            parts = await self._freeze()
            index = self._actor.applied_index
        return index, await self.read_all(parts)

    async def read_all(self, source: Generator[bytes]) -> list[bytes]:
        """Return all items of `source`, and let the member handle its mail meanwhile."""
        return list(await _read_in_slices(self._actor, ClusterClock(self._cell), source))

    @property
    def keep_bytes(self) -> int:
        """The bytes of entries that stay in the log behind the snapshot that is being taken.

        For a peer that is catching up, as many stay as the snapshot has. Else the peer could need one snapshot after
        the other, although its link is faster than the new writes.
        """
        if not self._keeps_entries:
            return 0
        if self._laggards.behind:
            return max(self._actor.keep_bytes, min(self._storage.snapshot_size, JOURNAL_SIZE_MAX))
        return self._actor.keep_bytes

    async def _write(self) -> int:
        storage = self._storage
        because = f"journal of {storage.grown} bytes"
        try:
            index = await self.write_state(self._log)
        except self.retried_errors as error:
            if isinstance(error, DiskFull | MachineBug):
                await storage.give_up_snapshot()
            self.on_written(str(error))
            raise
        finally:
            self._is_taking = False
            self._keeps_entries |= not self._must_rewrite
        size = storage.snapshot_size
        self._actor.log.info("snapshot_taken", index=index, bytes=size, because=because, rule=self._log.rule)
        self.on_written("")
        return index

    def on_written(self, failure: str) -> None:
        """Let a subclass hear that a snapshot has ended. `failure` is "" if the older files are gone."""

    async def write_state(self, log: Cutting[H]) -> int:
        """Switch the journal, write the snapshot, compact the log, and return the index. Raises `retried_errors`."""
        actor = self._actor
        storage = self._storage
        await storage.prepare()
        with contextlib.ExitStack() as frozen:
            async with actor.saving.hold():
                parts = frozen.enter_context(contextlib.closing(await self._freeze()))
                head = log.head()
                await log.switch(head)
            await storage.write_snapshot(head, parts)
        log.compact(head.index)
        return head.index

    async def _freeze(self) -> Generator[bytes]:
        """Return the parts of the present state. Nothing may be applied meanwhile. Raises `MachineBug`."""
        sessions = self._actor.sessions
        if sessions.guard.halt is not None:
            raise sessions.guard.halt
        if sessions.guard.unproven:
            raise MachineBug(sessions.machine, "snapshot", f"has to wait, since {sessions.guard.unproven}")
        seal = self._digests.seal(is_asked_for=self._is_asked_for)
        is_at_once = sessions.guard.freezes
        self.is_reading = not is_at_once
        of_machine = None
        try:
            if not is_at_once:
                of_machine = await _read_in_slices(self._actor, ClusterClock(self._cell), sessions.guard.snapshot())
        finally:
            self.is_reading = False
        return cast("Generator[bytes]", sessions.snapshot(seal, of_machine))

    # --- sending
    def send(self, name: str) -> None:
        """Begin to send the snapshot to a peer that needs it."""
        is_sending = name in self._sending
        self._sending[name] = is_sending
        if not is_sending:
            self._actor.after(0.0, SendSnapshot(peer=name))

    async def send_to(self, name: str) -> None:
        """Send the snapshot to a peer, with one chunk in flight at a time. Replace a file that arrives damaged."""
        try:
            await self._send_chunks(name)
        except Failure as error:
            self._actor.log.info("snapshot_not_sent", to=name, because=str(error))
            self._log.ended(name, is_sent=False)
            self._must_rewrite |= isinstance(error, DamagedSnapshot)
        else:
            self._log.ended(name, is_sent=not self._sending[name])
        finally:
            del self._sending[name]
        if self._must_rewrite:
            self.look()

    async def _send_chunks(self, name: str) -> None:
        actor = self._actor
        storage = self._storage
        target = self._log.target(name)
        number = storage.snapshot_number
        size = storage.snapshot_size
        actor.log.info("snapshot_sent", to=name, number=number, bytes=size, rule=self._log.rule)
        offset = await self._send_chunk(target, self._log.chunk(number, 0, size, b""), CHUNK_SIZE_FIRST)
        chunk_size = min(CHUNK_SIZE_FIRST, CHUNK_SIZE)
        while offset < size:
            if storage.grown > 2 * JOURNAL_SIZE_MAX:
                raise Refused(
                    "stopped sending the snapshot: the log has grown too much during the transfer, so a newer "
                    "snapshot is needed"
                )
            began_ns = actor.now_ns()
            read = partial(storage.read_chunk, number, offset, chunk_size)
            is_path_fast = chunk_size == CHUNK_SIZE
            data = await (read() if is_path_fast else read_until_alike(read))
            chunk = self._log.chunk(number, offset, size, data) if data else None
            offset = await self._send_chunk(target, chunk, len(data))
            chunk_size = _next_chunk_size(chunk_size, actor.now_ns() - began_ns)

    async def _send_chunk(self, target: Ref[Any], chunk: Message[int] | None, size: int) -> int:
        """Send a chunk that may wait for `size` bytes on its way. Return the offset that the receiver wants next."""
        if chunk is None:
            raise Refused("cannot send the snapshot: this peer is no longer the leader, or has a newer snapshot")
        timeout_s = CHUNK_S + slowest_ns(size) / 1e9
        return await self._actor.ask(target, self._roster.stamped(chunk), timeout_s=timeout_s)

    # --- installing
    def check(self) -> None:
        """Check whether a chunk can be stored now. Raises `Refused`."""
        if self._actor.sessions.guard.halt is not None:
            raise self._actor.sessions.guard.unavailable()
        if not self._actor.has_group or self._is_taking or self.is_installing:
            raise Refused(
                f"cannot receive a snapshot now: {self._actor.ref.name} has no group yet, or is busy with another "
                "snapshot"
            )

    async def take_chunk(self, chunk: SnapshotPart, source: str) -> int:
        """Store a chunk from a leader that this peer follows. Return the offset of the next one.

        Raises `Refused`, `DiskFull`. The check of a large file may outlast the sender's timeout. So the sender's next
        attempt gets the refusal, too.
        """
        identity = source, chunk.number, chunk.size
        if identity in self._damaged:
            raise self._damaged.pop(identity)
        self._storing += 1
        try:
            wanted = await self._storage.take_chunk(identity, chunk.offset, chunk.data)
        finally:
            self._storing -= 1
        if wanted == chunk.size and not self.is_installing and not self._is_taking:
            self.is_installing = True
            finish_anyway(self._cell.kernel)  # a large state takes longer than its sender waits
            try:
                await self._log.install(source)
            except UnusableTransfer as error:
                self._damaged = {identity: DamagedSnapshot(str(error))}
                raise DamagedSnapshot(str(error)) from None
            finally:
                self.is_installing = False
        return wanted


async def _read_in_slices(actor: Member[Core], clock: ClusterClock, source: Generator[bytes]) -> Iterator[bytes]:
    """Read all parts, and let the member handle its mail about every `SLICE_NS`."""
    parts: deque[bytes] = deque()
    count = 2
    with contextlib.closing(source):
        while True:
            began_ns = clock.raw_ns()
            some = list(islice(source, count))
            parts += some
            if len(some) < count:
                return (parts.popleft() for _ in range(len(parts)))  # frees each part when it is written
            is_quick = clock.raw_ns() - began_ns < SLICE_NS
            count = min(2 * count, SLICE_PARTS_MAX) if is_quick else max(1, count // 2)
            await actor.sleep(SLICE_PAUSE_S)


def _next_chunk_size(size: int, took_ns: int) -> int:
    if took_ns < CHUNK_NS:
        size *= 2
    elif took_ns > 2 * CHUNK_NS:
        size //= 2
    return min(CHUNK_SIZE, max(CHUNK_SIZE_MIN, size))
