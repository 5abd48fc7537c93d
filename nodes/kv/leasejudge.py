"""The judge `kv.leases`: checks in a history that leases last as long as they promise.

Leases expire by the log's time alone. So two rules hold under any faults:

1. **No lease expires early.** After a grant or a renewal, a lease lasts for its TTL by any clock, except for the time
   that the log may gain on that clock (`SOONER`).
2. **Leases expire in order.** When a lease has expired, each lease that was due no later has expired, too. Revisions
   are the order of the log, so this check needs no clock.

No check limits how long a lease outlives its TTL: without a leader, no time passes in the log.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict
from zactor.replication.requests.logclock import DRAWN

from .judges import DRIFT, Wrong, revision_of
from .models import LEASES

SOONER = DRIFT[0] * (DRAWN + 1), DRIFT[1] * DRAWN
"""The ratio by which a lease may expire early by the history's clock, as numerator and denominator. The log's time is
drawn towards the time of day, and clocks differ in speed."""

NEVER = 1 << 62


def judge_leases(operations: Sequence[Operation]) -> Verdict:
    """Judge whether no lease has expired before its TTL, and whether leases have expired in order."""
    leases = _leases(operations)
    try:
        for lease in leases:
            lease.check_not_early()
        _check_order(leases)
    except Wrong as wrong:
        return wrong.verdict
    seen = sum(1 for lease in leases if lease.gone)
    return Verdict("ok", f"{len(leases)} leases, of which {seen} were seen to end: nothing is wrong")


class _Lease:
    """The evidence that a history has about a lease, from its grant on."""

    def __init__(self, grant: Operation) -> None:
        self.id = grant.call.result[1]
        self.ttl_ns = grant.call.arguments[0] * 1_000_000
        self.renewals = [grant]  # the grant, and the answered renewals
        self.there: list[Operation] = []  # the operations that have found the lease
        self.gone: list[Operation] = []  # the operations that have not found the lease
        self.attached = NEVER  # the revision from which the lease has its key
        self.revoked = NEVER  # from this place in the history on, the holder may have revoked the lease
        self.doubtful = NEVER  # from this place on, an unanswered request may have renewed the lease

    def add(self, operation: Operation) -> None:
        """Note what an operation shows about the lease: that it existed, was gone, or may be renewed or revoked."""
        function = operation.call.function
        if function == "revoke" and operation.outcome != "failed":
            self.revoked = min(self.revoked, operation.invoked)
        elif operation.completed is None:
            if function == "keep" and operation.outcome != "failed":
                self.doubtful = min(self.doubtful, operation.invoked)
        elif not operation.call.result[1]:
            self.gone.append(operation)
        else:
            self.there.append(operation)
            if function == "keep":
                self.renewals.append(operation)
            elif function == "attach":
                self.attached = revision_of(operation)

    def settle(self) -> None:
        """Drop the operations that prove no expiry, and sort the renewals. Call this after the last `add`."""
        before_revocation = [each for each in self.gone if (each.completed or 0) < self.revoked]
        self.gone = list(filter(self._had_key, before_revocation))
        self.renewals.sort(key=revision_of)

    def _had_key(self, operation: Operation) -> bool:
        return operation.call.function != "look" or revision_of(operation) >= self.attached

    def check_not_early(self) -> None:
        """Check that the lease has lived for its TTL after the request of its last renewal. Raises `Wrong`."""
        if self.gone:
            first = min(self.gone, key=lambda each: each.ended_ns or 0)
            last = max(self.renewals, key=lambda each: each.invoked_ns)
            lived_ns = (first.ended_ns or 0) - last.invoked_ns
            numerator, denominator = SOONER
            if lived_ns * numerator < self.ttl_ns * denominator:
                since = f"{lived_ns / 1e6:.0f} ms after it was requested or last renewed"
                raise Wrong(
                    f"lease {self.id} should last {self.ttl_ns // 1000000} ms, but expired {since}", last, first
                )

    def ends(self) -> Iterator[_Sighting]:
        """Yield the revisions at which the lease is known to have ended, each with its last renewal."""
        for operation in self.gone:
            if revision_of(operation):
                yield _Sighting(revision_of(operation), revision_of(self.renewals[-1]), operation)

    def lives(self) -> Iterator[_Sighting]:
        """Yield the revisions at which the lease is known to have existed, each with the last renewal before."""
        revisions = [revision_of(each) for each in self.renewals]
        for operation in self.there:
            if (operation.completed or 0) < self.doubtful:
                revision = revision_of(operation)
                find = bisect_right if operation.call.function == "look" else bisect_left
                yield _Sighting(revision, revisions[find(revisions, revision) - 1], operation)


class _Sighting(NamedTuple):
    """An operation has found a lease alive or expired at `revision`. The lease's last renewal was at `renewed`."""

    revision: int
    renewed: int
    operation: Operation


def _leases(operations: Iterable[Operation]) -> list[_Lease]:
    found: dict[int, _Lease] = {}
    for operation in operations:
        function = operation.call.function
        if function == "grant":
            if operation.completed is not None:
                found[operation.call.result[1]] = _Lease(operation)
        elif function in LEASES and operation.call.arguments[0] in found:
            found[operation.call.arguments[0]].add(operation)
    for lease in found.values():
        lease.settle()
    return list(found.values())


def _check_order(leases: Sequence[_Lease]) -> None:
    """Check that no lease exists at a revision at which a lease that was due later has expired. Raises `Wrong`."""
    by_ttl: defaultdict[int, list[_Sighting]] = defaultdict(list)
    for lease in leases:
        by_ttl[lease.ttl_ns].extend(lease.ends())
    ended = {ttl_ns: _latest(ends) for ttl_ns, ends in by_ttl.items()}
    for lease in leases:
        for life in lease.lives():
            for ttl_ns, ends in ended.items():
                other = _last_before(ends, life.revision) if ttl_ns >= lease.ttl_ns else None
                if other is not None and other.renewed >= life.renewed:
                    because = (
                        f"lease {lease.id} still exists at revision {life.revision}, although a lease with a later "
                        "deadline has expired"
                    )
                    raise Wrong(because, life.operation, other.operation)


def _latest(ends: Iterable[_Sighting]) -> list[_Sighting]:
    """Return for each revision of `ends`, in order, the lease that was renewed last among the expired leases."""
    found: list[_Sighting] = []
    for end in sorted(ends, key=lambda each: each.revision):
        latest = max(found[-1], end, key=lambda each: each.renewed) if found else end
        found.append(latest._replace(revision=end.revision))
    return found


def _last_before(ends: list[_Sighting], revision: int) -> _Sighting | None:
    count = bisect_right(ends, revision, key=lambda each: each.revision)
    return ends[count - 1] if count else None
