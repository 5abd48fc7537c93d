"""The items of the store: a dictionary by key, its keys in order, and a frozen view of both for snapshots.

All changes go through `put` and `remove`. These keep the total size, the old items that a snapshot has still to read,
and the items that changed since their weight was added to the digest. To write over an existing key costs little more
than a dictionary does.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator

from crc32c import crc32c
from sortedcontainers import SortedList

from zactor.message import encode
from zactor.replication.frozen import Frozen

from .operations import Item

BLOCK_ITEMS = 1_024
"""The number of items that a snapshot reads at once."""

UNWEIGHED_MAX = 16_384
"""The number of keys that may change before they are weighed for the digest, which takes some milliseconds. A key that
changes often is weighed once: weighing was a third of what a put cost."""

UNWEIGHED_SIZE_MAX = 16 << 20
"""The bytes of values that may change before they are weighed. So large values make no digest take long."""


def weight(item: object) -> int:
    """Return what one item adds to a digest, which is a sum. It is a squared checksum, so that two items that are
    swapped do not cancel each other out. It finds errors and damage, but no forgery.
    """
    checksum: int = crc32c(encode(item))
    return checksum * checksum


class Items:
    """All items by key. `size`: bytes of all keys and values."""

    __slots__ = ("_frozen", "_keys", "_unweighed", "_unweighed_size", "_weight", "by_key", "size")

    def __init__(self, items: Iterable[Item] = ()) -> None:
        self.by_key: dict[bytes, Item] = {item.key: item for item in items}
        self._keys: SortedList[bytes] = SortedList(self.by_key)
        self.size = sum([len(item.key) + len(item.value) for item in self.by_key.values()])
        self._weight = sum([weight(item) for item in self.by_key.values()])
        self._unweighed: dict[bytes, Item | None] = {}  # as they were when last weighed
        self._unweighed_size = 0
        self._frozen: Frozen[Item] | None = None

    # --- reading
    def keys(self, key: bytes, end: bytes | None) -> Iterator[bytes]:
        """Return the keys of a range, in order."""
        if end is None:
            return iter((key,) if key in self.by_key else ())
        return self._keys.irange(key, end or None, inclusive=(True, False))

    def count(self, key: bytes, end: bytes | None) -> int:
        """Count the keys of a range."""
        if end is None:
            return int(key in self.by_key)
        first = self._keys.bisect_left(key)
        return max(0, (self._keys.bisect_left(end) if end else len(self._keys)) - first)

    @property
    def weight(self) -> int:
        """The sum of the weights of all items."""
        self._weigh()
        return self._weight

    def _weigh(self) -> None:
        unweighed, self._unweighed = self._unweighed, {}
        self._unweighed_size = 0
        for key, was in unweighed.items():
            item = self.by_key.get(key)
            self._weight += (weight(item) if item is not None else 0) - (weight(was) if was is not None else 0)

    # --- changing
    def put(self, item: Item, was: Item | None) -> None:
        """Put an item in the place of `was`."""
        key = item.key
        if self._frozen is not None:
            self._frozen.keep(key, was)
        size = len(item.value)
        if was is None:
            self._keys.add(key)
            old_size = 0
            self.size += len(key)
        else:
            old_size = len(was.value)
        self.size += size - old_size
        self.by_key[key] = item
        if key not in self._unweighed:
            self._changed(key, was, size + old_size)
        else:
            self._unweighed_size += size - old_size

    def remove(self, was: Item) -> None:
        """Remove an item."""
        key = was.key
        if self._frozen is not None:
            self._frozen.keep(key, was)
        self._keys.remove(key)
        size = len(was.value)
        self.size -= len(key) + size
        del self.by_key[key]
        if key not in self._unweighed:
            self._changed(key, was, size)

    def _changed(self, key: bytes, was: Item | None, size: int) -> None:
        self._unweighed[key] = was
        self._unweighed_size += size
        if len(self._unweighed) > UNWEIGHED_MAX or self._unweighed_size > UNWEIGHED_SIZE_MAX:
            self._weigh()

    # --- snapshots
    def freeze(self) -> Generator[list[Item]]:
        """Yield all items as they are at this call, in order, in blocks. Only one such view may exist; `close` it."""
        assert self._frozen is None, "there is a snapshot in progress"
        self._frozen = Frozen(self.by_key, lambda key: self._keys.irange(key, inclusive=(False, False)))
        blocks = self._blocks(self._frozen)
        next(blocks)  # run up to the `try`, so that `close` drops the view
        return blocks

    def _blocks(self, frozen: Frozen[Item]) -> Generator[list[Item]]:
        try:
            yield []
            while taken := frozen.take(BLOCK_ITEMS):
                yield [item for _, item in taken]
        finally:
            self._frozen = None
