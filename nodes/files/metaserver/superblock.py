"""The facts about a file system as a whole: its identity, its leader's fence, its settings, and the next inode."""

from __future__ import annotations

import enum

import msgspec

from zactor.errors import Refused
from zactor.replication.requests.logclock import DRAWN

from ..messages import BLOCK_SIZE, CHUNK_SIZE_MAX, AlreadyExists
from ..operations import AllowFormat, Configure, Format
from .formats import FORMAT
from .tables import ROOT

INODES_MAX = 1 << 47
"""Inodes stay below this number, so that an inode and a chunk's index fit into a chunk's id of 63 bits."""

CLOCK_STEP = 32
"""The microseconds for each inode, when the log's index has jumped to the clock.

After `recover` and `restore` the index counts microseconds since 1970, which is too large for an inode. An inode every
32 microseconds lasts until the year 2108, and is more than the puts of a lost log can have used.
"""

ORIGIN_SHIFT = 5
"""Inodes count from the group's origin without its lowest bits, which leaves a number below 2^42."""


class Sharing(enum.IntEnum):
    """How far a file system has come with shared content, which format 3 adds."""

    UNKNOWN = 0
    """Some replica may be older. All replicas refuse the changes that share content, as an older replica does."""
    ALLOWED = 1
    """All replicas know those changes. An older version can still open the state."""
    USED = 2
    """Such a change was in the log. An older version must refuse the state."""


class Superblock(msgspec.Struct):
    """The namespace's values that concern the whole file system. The head of a snapshot stores them."""

    volume: int = 0  # the random number that identifies the file system; 0 before `Format`
    fence: int = 0  # the index of the last `Lead`; `actor.py` explains fences
    copies: int = 2
    chunk_size: int = CHUNK_SIZE_MAX
    next_inode: int = ROOT + 1
    sharing: Sharing = Sharing.UNKNOWN
    era: int = 0  # 0 before `AllowIds`; then a number that tells this history from a restored or another file system
    lag_ends_ns: int = 0  # the log's time at which it will have caught up with the time of day
    allowed_format: int = 0  # 0 before `AllowFormat`, which allows ranges, hard links and extended attributes
    first_inode: int = 0  # follows from the group's origin, and is not stored here

    def new_inode(self) -> int:
        """Return an inode that was never used before."""
        inode = self.next_inode
        self.next_inode += 1
        return inode

    def take_origin(self, origin: int) -> None:
        """Let inodes count from the group's origin: clients may remember inodes of a file system that was discarded."""
        self.first_inode = origin >> ORIGIN_SHIFT

    def format(self, change: Format) -> None:
        """Set the volume. Raises `AlreadyExists` if the file system has another volume already."""
        if self.volume and self.volume != change.volume:
            raise AlreadyExists(f"the file system already has the volume id {self.volume:#x}, which cannot be changed")
        self.volume = change.volume

    def configure(self, change: Configure) -> None:
        """Set the number of copies, and the size of new chunks. Raises `Refused` for a size that cannot work."""
        if change.chunk_size % BLOCK_SIZE or not 0 < change.chunk_size <= CHUNK_SIZE_MAX:
            raise Refused(
                f"invalid chunk size {change.chunk_size}: it must be a multiple of {BLOCK_SIZE} up to {CHUNK_SIZE_MAX}"
            )
        self.copies = change.copies
        self.chunk_size = change.chunk_size

    def allow_sharing(self) -> None:
        """Accept the changes that share content from now on."""
        self.sharing = max(self.sharing, Sharing.ALLOWED)

    def allow_format(self, change: AllowFormat) -> None:
        """Accept the changes of the latest format from now on. Raises `Refused` for another one, or without ids."""
        if change.number != FORMAT or not self.era:
            raise Refused(
                f"cannot upgrade the metadata to format {change.number}. This server can upgrade only to format "
                f"{FORMAT}, and only after the earlier upgrade that gives each file an id has run"
            )
        self.allowed_format = change.number

    def begin_era(self, index: int) -> None:
        """Begin a new era at this index of the log. Indices never repeat within a volume, and volumes are random."""
        self.era = (self.volume ^ index) or 1

    def set_clock(self, log_time_ns: int, wall_ns: int) -> None:
        """Note how far the log's clock lags. It stands still without a leader, and then gains one part in `DRAWN`.

        Times of files must not lag, or `make` and incremental backups would take a changed file for an old one.
        """
        self.lag_ends_ns = min(log_time_ns + (DRAWN + 1) * max(0, wall_ns - log_time_ns), (1 << 63) - 1)

    def time_of_day(self, log_time_ns: int) -> int:
        """Return the leader's time of day at a time of the log."""
        return log_time_ns + max(0, self.lag_ends_ns - log_time_ns) // (DRAWN + 1)

    def lead(self, index: int) -> None:
        """Take the index of a new leader's `Lead` as the fence, and skip the inodes that a lost log may have used.

        File servers may still have chunks with those inodes, and a chunk's id must never name two contents.
        """
        self.fence = index
        least = index if index < INODES_MAX else index // CLOCK_STEP
        self.next_inode = max(self.next_inode, self.first_inode + least)
