"""The results of a member's latest entries, by which different code is compared. Pure.

New code may store its state in another form, so its digests mean nothing to old code. But it must give clients the same
answers to the same entries. So each member keeps a checksum of the answers to each entry that it has applied.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from zactor.message import Message
from zactor.replication.messages import Number
from zactor.replication.requests.sessions import Answer
from zactor.system.checksum import crc32c

CHECKSUM_SIZE = 4

KEPT_SIZE_MAX = 4 << 20
"""Bytes of checksums at which the older half goes. A journal of the default size has fewer entries than that half."""

_encode = msgspec.msgpack.Encoder(enc_hook=lambda refusal: refusal.wire).encode  # a later zactor may reword the text


class EntryResults(msgspec.Struct, array_like=True):
    """A checksum for each entry from the index `first` on. An entry without commands has zeros."""

    first: int = 1
    checksums: bytearray = bytearray()

    @property
    def end(self) -> int:
        """The index after the last checksum."""
        return self.first + len(self.checksums) // CHECKSUM_SIZE

    def add(self, index: int, answers: Sequence[Answer]) -> None:
        """Note the answers to the entry `index`. Indices must ascend."""
        checksums = self.checksums
        checksums += bytes((index - self.first) * CHECKSUM_SIZE - len(checksums))
        checksums += crc32c(_encode(answers)).to_bytes(CHECKSUM_SIZE)
        if len(checksums) > KEPT_SIZE_MAX:
            del checksums[: KEPT_SIZE_MAX // 2]
            self.first += KEPT_SIZE_MAX // 2 // CHECKSUM_SIZE

    def since(self, index: int) -> EntryResults:
        """Return a copy with the results from `index` on, as far as they are known."""
        first = max(index, self.first)
        return EntryResults(first, self.checksums[(first - self.first) * CHECKSUM_SIZE :])

    def first_difference(self, other: EntryResults) -> int | None:
        """Return the first index for which both have a checksum, and not the same one."""
        own = self.since(other.first)
        for place, (mine, theirs) in enumerate(zip(own.checksums, other.since(own.first).checksums, strict=False)):
            if mine != theirs:
                return own.first + place // CHECKSUM_SIZE
        return None


class ReadResults(Message[EntryResults]):
    """Asks a peer for its results from the index `first` on. There are none if the peer's code has the mark `code`."""

    first: Number
    code: int
