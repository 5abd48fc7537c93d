"""The keys by which the locks of one lease stand in their queues.

A key that is made from the lease alone would be the same for two tasks, and both would hold the lock. So a key that is
in use gets a number behind it. A key is used again only after its deletion was answered: a deletion that is still on
its way would release the next holder's lock.
"""

from __future__ import annotations

ABANDONED_MAX = 10_000
"""Most abandoned keys that are remembered. A request for an older key is no longer on its way."""


class LockKeys:
    """The keys of one lease that are in use, and those that were abandoned without an answer of the store."""

    def __init__(self) -> None:
        self._taken: set[bytes] = set()
        self._abandoned: dict[bytes, None] = {}  # the oldest first
        self._number = 0

    def take(self, first_key: bytes) -> bytes:
        """Return `first_key` if it is free, and else a key that begins with it and was never used."""
        key = first_key
        if key in self._taken or key in self._abandoned:
            self._number += 1
            key = b"%s.%x" % (first_key, self._number)
        self._taken.add(key)
        return key

    def give_back(self, key: bytes) -> None:
        """Free a key whose deletion was answered. An abandoned key stays abandoned."""
        self._taken.discard(key)

    def abandon(self, key: bytes) -> None:
        """Note that nobody wants a key any more, which may still be in the store."""
        self._taken.discard(key)
        self._abandoned[key] = None
        if len(self._abandoned) > ABANDONED_MAX:
            del self._abandoned[next(iter(self._abandoned))]

    def is_abandoned(self, key: bytes) -> bool:
        """Return whether any lock of this lease may delete the key."""
        return key in self._abandoned
