"""A judge of revisions and fencing tokens across `recover` and `restore`: none is given twice, and no watch goes on."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict

from .judges import Wrong

CHANGES = frozenset({"put", "delete", "cas", "txn", "count", "grant"})
"""Operations that get a revision of their own."""

GAP_MAX = 1_000_000
"""More revisions than a trial gives, and fewer than a second of the floor: a watch that goes further has gone back."""


def judge_revisions(operations: Sequence[Operation]) -> Verdict:
    """Judge all answers of a run, also those that were lost since."""
    answered = [each for each in operations if each.completed is not None]
    changes = [each for each in answered if each.call.function in CHANGES]
    try:
        _check_growth(changes, "revision")
        _check_growth([each for each in answered if each.call.function == "acquire"], "token")
        for watch in answered:
            if watch.call.function == "watch" and watch.call.result[0] - watch.call.arguments[0] > GAP_MAX:
                raise Wrong("a watch went on, though the store went back in time", watch)
    except Wrong as wrong:
        return wrong.verdict
    return Verdict("ok", f"{len(changes)} changes: nothing is wrong")


judge_revisions.spans_timelines = True  # type: ignore[attr-defined]


def _check_growth(operations: Iterable[Operation], what: str) -> None:
    """Check that each number is given once, and is above those that were known when it was asked for."""
    events = [(place, each) for each in operations for place in (each.invoked, each.completed or 0)]
    given: dict[int, Operation] = {}
    highest: Operation | None = None
    for place, operation in sorted(events, key=lambda event: event[0]):
        number = operation.call.result[0]
        if place == operation.invoked:
            if highest is not None and number <= highest.call.result[0]:
                raise Wrong(f"{what} {number} is not above {highest.call.result[0]}, given before", highest, operation)
        elif given.setdefault(number, operation) is not operation:
            raise Wrong(f"{what} {number} is given twice", given[number], operation)
        elif highest is None or number > highest.call.result[0]:
            highest = operation
