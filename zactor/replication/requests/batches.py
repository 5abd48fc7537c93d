"""Batches: all changes that wait at the leader become one entry of the log. Pure.

When an entry is applied, the leader has to find the clients that wait for it. The index alone does not do: after a
change of leaders, another entry may stand at that index. So a proposed batch also has a *mark*, which is the term in
Raft and the ballot in Paxos.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from zactor.message import decoder, encode
from zactor.replication.log.parts import decoded

if TYPE_CHECKING:
    from zactor.replication.requests.replica import PendingChange


BULK_SIZE = 64 << 10
"""Entries of this many bytes travel by the bulk lane, so that heartbeats do not queue behind them."""

BEHIND_NS_MIN = 10**6
"""A batch leaves out a smaller `behind_ns`, since times are shown in milliseconds."""


class CommandBatch(msgspec.Struct, frozen=True, array_like=True):
    """The body of an entry: records of `session_records.py`, all with one time of the log (`logclock.py`).

    `behind_ns` is by how much that time was behind the leader's time of day. It is only shown to people.
    """

    time_ns: int
    records: tuple[bytes, ...]
    behind_ns: int = 0


_decode = decoder(CommandBatch)


def encode_batch(time_ns: int, changes: Sequence[PendingChange], behind_ns: int = 0) -> bytes:
    """Return the body of the entry for these changes."""
    records = tuple([change.record for change in changes])
    if -BEHIND_NS_MIN < behind_ns < BEHIND_NS_MIN:
        return encode_records(time_ns, records)
    return encode(CommandBatch(time_ns, records, behind_ns))


def encode_records(time_ns: int, records: tuple[bytes, ...]) -> bytes:
    """Return the body of the entry for these records of sessions."""
    return encode((time_ns, records))


def decode_batch(body: bytes) -> CommandBatch:
    """Decode the body of an entry. Raises `Corrupt`."""
    batch: CommandBatch = decoded(_decode, body, "an entry of the log is no batch of changes")
    return batch


class _ProposedBatch(msgspec.Struct, frozen=True):
    index: int
    mark: object
    changes: list[PendingChange]


class Proposed:
    """The batches that this leader has proposed and not yet applied, in the order of the log."""

    def __init__(self) -> None:
        self._batches: deque[_ProposedBatch] = deque()
        self.count = 0
        """The number of changes in these batches."""

    def add(self, index: int, mark: object, changes: list[PendingChange]) -> None:
        """Note that these changes were proposed as the entry with `index` and `mark`."""
        self._batches.append(_ProposedBatch(index, mark, changes))
        self.count += len(changes)

    def take(self, index: int, mark: object) -> list[PendingChange] | None:
        """Remove and return the changes of a committed entry; None if this leader has not proposed the entry."""
        if self._batches and self._batches[0].index == index and self._batches[0].mark == mark:
            changes = self._batches.popleft().changes
            self.count -= len(changes)
            return changes
        return None

    def give_up(self) -> list[PendingChange]:
        """Remove and return all changes that are not known to be committed."""
        changes = [change for batch in self._batches for change in batch.changes]
        self._batches.clear()
        self.count = 0
        return changes
