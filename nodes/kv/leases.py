"""Leases, as in etcd: a lease expires unless it is renewed within its TTL, and its keys are then deleted.

All times are the log's time, so each replica ends a lease at the same revision. A heap finds the next expiry. A renewal
does not touch the heap, since renewals are frequent: `due_ns` corrects an outdated entry when the entry comes first.
The record of a lease is immutable, so a snapshot copies only references.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heapify, heappop, heappush, heapreplace

import msgspec

from .items import weight
from .operations import LEASE_KEYS_MAX, LEASES_MAX, LeaseId, NoLease, Number, TooMuch, Ttl


class StoredLease(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The record of a lease. The lease ends with the first log entry whose time is `expires_ns` or later."""

    lease: LeaseId
    ttl_ns: Ttl
    expires_ns: Number


class LeaseTable:
    """All leases and their keys. Ids grow with each grant. `weight` is the share in the digest."""

    def __init__(self, held: Iterable[StoredLease] = ()) -> None:
        self.by_id: dict[int, StoredLease] = {each.lease: each for each in held}
        self._keys: dict[int, dict[bytes, None]] = {lease: {} for lease in self.by_id}
        self._ends = [(each.expires_ns, each.lease) for each in self.by_id.values()]
        heapify(self._ends)
        self.weight = sum([weight(each) for each in self.by_id.values()])

    # --- reading
    def find(self, lease: int) -> StoredLease:
        """Return the record of the lease with this id. Raises `NoLease`."""
        held = self.by_id.get(lease)
        if held is None:
            raise NoLease(f"there is no lease {lease}: it has ended, or never existed")
        return held

    def check_room(self, lease: int, count: int = 1) -> None:
        """Check that a lease exists and may have `count` more keys. Raises `NoLease` and `TooMuch`."""
        self.find(lease)
        if len(self._keys[lease]) + count > LEASE_KEYS_MAX:
            raise TooMuch(
                f"lease {lease} has {len(self._keys[lease])} keys, and the limit is {LEASE_KEYS_MAX}; use another lease"
            )

    def keys(self, lease: int) -> list[bytes]:
        """Return the keys of a lease, in order."""
        return sorted(self._keys[lease])

    @property
    def due_ns(self) -> int:
        """The log time at which the next lease expires; 0 without leases."""
        ends = self._ends
        while ends:
            expires_ns, lease = ends[0]
            held = self.by_id.get(lease)
            if held is None:
                heappop(ends)
            elif held.expires_ns != expires_ns:
                heapreplace(ends, (held.expires_ns, lease))
            else:
                return expires_ns
        return 0

    def due(self, time_ns: int) -> list[int]:
        """Take the leases that have expired by `time_ns` off the heap, and return their ids, the earliest first.

        The caller must `end` them: no later call returns them again.
        """
        found = []
        while self.due_ns and self.due_ns <= time_ns:
            _, lease = heappop(self._ends)
            found.append(lease)
        return found

    # --- changing
    def grant(self, lease: int, ttl_ns: int, time_ns: int) -> None:
        """Create a lease that expires `ttl_ns` after `time_ns`. Raises `TooMuch` beyond `LEASES_MAX` leases."""
        if len(self.by_id) >= LEASES_MAX:
            raise TooMuch(f"too many leases: the limit is {LEASES_MAX}; share a lease among keys, or revoke some")
        self._set(StoredLease(lease, ttl_ns, time_ns + ttl_ns))
        self._keys[lease] = {}
        heappush(self._ends, (time_ns + ttl_ns, lease))

    def keep(self, lease: int, time_ns: int) -> StoredLease:
        """Renew a lease for its whole TTL from `time_ns`, and return the new record. Raises `NoLease`."""
        held = self.find(lease)
        self.weight -= weight(held)
        kept = StoredLease(lease, held.ttl_ns, time_ns + held.ttl_ns)
        self._set(kept)
        return kept

    def end(self, lease: int) -> list[bytes]:
        """Remove a lease, and return its sorted keys, which the caller must delete. Raises `NoLease`."""
        self.weight -= weight(self.find(lease))
        del self.by_id[lease]
        return sorted(self._keys.pop(lease))

    def _set(self, held: StoredLease) -> None:
        self.by_id[held.lease] = held
        self.weight += weight(held)

    def attach(self, key: bytes, lease: int) -> None:
        """Attach a key to a lease, so that the key is deleted when the lease ends."""
        self._keys[lease][key] = None

    def detach(self, key: bytes, lease: int) -> None:
        """Detach a key from its lease. Do nothing if the lease has just been removed by `end`."""
        keys = self._keys.get(lease)
        if keys is not None:
            del keys[key]
