"""The list of a node's purges, by which `restore` repeats them. Pure.

A purge adds one row for each key, in the record that purges the key's shard. So the list has the copies of the shard,
and a save lists exactly the purges that it has had. The rows stay on disk: a shard never reads them.

A row names its entity by a keyed hash, and has the key of that hash. So the list is pseudonymous: it shows no name, but
whoever has the list can test whether a name is in it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.addresses import slot_of
from zactor.message import encode
from zactor.stateful.entities import rows

HASH_SIZE = 16

_SLOT = 1
_STAMP = slice(2, 10)
_HASH = slice(10, None)


class _Value(msgspec.Struct, array_like=True):
    """The value of a row. Without `is_erased`, the entity has stayed, and only its former values were purged."""

    hash_key: bytes
    is_erased: bool


_read_value = msgspec.msgpack.Decoder(_Value).decode


class ListedPurge(NamedTuple):
    """A row of the list. Its row key has the slot, the stamp of the hybrid logical clock, and the hash."""

    row: bytes
    value: bytes

    @property
    def wall_ns(self) -> int:
        """When the purge was made. That is not before the time of the caller, even if the node's clock was behind."""
        return int.from_bytes(self.row[_STAMP]) & WALL_MASK

    @property
    def is_erased(self) -> bool:
        """Whether the entity was erased, and not only its former values."""
        return _read_value(self.value).is_erased


def listed_purge(key: str, seed: int, stamp: int, *, is_erased: bool) -> ListedPurge:
    """Return the row for the purge of a key. `seed` is the shard's random seed, from which the hash gets its key."""
    hash_key = hashlib.blake2b(seed.to_bytes(8), digest_size=HASH_SIZE, person=b"purges").digest()
    row = rows.PURGES + bytes((slot_of(key),)) + stamp.to_bytes(8) + _hash(key, hash_key)
    return ListedPurge(row, encode(_Value(hash_key, is_erased)))


class PurgedKeys:
    """The keys that some purges name. They cannot be listed, and only be tested by `in`."""

    def __init__(self, purges: Iterable[ListedPurge]) -> None:
        self._hashes: dict[int, dict[bytes, set[bytes]]] = {}  # by slot and key of the hash
        for row, value in purges:
            of_slot = self._hashes.setdefault(row[_SLOT], {})
            of_slot.setdefault(_read_value(value).hash_key, set()).add(row[_HASH])

    def __contains__(self, key: str) -> bool:
        if not self._hashes or not key:
            return False
        of_slot = self._hashes.get(slot_of(key), {})
        return any(_hash(key, hash_key) in hashes for hash_key, hashes in of_slot.items())


def _hash(key: str, hash_key: bytes) -> bytes:
    return hashlib.blake2b(key.encode(), digest_size=HASH_SIZE, key=hash_key).digest()
