"""The boundary between the shards, which run users' code, and the copies, which keep the rows.

A process of a keyed node is one cell with a `ShardRuntime`. The cell's child `shards`, of the kind `PLACEMENT`, starts
the copies. A copy that leads gives the runtime a `ShardStore` for one term.

Messages between the two sides would cost a turn for each read. So the sides call each other directly, and a call runs
in the caller's turn. The callee therefore only notes the work, and uses `wake` to get a turn for doing the work.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import Protocol, TypeAlias, cast

from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.kernel.addresses import Sharding
from zactor.world import Recordings

PLACEMENT = "entities.placement"
"""The kind of the child that starts, moves and repairs the copies of a process, without settings or links.

The parent passes on each of the placement's messages whose wire name begins with `zactor.`, and shows the placement's
`status` and `early_warnings`. The placement and the copies are not recorded.
"""

HEARTBEAT_NS = 200_000_000
ELECTION_TIMEOUT_NS = 1_000_000_000

ENTITY = b"e"
"""The first byte of the rows of entities.

A shard cannot run without the other rows, which a file therefore has twice.
"""

CLEAR = b"\0"
"""The first byte of a change that removes all rows of the entity whose head follows.

Such a change has no value, and is applied before the other changes of the record.
"""

RowChanges: TypeAlias = dict[bytes, bytes | None]
"""New values by row key. None removes a row, which need not exist."""


class Residue(IntEnum):
    """Says whether the files of a copy have bytes of erased entities, and how soon a merge has to come."""

    NONE = 0
    ERASED = 1  # within a part of `erase_within`
    OVERDUE = 2  # now
    PURGED = 3  # now, and from the log in memory, too


MERGE_REQUESTS = {Residue.ERASED: b"\1erased", Residue.OVERDUE: b"\1overdue", Residue.PURGED: b"\1purged"}
"""Rows that never exist. A record that removes one asks each copy for a merge."""


class NotCached(Exception):
    """A scan needs rows that are only on the disk. Give this exception to `ShardStore.fetch`, and scan again."""


class DamagedRows(Corrupt):
    """A scan has met a damaged block, which had the rows from `first` to `last`. All other rows can be read."""

    def __init__(self, text: str, first: bytes, last: bytes) -> None:
        super().__init__(text)
        self.first = first
        self.last = last


DamagedRows.wire = Corrupt.wire  # other processes get only the text


class ShardStore(Protocol):
    """The rows of one shard, for one term in which this process leads.

    After `ShardRuntime.end`, the store calls no `done`.
    """

    shard: int
    term: int

    @property
    def trouble(self) -> str:
        """The reason why records wait, such as a full disk; or ""."""

    @property
    def committed_index(self) -> int:
        """The last entry of the log whose changes `scan` shows."""

    def scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` committed rows from `start` up to before `end`, in order, without waiting.

        Raises `NotCached`, and `Corrupt` if a needed block is damaged.
        """

    def committed_rows(self, read_file: Callable[[Actor, str], bytes]) -> Iterator[tuple[bytes, bytes]]:
        """Yield all committed rows, for a test that can read the copy's files itself. Raises `Corrupt`."""

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Load the blocks that a `scan` has missed, until `release`. The next `scan` may miss other blocks."""

    def release(self) -> None:
        """Free the blocks that were fetched."""

    def ask_to_keep(self, on_turn: Callable[[], None]) -> bool:
        """Return whether a record need not wait for other shards. If it must, call `on_turn` once, when it need not."""

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record of any size, wholly or not at all. Call `done` when `scan` shows the changes.

        Records are committed in order. A record that cannot be committed ends the term, since later records build on
        it.
        """

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed, after now, that this process leads. A group of one: at once."""

    def hand_over(self, because: str) -> None:
        """End the term soon, and let another copy lead if there is one: the shard cannot run here."""


class CommittedRows(Protocol):
    """The rows that one copy has applied, whether it leads or not. They may lag behind those of the leader."""

    @property
    def is_open(self) -> bool:
        """Whether the copy runs."""

    def scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return rows, as `ShardStore.scan` does."""

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Load the blocks that a `scan` has missed. Call `done`, which may scan again, in a turn of the copy."""


class ShardRuntime(Protocol):
    """The runtime of one process of a keyed node, or of a node with copies."""

    name: str
    """The name of the instance: `carts/1`, or `carts` without replicas."""
    node: str
    sharding: Sharding
    is_keyed: bool
    version: int
    """The version of the user's class. A shard that has run with a higher version is handed over."""
    snapshot_bytes: int
    """The least size of a journal at which a merge begins."""
    troubles: dict[int, str]
    """The reason why a shard has no leader, by shard. The placement writes the reasons, and routers show them."""

    def instances(self) -> list[str]:
        """Return the instances of the node by the newest address book, ordered by number."""

    def on_instances(self, function: Callable[[], None]) -> None:
        """Have a function called whenever `instances` has changed."""

    def on_copy(self, committed: CommittedRows) -> None:
        """Take the rows of a copy that has started in this process."""

    def begin(self, store: ShardStore) -> None:
        """Run a shard. The copy in this process leads, and has applied all committed entries."""

    def end(self, store: ShardStore, because: str) -> None:
        """Discard a shard with all uncommitted changes. Call this before another leader's entries change the rows."""

    def may_hand_over(self, number: int) -> bool:
        """Let the running steps of a shard end, and return whether all have. Ask again until the shard has gone."""

    def counts(self) -> dict[int, tuple[int, int]]:
        """Return the active and the stored entities of each shard that runs here."""


def runtime_of(actor: Actor) -> ShardRuntime:
    """Return the runtime above a placement or a copy."""
    cell = actor._cell
    while cell.parent is not None:
        cell = cell.parent
    return cast("ShardRuntime", cell.durable)


def busy_with(actor: Actor, instance: str) -> str:
    """Return the work that holds up the loop of another instance, if that instance keeps its shards; else ""."""
    peers = actor._cell.kernel.peers
    sign = peers.busy.sign_of(peers.process_of(instance))
    return sign.because if sign is not None and sign.keeps_shards else ""


def recordings_of(actor: Actor) -> Recordings | None:
    """Return the recordings of an actor's process; None in a world whose recordings are no files."""
    return getattr(actor._cell.kernel.world, "recordings", None)


def wake(actor: Actor, function: Callable[[], None]) -> None:
    """Give an actor a turn soon, from the turn of another actor. That turn calls `function`, then `on_turn_end`."""
    cell = actor._cell
    wait = cell.kernel.waits.wait(cell)
    wait.notify = lambda _wait: function()
    cell.kernel.settle(wait, None, None)
