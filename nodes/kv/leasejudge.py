"""A judge of leases: it checks in a history whether leases last as long as they say.

Leases end by the time of the log alone, so two things hold whatever happened. First, a lease that was granted or kept
alive lasts for its ttl, by any clock, except for what the log may gain on that clock (`SOONER`). Second, leases end in
the order in which they are due. When a lease is known to have ended, each lease that was due no later has ended, too.
Revisions are the order of the log, so this check needs no clock.

How long a lease may last beyond its ttl cannot be checked: without a leader, no time passes in the log.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict
from zactor.replication.logclock import DRAWN

from .judges import DRIFT, Wrong, revision_of
from .models import LEASES

SOONER = DRIFT[0] * (DRAWN + 1), DRIFT[1] * DRAWN
"""The ratio by which a lease may end early by the history's clock: the log's time is drawn towards the time of day, and
clocks differ in speed."""

NEVER = 1 << 62


def judge_leases(operations: Sequence[Operation]) -> Verdict:
    """Judge how long leases lived."""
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
    """The operations on one lease, from its grant on."""

    def __init__(self, grant: Operation) -> None:
        self.id = grant.call.result[1]
        self.ttl_ns = grant.call.arguments[0] * 1_000_000
        self.renewals = [grant]  # that were answered, the grant included
        self.there: list[Operation] = []
        self.gone: list[Operation] = []
        self.attached = NEVER  # the revision from which the lease has its key
        self.revoked = NEVER  # from this place in the history on its holder may have ended it
        self.doubtful = NEVER  # from here on an unanswered request may have renewed it

    def add(self, operation: Operation) -> None:
        """Add an operation on the lease."""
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
                self.attached = operation.call.result[0]

    def settle(self) -> None:
        """Prepare the checks after all operations were added: leave out those that prove nothing."""
        self.gone = [each for each in self.gone if (each.completed or 0) < self.revoked and self._had_key(each)]
        self.renewals.sort(key=revision_of)

    def _had_key(self, operation: Operation) -> bool:
        return operation.call.function != "look" or revision_of(operation) >= self.attached

    def check_not_early(self) -> None:
        """Check that the lease did not end before its ttl was over, counted from its last renewal. Raises `Wrong`."""
        if self.gone:
            first = min(self.gone, key=lambda each: each.ended_ns or 0)
            last = max(self.renewals, key=lambda each: each.invoked_ns)
            lived_ns = (first.ended_ns or 0) - last.invoked_ns
            if lived_ns * SOONER[0] < self.ttl_ns * SOONER[1]:
                since = f"{lived_ns / 1e6:.0f} ms after it was asked for, or kept alive"
                raise Wrong(f"lease {self.id} of {self.ttl_ns // 1_000_000} ms was over {since}", last, first)

    def ends(self) -> Iterator[_End]:
        """Yield the revisions at which the lease is known to have ended, each with its last renewal."""
        for operation in self.gone:
            if revision_of(operation):
                yield _End(revision_of(operation), revision_of(self.renewals[-1]), operation)

    def lives(self) -> Iterator[_Life]:
        """Yield the revisions at which the lease is known to have existed, each with the last renewal before."""
        revisions = [revision_of(each) for each in self.renewals]
        for operation in self.there:
            if (operation.completed or 0) < self.doubtful:
                revision = revision_of(operation)
                find = bisect_right if operation.call.function == "look" else bisect_left
                yield _Life(revision, revisions[find(revisions, revision) - 1], operation)


class _End(NamedTuple):
    revision: int
    renewed: int
    operation: Operation


class _Life(NamedTuple):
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
    """Check that no lease exists at a revision at which one that was due later has ended. Raises `Wrong`."""
    by_ttl: defaultdict[int, list[_End]] = defaultdict(list)
    for lease in leases:
        by_ttl[lease.ttl_ns].extend(lease.ends())
    ended = {ttl_ns: _latest(ends) for ttl_ns, ends in by_ttl.items() if ends}
    for lease in leases:
        for life in lease.lives():
            for ttl_ns, ends in ended.items():
                other = _last_before(ends, life.revision) if ttl_ns >= lease.ttl_ns else None
                if other is not None and other.renewed >= life.renewed:
                    because = (
                        f"lease {lease.id} is there at revision {life.revision}, when one that was due later is not"
                    )
                    raise Wrong(because, life.operation, other.operation)


def _latest(ends: Iterable[_End]) -> list[_End]:
    """Sort the ends by revision. Replace each by the end with the latest renewal up to there."""
    found: list[_End] = []
    for end in sorted(ends, key=lambda each: each.revision):
        latest = max(found[-1], end, key=lambda each: each.renewed) if found else end
        found.append(latest._replace(revision=end.revision))
    return found


def _last_before(ends: list[_End], revision: int) -> _End | None:
    count = bisect_right(ends, revision, key=lambda each: each.revision)
    return ends[count - 1] if count else None
