"""Batches of changes that a peer has proposed, and the queries that wait for them.

Pure: it knows entries by their index and a mark, such as the term of Raft or the ballot of Paxos, and calls nobody. A
batch is one entry in the log, and each change in it adds one to the machine's count of commands.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from zactor.message import decoder, encode
from zactor.replication.parts import decoded

if TYPE_CHECKING:
    from .replica import PendingChange


BULK_SIZE = 64 << 10
"""Entries of this many bytes travel by the bulk lane, so that heartbeats do not queue behind them."""


class CommandBatch(msgspec.Struct, frozen=True, array_like=True):
    """The body of a command: records of sessions, all at one time."""

    time_ns: int
    records: tuple[bytes, ...]


_decode = decoder(CommandBatch)


def encode_batch(time_ns: int, changes: Sequence[PendingChange]) -> bytes:
    """Return the body of the entry for these changes."""
    return encode_records(time_ns, tuple([change.record for change in changes]))


def encode_records(time_ns: int, records: tuple[bytes, ...]) -> bytes:
    """Return the body of the entry for these records of sessions."""
    return encode(CommandBatch(time_ns, records))


def decode_batch(body: bytes) -> CommandBatch:
    """Decode the batch in the body of a command. Raises `Corrupt`."""
    batch: CommandBatch = decoded(_decode, body, "an entry of the log is no batch of changes")
    return batch


class Proposed:
    """Batches that were proposed here, in the order of the log."""

    def __init__(self) -> None:
        self._batches: deque[tuple[int, object, list[PendingChange]]] = deque()
        self.count = 0
        """The number of changes in them."""

    def add(self, index: int, mark: object, changes: list[PendingChange]) -> None:
        """Note that these changes are at that index, if the entry there has that mark."""
        self._batches.append((index, mark, changes))
        self.count += len(changes)

    def take(self, index: int, mark: object) -> list[PendingChange] | None:
        """Remove and return the changes of the entry at that index, if it was proposed here."""
        if self._batches and self._batches[0][0] == index and self._batches[0][1] == mark:
            changes = self._batches.popleft()[2]
            self.count -= len(changes)
            return changes
        return None

    def give_up(self) -> list[PendingChange]:
        """Remove and return all changes that are not known to be committed."""
        changes = [change for _, _, batch in self._batches for change in batch]
        self._batches.clear()
        self.count = 0
        return changes
