"""The boundary between the shards that run users' code, and the copies that keep their rows.

A process of a keyed node is one cell, whose runtime is the `ShardHost`. Its child `shards`, of the kind `PLACEMENT`,
starts the copies. A copy that leads gives the host a `ShardStore`. Both sides call each other directly, in the turn of
either: so a call only notes what is to be done, and `wake` gives its own actor a turn.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Protocol, TypeAlias, cast

from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.kernel.addresses import Sharding
from zactor.world import Recordings

PLACEMENT = "entities.placement"
"""The kind of the child that starts, moves and repairs the copies of a process. It has no settings and no links.

Each message that it handles and whose wire name begins with `zactor.` can be asked of its parent, which passes it on.
The parent shows its `status` and its `early_warnings`. It and its children are not recorded.
"""

PLACEMENT_NAME = "shards"

HEARTBEAT_NS = 200_000_000
ELECTION_TIMEOUT_NS = 1_000_000_000

ENTITY = b"e"
"""The first byte of the rows of entities. A shard cannot run without its other rows, so a file has those twice."""

CLEAR = b"\0"
"""The first byte of a change that removes all rows of the entity whose head follows. It has no value, and counts before
the other changes of its record."""

RowChanges: TypeAlias = dict[bytes, bytes | None]
"""New values by their keys. None removes a row, which need not exist."""


class Residue(IntEnum):
    """Says whether the files of a copy have bytes of erased entities, and how soon a merge has to remove them."""

    NONE = 0
    ERASED = 1  # within a part of `erase_within`
    OVERDUE = 2  # now
    PURGED = 3  # now, and from the log in memory, too


MERGE_REQUESTS = {Residue.ERASED: b"\1erased", Residue.OVERDUE: b"\1overdue", Residue.PURGED: b"\1purged"}
"""Rows that never exist. A record that removes one asks each copy for a merge. Earlier versions ignore the change."""


class NotCached(Exception):
    """The rows are on the disk. Its arguments are for `ShardStore.fetch`."""


class DamagedRows(Corrupt):
    """A scan has met a damaged block, which had the rows from `first` to `last`. All other rows can be read."""

    def __init__(self, text: str, first: bytes, last: bytes) -> None:
        super().__init__(text)
        self.first = first
        self.last = last


DamagedRows.wire = Corrupt.wire  # other processes get only the text


class ShardStore(Protocol):
    """The rows of one shard, for one term in which this process leads it. After `ShardHost.end` no `done` is called."""

    shard: int
    term: int

    @property
    def trouble(self) -> str:
        """The reason why records wait, such as a full disk; or ""."""

    @property
    def committed_index(self) -> int:
        """The entry of the log up to which `scan` shows all."""

    def scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` committed rows from `start` up to before `end`, in order. It never waits.

        Raises `NotCached`, and `Corrupt` if a block that it needs is damaged.
        """

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Read what a `scan` has missed, and keep it until `release`. The next `scan` may miss other blocks."""

    def release(self) -> None:
        """Free the blocks that were fetched."""

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record of any size, wholly or not at all. `done` is called when `scan` shows it, in order.

        No record is committed unless all before it are. One that cannot be committed ends the term.
        """

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed, after now, that this process leads. A group of one: at once."""

    def hand_over(self, because: str) -> None:
        """End the term soon, and let another copy lead if there is one: the shard cannot run here."""


class ShardHost(Protocol):
    """The runtime of one process of a keyed node, or of a node with copies."""

    name: str
    """Of its instance: `carts/1`, or `carts` without replicas."""
    node: str
    sharding: Sharding
    is_keyed: bool
    version: int
    """Of the users' class. A shard that has run with one version refuses a lower one, by `hand_over`."""
    snapshot_bytes: int
    """Bytes of a journal after which it is merged, at least."""
    troubles: dict[int, str]
    """By shard: why it has no leader, with the missing processes. The placement writes it, and callers get it."""

    def instances(self) -> list[str]:
        """Return the instances of the node by the newest address book, in the order of their numbers."""

    def on_instances(self, function: Callable[[], None]) -> None:
        """Have a function called whenever `instances` has changed."""

    def begin(self, store: ShardStore) -> None:
        """Run a shard: this process leads it, and has applied all that was committed before."""

    def end(self, store: ShardStore, because: str) -> None:
        """Discard a shard, with all that it has not committed. Call this before its rows change by another leader."""

    def may_hand_over(self, number: int) -> bool:
        """Let the running steps of a shard end, and return whether they have. Ask again until the shard has gone."""

    def counts(self) -> dict[int, tuple[int, int]]:
        """Return the active and the stored entities of each shard that runs here."""


def host_of(actor: Actor) -> ShardHost:
    """Return the host above a placement or a copy."""
    cell = actor._cell
    while cell.parent is not None:
        cell = cell.parent
    return cast("ShardHost", cell.durable)


def busy_with(actor: Actor, instance: str) -> str:
    """Return what holds the loop of another instance's process, if that is busy and keeps its shards; else ""."""
    peers = actor._cell.kernel.peers
    sign = peers.busy.sign_of(peers.process_of(instance))
    return sign.because if sign is not None and sign.keeps_shards else ""


def recordings_of(actor: Actor) -> Recordings | None:
    """Return the recordings of an actor's process; None in a world whose recordings are no files."""
    return getattr(actor._cell.kernel.world, "recordings", None)


def wake(actor: Actor, function: Callable[[], None] | None = None) -> None:
    """Give an actor a turn soon, from the turn of another one. It calls `function`, and then `on_turn_end`."""
    cell = actor._cell
    wait = cell.kernel.waits.wait(cell)
    wait.notify = lambda _wait: None if function is None else function()
    cell.kernel.settle(wait, None, None)
