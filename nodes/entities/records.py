"""Puts the records of a shard into the Raft log, and applies committed entries to the table of each copy.

A shard runs ahead of the commit, so each record builds on all records before. A Raft peer refuses a client's change
when the disk is full or the leader changes. A shard could not undo one refused record in the middle. So records are
never refused: they wait in order until the log takes them, or the end of the term discards them all.

One *batch* is in flight at a time, with the changes of all records that waited. A batch that is too large for one entry
takes several entries in a row, and counts when the last one is applied.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

import msgspec

from nodes.raft.core import Raft
from zactor.errors import Failure, Refused
from zactor.replication.log.parts import decoded
from zactor.replication.member import Member
from zactor.replication.messages import NoSpace
from zactor.replication.protocols import InstalledHead
from zactor.replication.requests.reads import Reads
from zactor.replication.requests.replica import CallbackAnswer
from zactor.replication.requests.service import Service
from zactor.replication.statemachine import StateMachine
from zactor.stateful.entities.store import RowChanges

from .storage import ShardStorage
from .table import residue_of

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PART_SIZE = 1 << 20
"""Most bytes of changes in one entry."""

LAST = b"\0"
MORE = b"\1"
"""The first byte of an entry: the batch ends in this entry, or goes on in the next."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(dict[bytes, bytes | None]).decode


def bodies_of(changes: RowChanges) -> list[bytes]:
    """Return the bodies of the entries for these changes: mostly one."""
    content = _encode(changes)
    starts = range(0, len(content), PART_SIZE)
    return [(LAST if start == starts[-1] else MORE) + content[start : start + PART_SIZE] for start in starts]


class PartJoiner:
    """Joins the entries of the log to batches. `first_index` is the first entry of an unfinished batch, or 0."""

    def __init__(self) -> None:
        self.first_index = 0
        self._term = 0
        self._parts: list[bytes] = []

    def note_term(self, term: int) -> None:
        """Note the term of an entry. The parts that an earlier leader has not ended never count."""
        if term != self._term:
            self.first_index = 0
            self._term = term
            self._parts = []

    def take(self, index: int, term: int, body: bytes, known: RowChanges | None = None) -> RowChanges | None:
        """Return the changes of the batch that ends with this entry, or None. Raises `Corrupt`.

        A leader passes its own batch as `known`, and saves the decoding.
        """
        self.note_term(term)
        if body[:1] == MORE:
            self.first_index = self.first_index or index
            self._parts.append(body)
            return None
        parts = self._parts
        self._parts = []
        self.first_index = 0
        if known is None:
            content = b"".join([memoryview(part)[1:] for part in (*parts, body)])
            known = decoded(_decode, content, "an entry of the log has no changes of rows")
        return known


class _NoClients:
    """The state machine that the clients of a Raft peer see. A copy has none: only its own process uses the rows."""

    def events(self) -> list[object]:
        return []

    def digest(self) -> int:
        return 0

    def query(self, body: bytes) -> bytes:  # noqa: ARG002
        raise Refused("a shard cannot be queried directly; send the request to the entity")


class Confirmations(Reads):
    """The read barriers of a copy. Each joins the next round of heartbeats, as a follower's `read_index` does."""

    @property
    def is_idle(self) -> bool:
        """Whether no barrier waits."""
        return not (self._turn or self._rounds)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed that this copy leads; never, if it has stopped leading."""
        answer = CallbackAnswer(lambda outcome: None if isinstance(outcome, Failure) else done())
        self._turn.append((None, answer))


class _Batch(msgspec.Struct):
    """The changes of several records, with the function that each record calls after the commit."""

    changes: RowChanges
    dones: list[Callable[[], None]]


class RecordService(Service):
    """The records of one copy, in the place of the changes of clients.

    This class replaces how `Service` proposes and applies, and so counts `applied` and `applied_index` itself. It keeps
    the beginning and end of serving, and the read barriers. Sessions, digests and leases stay idle, with `_NoClients`.

    `propose` runs while the copy serves. `apply` gets each committed command in order, and `has_applied` follows
    on each series of them.

    If records wait at the end of a commit, `commit_next` gets the time at which that commit began.
    """

    reads_class = Confirmations
    reads: Confirmations

    def __init__(
        self, actor: Member[Raft], kernel: Kernel, storage: ShardStorage, commit_next: Callable[[int], None]
    ) -> None:
        machine = cast("StateMachine", _NoClients())
        super().__init__(actor, machine, lease_ns=0)  # a copy has no sessions
        self._copy = actor
        self._kernel = kernel
        self._storage = storage
        self._commit_next = commit_next
        self.joiner = PartJoiner()
        self.discard()

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self._dones or not self._changes, "each waiting change belongs to a record"
        assert self.joiner.first_index <= self.applied_index, "an unfinished batch begins with an applied entry"
        if self._batch is None:
            assert not self._bodies, "a batch is in flight until its last part is applied"
            assert self._dones or not self._may_propose, "no empty batch is proposed"
        else:
            assert not self._may_propose, "one batch is in flight at a time"

    def discard(self) -> None:
        """Forget the uncommitted records, since the shard has ended. Entries in the log may still be applied."""
        self._changes: RowChanges = {}  # of the records that wait
        self._dones: list[Callable[[], None]] = []
        self._may_propose = False  # the records that wait are to be the next batch
        self._batch: _Batch | None = None  # the records in flight
        self._bodies: deque[bytes] = deque()  # of that batch, which the log has not taken yet
        self._began_ns = 0

    @property
    def is_idle(self) -> bool:
        """Whether no record waits, or is in flight."""
        return not self._dones and self._batch is None

    @property
    def has_erasure(self) -> bool:
        """Whether a record that is not committed yet erases something."""
        in_flight = {} if self._batch is None else self._batch.changes
        return bool(residue_of(self._changes) or residue_of(in_flight))

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> bool:
        """Take a record. Return whether no other one waits or is in flight: then the next `propose` takes it."""
        self._changes.update(changes)
        self._dones.append(done)
        is_first = len(self._dones) == 1 and self._batch is None
        self._may_propose |= is_first
        return is_first

    def close_batch(self) -> None:
        """Let the next `propose` take the records that came during a commit. Call this once for each `commit_next`."""
        self._may_propose = True

    def propose(self, order: Callable[[bytes], tuple[int, object] | None], no_space: NoSpace | None) -> None:
        """Put the waiting records into the log, until the log takes no further entry."""
        if no_space is not None:
            return
        if self._may_propose:
            self._bodies += bodies_of(self._changes)
            self._batch = _Batch(self._changes, self._dones)
            self._began_ns = self._kernel.now_ns
            self._changes = {}
            self._dones = []
            self._may_propose = False
        while self._bodies and order(self._bodies[0]) is not None:
            self._bodies.popleft()

    def apply(self, index: int, mark: object, body: bytes) -> None:
        """Apply an entry to the table. While this copy serves, each entry belongs to the batch in flight.

        `mark` is the Raft term of the entry.
        """
        batch = self._batch
        known = None if batch is None else batch.changes
        changes = self.joiner.take(index, cast("int", mark), body, known)
        if changes is None:
            return
        self._storage.table.apply(changes)
        self.applied += 1
        self._batch = None
        if batch is None:
            return
        if self._dones:
            self._commit_next(self._began_ns)
        for done in batch.dones:
            done()

    def has_applied(self, index: int) -> None:
        """Note that all entries up to there are applied."""
        self.applied_index = index
        if self.joiner.first_index:
            self.joiner.note_term(self._copy.core.log.entry(index).term)

    @property
    def whole_index(self) -> int:
        """The last entry whose changes the table has. Later applied entries are parts of an unfinished batch."""
        return self.joiner.first_index - 1 if self.joiner.first_index else self.applied_index

    def restored(self, head: InstalledHead) -> None:
        """Go on with the state of another copy's snapshot."""
        super().restored(head)
        self.joiner = PartJoiner()
