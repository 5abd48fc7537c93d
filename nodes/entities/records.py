"""Records of a shard as entries of the log: how they are proposed, and how each copy applies them to its table.

An entry has all records that waited, as one set of changes. Changes that are too large for one entry take several
in a row, and count when the last of them is applied. Records are never refused: they wait in order until the log takes
them, or the term ends. So no record is committed without those before it. One batch of records is in flight at a time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

import msgspec

from zactor.entities.store import RowChanges
from zactor.errors import Failure, Refused
from zactor.replication.messages import NoSpace
from zactor.replication.parts import decoded
from zactor.replication.protocols import InstalledHead
from zactor.replication.reads import Reads
from zactor.replication.replica import CallbackAnswer
from zactor.replication.service import Service
from zactor.replication.statemachine import StateMachine

from .table import residue_of

if TYPE_CHECKING:
    from .copy import ShardCopy

PART_SIZE = 1 << 20
"""Most bytes of changes in one entry."""

LAST, MORE = b"\0", b"\1"
"""The first byte of an entry: whether the changes end in it."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(dict[bytes, bytes | None]).decode


def bodies_of(changes: RowChanges) -> list[bytes]:
    """Return the bodies of the entries for these changes: mostly one."""
    content = _encode(changes)
    starts = range(0, len(content), PART_SIZE)
    return [(LAST if start == starts[-1] else MORE) + content[start : start + PART_SIZE] for start in starts]


class PartJoiner:
    """Joins the entries of the log to changes. `first_index`: where the changes begin that have not ended, or 0."""

    def __init__(self) -> None:
        self.first_index = self._term = 0
        self._parts: list[bytes] = []

    def note_term(self, term: int) -> None:
        """Note the term of an entry. The parts that an earlier leader has not ended never count."""
        if term != self._term:
            self.first_index = 0
            self._term = term
            self._parts = []

    def take(self, index: int, term: int, body: bytes, known: RowChanges | None = None) -> RowChanges | None:
        """Return the changes that end with this entry, if any do; they may be `known`. Raises `Corrupt`."""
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

    def events(self) -> list[Any]:
        return []

    def digest(self) -> int:
        return 0

    def query(self, body: bytes) -> bytes:  # noqa: ARG002
        raise Refused("a copy of a shard answers no queries; ask the entity")


class Confirmations(Reads):
    """The read barriers of a copy."""

    @property
    def is_idle(self) -> bool:
        """Whether no barrier waits."""
        return not (self._turn or self._rounds)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed that this copy leads; never, if it has stopped leading."""
        answer = CallbackAnswer(lambda outcome: None if isinstance(outcome, Failure) else done())
        self._turn.append((None, cast("Any", answer)))


class RecordService(Service):
    """The records of one copy, in the place of the changes of clients."""

    reads: Confirmations

    def __init__(self, actor: ShardCopy) -> None:
        machine = cast("StateMachine", _NoClients())
        super().__init__(actor, machine, lease_ns=actor.lease)
        self.reads = Confirmations(actor, machine)
        self._copy = actor
        self.joiner = PartJoiner()
        self.discard()

    def discard(self) -> None:
        """Forget the records that are not committed: the shard has ended. Those in the log may still be applied."""
        self._changes: RowChanges = {}  # of the records that wait
        self._dones: list[Callable[[], None]] = []
        self.may_propose = False  # it is their turn
        self._batch: tuple[RowChanges, list[Callable[[], None]]] | None = None  # the records in flight
        self._bodies: deque[bytes] = deque()  # of that batch, which the log has not taken yet
        self._began_ns = 0

    @property
    def has_erasure(self) -> bool:
        """Whether a record that is not committed yet erases something."""
        in_flight, _ = self._batch or ({}, [])
        return bool(residue_of(self._changes) or residue_of(in_flight))

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> bool:
        """Take a record for the next batch. Return whether no other one waits or is in flight."""
        self._changes.update(changes)
        self._dones.append(done)
        return len(self._dones) == 1 and self._batch is None

    def propose(self, order: Callable[[bytes], tuple[int, object] | None], no_space: NoSpace | None) -> None:
        """Put the waiting records into the log, as far as it takes them."""
        if no_space is not None:
            return
        if self.may_propose:
            self._bodies += bodies_of(self._changes)
            self._batch = (self._changes, self._dones)
            self._began_ns = self._copy._cell.kernel.now_ns
            self._changes = {}
            self._dones = []
            self.may_propose = False
        while self._bodies and order(self._bodies[0]) is not None:
            self._bodies.popleft()

    def apply(self, index: int, mark: object, body: bytes) -> None:
        """Apply an entry to the table. While this copy serves, each entry is of its batch."""
        known, dones = self._batch or (None, [])
        changes = self.joiner.take(index, cast("int", mark), body, known)
        if changes is None:
            return
        self._copy.table.apply(changes)
        self.applied += 1
        self._batch = None
        if known is not None and self._dones:
            self._copy.committer.commit_after_rest(self._began_ns)
        for done in dones:
            done()

    def has_applied(self, index: int) -> None:
        """Note that all entries up to there are applied."""
        self.applied_index = index
        if self.joiner.first_index:
            self.joiner.note_term(self._copy.core.log.entry(index).term)

    @property
    def whole_index(self) -> int:
        """The index of the log that the table stands for. Entries behind it may be the parts of one record."""
        return self.joiner.first_index - 1 if self.joiner.first_index else self.applied_index

    def restored(self, head: InstalledHead) -> None:
        """Go on with the state of another copy's snapshot."""
        super().restored(head)
        self.joiner = PartJoiner()

    def check_writable(self) -> None:
        """Refuse the sessions of clients."""
        raise Refused(f"{self._copy.ref.name} is a copy of a shard, and has no sessions; ask the entity")
