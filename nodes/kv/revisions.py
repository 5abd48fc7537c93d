"""The judges `kv.revisions` and `kv.lease_ids`, for trials in which a store goes back in time, or begins again.

After `recover` and `restore`, no revision and no fencing token may be given twice, and no watch may go on. After
`discard` revisions begin again, but the id of a lease is still never given twice.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict

from .judges import Wrong, revision_of

CHANGES = frozenset({"put", "delete", "cas", "txn", "count", "grant"})
"""The operations that get their own revision."""

GAP_MAX = 1_000_000
"""The most revisions that an answer to a watch may span. No trial gives so many revisions. But after a rewind the
revisions go on at the time of day in microseconds, so a larger gap shows that the watch has crossed a rewind."""


def judge_revisions(operations: Sequence[Operation]) -> Verdict:
    """Judge whether revisions and tokens always grow, including the answers whose changes a rewind has lost."""
    answered = [each for each in operations if each.completed is not None]
    changes = [each for each in answered if each.call.function in CHANGES]
    try:
        _check_growth(changes, "revision")
        _check_growth([each for each in answered if each.call.function == "acquire"], "token")
        for watch in answered:
            if watch.call.function == "watch" and revision_of(watch) - watch.call.arguments[0] > GAP_MAX:
                raise Wrong(
                    "a watch continued after the store was rolled back to an earlier state, but it should have "
                    "raised `Compacted` to tell its client about the rollback",
                    watch,
                )
    except Wrong as wrong:
        return wrong.verdict
    return Verdict("ok", f"{len(changes)} changes: nothing is wrong")


judge_revisions.spans_timelines = True  # type: ignore[attr-defined]


def judge_lease_ids(operations: Sequence[Operation]) -> Verdict:
    """Judge whether each lease has an id of its own. Otherwise a former holder could use another client's lock."""
    grants: dict[int, Operation] = {}
    for each in operations:
        if each.call.function == "grant" and each.completed is not None:
            _, lease = each.call.result
            if grants.setdefault(lease, each) is not each:
                return Wrong(f"two leases have the id {lease}", grants[lease], each).verdict
    return Verdict("ok", f"{len(grants)} leases: nothing is wrong")


judge_lease_ids.spans_timelines = True  # type: ignore[attr-defined]


def _check_growth(operations: Iterable[Operation], what: str) -> None:
    """Check that each revision or token is given once, and is above all that were answered before its request."""
    events = [(place, each) for each in operations for place in (each.invoked, each.completed or 0)]
    given: dict[int, Operation] = {}
    highest: Operation | None = None
    for place, operation in sorted(events, key=lambda event: event[0]):
        number = revision_of(operation)
        if place == operation.invoked:
            if highest is not None and number <= revision_of(highest):
                raise Wrong(
                    f"{what}s must increase, but {what} {number} is not higher than {revision_of(highest)}, which was "
                    "issued earlier",
                    highest,
                    operation,
                )
        elif given.setdefault(number, operation) is not operation:
            raise Wrong(f"{what} {number} was issued twice", given[number], operation)
        elif highest is None or number > revision_of(highest):
            highest = operation
