"""The entries that a leader has sent to one peer, and that the peer has not acknowledged. Pure, for Raft and Paxos.

**How much?** A fixed window of 8 MiB is half a minute on 2 Mbit/s. All of it is sent again after a lost connection or
an election, and the windows of several shards overflow the outbox. So the window begins small, grows while
acknowledgements come soon, and shrinks when they are late.

**By which lane?** Large entries take the bulk lane, so that heartbeats do not wait for them. But the lanes overtake
each other, and an entry that arrives too early looks like a loss. The leader would then send again all that is still
on its way. So all messages in flight take the same lane, and the lane changes only when nothing is in flight.
"""

from __future__ import annotations

from collections import deque

import msgspec

from zactor.kernel.connections.progress import reading_time_ns
from zactor.replication.requests.batches import BULK_SIZE

INFLIGHT_MAX = 64
"""Most messages with entries that are in flight to one peer."""

INFLIGHT_SIZE_MAX = 8 << 20
"""Most bytes of entries that are in flight to one peer, unless a single message is larger."""

FIRST_SIZE = 512 << 10
"""The first window: 2 s at 2 Mbit/s. On a fast path, four round trips bring it to `INFLIGHT_SIZE_MAX`."""

SIZE_MIN = 2 * BULK_SIZE

SOON_NS = 10**9
LATE_NS = 2 * SOON_NS
"""The window grows by acknowledgements that come within `SOON_NS`, and shrinks by those that take longer than this."""


def slowest_ns(size: int) -> int:
    """Return the time for so many bytes on the slowest path on which transfers go on: 16 KiB/s, as for any reader."""
    return reading_time_ns(size)


class SentEntries(msgspec.Struct, frozen=True):
    """A message that is not acknowledged yet: the index or slot of its last entry, and the bytes of all."""

    last_index: int
    size: int
    sent_ns: int


class SendWindow(msgspec.Struct, eq=False):
    """The messages in flight to one peer. They have `size` bytes, and take the bulk lane if `is_bulk`."""

    messages: deque[SentEntries] = msgspec.field(default_factory=deque)
    size: int = 0
    size_max: int = msgspec.field(default_factory=lambda: FIRST_SIZE)  # the present width of the window
    is_bulk: bool = False
    reminded_ns: int = 0  # when `may_remind` last allowed a message

    @property
    def is_open(self) -> bool:
        """Whether there is room for another message."""
        return len(self.messages) < INFLIGHT_MAX and self.size < self.size_max

    def add(self, last_index: int, size: int, now_ns: int) -> bool:
        """Note a message that is about to leave. Return False if it must wait, since it would need the other lane."""
        if not self.messages:
            self.is_bulk = size >= BULK_SIZE
        elif not self.is_bulk and self.size + size >= BULK_SIZE:
            return False
        self.messages.append(SentEntries(last_index, size, now_ns))
        self.size += size
        return True

    def acknowledged(self, index: int, now_ns: int) -> None:
        """Note that all entries up to `index` have arrived."""
        messages = self.messages
        while messages and messages[0].last_index <= index:
            sent = messages.popleft()
            if now_ns - sent.sent_ns > LATE_NS:
                self.size_max = max(SIZE_MIN, self.size_max - sent.size // 2)
            elif now_ns - sent.sent_ns < SOON_NS and self.size >= self.size_max // 4:  # an unused window proves nothing
                self.size_max = min(INFLIGHT_SIZE_MAX, self.size_max + sent.size)
            self.size -= sent.size

    def clear(self) -> None:
        """Begin again after a loss. The lane stays until the next `add`, since messages may still be on it."""
        self.messages.clear()
        self.size = 0
        self.size_max = FIRST_SIZE

    def may_remind(self, now_ns: int, heartbeat_ns: int) -> bool:
        """Return whether a message may ask for losses now. Each read causes a heartbeat, and bulk may wait for long."""
        if self.is_bulk and now_ns - self.reminded_ns < heartbeat_ns:
            return False
        self.reminded_ns = now_ns
        return True
