"""Splits a history into timelines, for runs in which an operator went back: `recover`, `restore`, `discard`.

Such a command says from when on changes may be lost. A timeline is the history up to the next such command, without
the lost operations. Each timeline is judged like a whole history. So no answered operation may be lost, unless a
command said so.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from zactor.judges.history import Operation

NEVER_NS = 1 << 63


class LostSpan(NamedTuple):
    """An interval whose operations a `recover` or `restore` may have undone.

    Operations that ended before `kept_ns` are kept. Of the others that ended before `end_ns`, those that began after
    `lost_ns` are lost, and the rest may be either. `is_whole` means that all nodes went back, and not only one
    group.
    """

    kept_ns: int
    lost_ns: int
    end_ns: int
    is_whole: bool


def timelines(
    operations: Sequence[Operation],
    rewinds: Sequence[Sequence[LostSpan]],
    beside: Collection[str] = (),
    late: Collection[str] = (),
) -> Iterator[list[Operation]]:
    """Yield the operations that still count on each timeline: a `recover` or `restore` begins a new timeline.

    `rewinds` has, for each such command, the spans that are lost after it. `beside` names the functions that nodes
    outside a recovered group answer, whose operations are not lost. `late` names the functions whose answer may be of
    the timeline before, if the command came during the operation.
    """
    ends_ns = [losses[-1].end_ns for losses in rewinds]
    for losses, end_ns in zip([(), *rewinds], [*ends_ns, NEVER_NS], strict=True):
        found = [_until(each, end_ns) for each in operations if each.invoked_ns < end_ns]
        for loss in losses:
            found = list(_without(found, loss, () if loss.is_whole else beside))
            found = [_unknown(each) if each.call.function in late and _spans(each, loss) else each for each in found]
        yield found


def _spans(operation: Operation, loss: LostSpan) -> bool:
    return operation.outcome == "ok" and operation.invoked_ns < loss.end_ns <= (operation.ended_ns or 0)


def _until(operation: Operation, end_ns: int) -> Operation:
    return operation if (operation.ended_ns or 0) < end_ns else _unknown(operation)


def _without(operations: Iterable[Operation], loss: LostSpan, spared: Collection[str]) -> Iterator[Operation]:
    for each in operations:
        if each.invoked_ns < loss.kept_ns and _spans(each, loss):
            yield _unknown(each)  # the command may renumber its answer, but not the later ones that were given before
        elif not loss.kept_ns <= (each.ended_ns or NEVER_NS) < loss.end_ns or each.call.function in spared:
            yield each
        elif each.invoked_ns <= loss.lost_ns:
            yield each if each.outcome == "failed" else _unknown(each)


def _unknown(operation: Operation) -> Operation:
    call = replace(operation.call, result=None, known=False)
    return replace(operation, call=call, completed=None, outcome="unknown")
