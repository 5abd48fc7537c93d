"""A view of an ordered map as it was at one moment, for a snapshot that is written while the map goes on changing.

To copy a large map would stall the replica and double its memory. So nothing is copied. A cursor walks over the live
map, and a change ahead of the cursor first saves the old value here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from operator import itemgetter
from typing import Generic, TypeVar

from sortedcontainers import SortedDict

V = TypeVar("V")


class Frozen(Generic[V]):
    """The frozen view of the live map `now`, which must not have b"" among its keys.

    `keys_after` iterates over the live map in order, from after a given place.
    """

    __slots__ = ("_cursor", "_kept", "_keys_after", "_now")

    def __init__(self, now: Mapping[bytes, V], keys_after: Callable[[bytes], Iterator[bytes]]) -> None:
        self._now = now
        self._keys_after = keys_after
        self._cursor = b""
        self._kept: SortedDict[bytes, V | None] = SortedDict()

    def keep(self, key: bytes, was: V | None) -> None:
        """Keep the old value of a key; None: the key does not exist. Call this before each change."""
        if key > self._cursor and key not in self._kept:
            self._kept[key] = was

    def take(self, limit: int) -> list[tuple[bytes, V]]:
        """Return the next keys with their values, in order, at most twice `limit`; none at the end."""
        taken: dict[bytes, V] = {}
        while not taken:
            now = list(islice(self._keys_after(self._cursor), limit))
            kept = list(islice(self._kept, limit))
            if not now and not kept:
                break
            # A full list may go on beyond its end, so the cursor must not pass that end.
            ends = [keys[-1] for keys in (now, kept) if len(keys) == limit]
            self._cursor = min(ends) if ends else max(now[-1:] + kept[-1:])
            taken = {key: self._now[key] for key in now if key <= self._cursor}
            for key in kept:
                if key > self._cursor:
                    break
                was = self._kept.pop(key)
                taken.pop(key, None)
                if was is not None:
                    taken[key] = was
        return sorted(taken.items(), key=itemgetter(0))
