"""The items of the store: a dictionary by key, and a sorted list of the keys for ranges.

Two jobs would be slow if they scanned all items. So `put` and `remove` do a small share of each job:

- **Snapshots.** The store goes on while a snapshot is read. A frozen view keeps the old item of each changed key.
- **The digest**, by which replicas are compared. The digest is the sum of the items' *weights*, so a change subtracts
  the old weight and adds the new weight. Changed keys are only noted, and are weighed later together.

So a put of an existing key costs little more than a dictionary does.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator

from sortedcontainers import SortedList

from zactor.message import encode
from zactor.replication.requests.frozen import Frozen
from zactor.system.checksum import crc32c

from .operations import Item

BLOCK_ITEMS = 1_024
"""The number of items that a snapshot reads at once."""

UNWEIGHED_MAX = 16_384
"""The most keys that may change before a weighing, which then takes some milliseconds. A key that changes often is
weighed only once. To weigh each put at once was a third of the put's cost."""

UNWEIGHED_SIZE_MAX = 16 << 20
"""The most bytes of values that may change before a weighing, so that large values do not make the weighing long."""


def weight(item: object) -> int:
    """Return the share of an item, a lease or any other record in the store's digest: the square of its CRC.

    A CRC is linear, so plain CRCs could cancel out when two items swap values. The digest finds damage, but no forgery.
    """
    checksum: int = crc32c(encode(item))
    return checksum * checksum


class Items:
    """The present item of each key, in `by_key`. `size` is the total bytes of keys and values."""

    __slots__ = ("_frozen", "_keys", "_unweighed", "_unweighed_size", "_weight", "by_key", "size")

    def __init__(self, items: Iterable[Item] = ()) -> None:
        self.by_key: dict[bytes, Item] = {item.key: item for item in items}
        self._keys: SortedList[bytes] = SortedList(self.by_key)
        self.size = sum([len(item.key) + len(item.value) for item in self.by_key.values()])
        self._weight = sum([weight(item) for item in self.by_key.values()])
        self._unweighed: dict[bytes, Item | None] = {}  # by changed key: the item that `_weight` counts
        self._unweighed_size = 0
        self._frozen: Frozen[Item] | None = None

    # --- reading
    def keys(self, key: bytes, end: bytes | None) -> Iterator[bytes]:
        """Return the keys of a range, in order."""
        if end is None:
            return iter((key,) if key in self.by_key else ())
        return self._keys.irange(key, end or None, inclusive=(True, False))

    def count(self, key: bytes, end: bytes | None) -> int:
        """Return the number of keys in a range, without a scan."""
        if end is None:
            return 1 if key in self.by_key else 0
        first = self._keys.bisect_left(key)
        behind = self._keys.bisect_left(end) if end else len(self._keys)
        return max(0, behind - first)

    @property
    def weight(self) -> int:
        """A checksum of all items, which is their share of the store's digest."""
        self._weigh()
        return self._weight

    def _weigh(self) -> None:
        for key, was in self._unweighed.items():
            item = self.by_key.get(key)
            if item is not None:
                self._weight += weight(item)
            if was is not None:
                self._weight -= weight(was)
        self._unweighed = {}
        self._unweighed_size = 0

    # --- changing
    def put(self, item: Item, was: Item | None) -> None:
        """Store an item. `was` is the key's present item, or None for a new key."""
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
        """Remove a key, given its present item."""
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
        """Note a key's first change since the checksum `weight` was updated. Update it when too much has changed."""
        self._unweighed[key] = was
        self._unweighed_size += size
        if len(self._unweighed) > UNWEIGHED_MAX or self._unweighed_size > UNWEIGHED_SIZE_MAX:
            self._weigh()

    # --- snapshots
    def freeze(self) -> Generator[list[Item]]:
        """Yield the items as of this call, in sorted blocks. `close` an unfinished view before the next begins."""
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
