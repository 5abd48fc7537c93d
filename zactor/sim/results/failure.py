"""The parts of a simulated run's result that say where the run went wrong."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from zactor.judges.history import Operation
from zactor.judges.verdict import SHOWN_MAX


class OperationEnd(msgspec.Struct, frozen=True):
    """The time at which a client noted the outcome of an operation, or invoked an operation that has none."""

    client: str
    at_ns: int


class FailurePlace(msgspec.Struct, frozen=True, kw_only=True):
    """The input of an actor after which a violation showed.

    `after` describes the input, such as `Vote(term=3) from peer/1`. `zactor replay` of the actor `replay` stops at the
    id `stop_at`, before the handler that took the input, or that gave a client the answer. Both are empty if no
    handler of a message was involved. If that handler had its answer from further actors, `inner_replay` and
    `inner_stop_at` lead to the last of these.
    """

    actor: str
    at_ns: int
    after: str
    replay: str = ""
    stop_at: str = ""
    inner_replay: str = ""
    inner_stop_at: str = ""


def ends_of(evidence: Sequence[Operation]) -> tuple[OperationEnd, ...]:
    """Return the last ends of the operations in a judge's evidence, in the order of time."""
    ends = [OperationEnd(each.client, each.ended_ns or each.invoked_ns) for each in evidence]
    ends.sort(key=lambda end: end.at_ns)
    return tuple(ends[-SHOWN_MAX:])
