"""The repair planner's records: of each file server, of a comparison with it, and of a sweep over all names."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from ..operations import Chunk
from .actions import Action
from .health import Audit

RETRY_NS = 15 * 10**9
"""The time after which a failed copy is tried again."""


class Comparison(msgspec.Struct):
    """Some buckets of a server are compared: first they are listed, one after the other, then the namespace is read."""

    buckets: tuple[int, ...]
    next_inode: int
    young: set[int]  # inodes whose chunks may have come after their bucket was listed, as those from `next_inode` on
    is_final: bool  # no put was in flight whose chunks the server may have lost
    listed: int = 0  # of them
    held: set[int] = msgspec.field(default_factory=set)
    cursor: bytes = b""
    found: int = 0

    @property
    def is_listed(self) -> bool:
        return self.listed == len(self.buckets)


class KnownServer(msgspec.Struct):
    """The repair planner's record of a file server. `lost_ns`: since when it is away; None while it is there."""

    name: str
    lost_ns: int | None
    because: str = ""
    refused: str = ""
    is_gone: bool = False  # for so long that its chunks are copied elsewhere
    damaged: frozenset[int] = frozenset()
    digests: tuple[int, ...] = ()
    audit: Audit = msgspec.field(default_factory=Audit)
    comparison: Comparison | None = None
    differences: dict[int, tuple[int, int]] = msgspec.field(default_factory=dict)  # bucket -> of digests, since when
    quiet: dict[int, tuple[int, int]] = msgspec.field(default_factory=dict)  # bucket -> when again, after how long


class Sweep(msgspec.Struct):
    """A walk over all names, some at a time, for chunks that `finds` finds; `fix` begins the work for each."""

    finds: Callable[[Chunk], object]
    fix: Callable[[Chunk, int], list[Action]]
    is_due: bool = False  # begin again, if one is in flight when it has ended
    retry_ns: int = 0  # or at this time, if there is one
    cursor: bytes | None = None  # None: none is in flight
    queue: list[Chunk] = msgspec.field(default_factory=list)  # found
    is_over: bool = False  # all names were checked; what was found may still be in the queue
    pause_ns: int = 0  # nothing is begun before this time

    def again(self, now_ns: int) -> None:
        """Plan another walk, since something could not be done."""
        self.retry_ns = self.retry_ns or now_ns + RETRY_NS

    @property
    def is_busy(self) -> bool:
        return self.cursor is not None and not self.queue
