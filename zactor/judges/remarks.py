"""Says what a verdict on a history rests on: how many operations were answered, and what the history leaves unchecked.

A judge looks for answers that contradict each other, so it finds nothing where no answer could. `why_unjudged` tells
such a history, and the other functions change no verdict.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from zactor.judges.history import Call, Operation
from zactor.judges.models import BUILT_IN
from zactor.judges.transactions.lists import transactions_in
from zactor.judges.verdict import SHOWN_MAX
from zactor.values.texts.phrases import counted, shortened

_READS = frozenset({"read", "get", "list", "digest", "dequeue"})
_WRITES = frozenset({"write", "put", "append", "add", "enqueue", "create", "cas"})

_NAMES_LENGTH_MAX = 80


class OutcomeCounts(NamedTuple):
    """The numbers of a history's operations by their outcome. An operation that never ended is unknown."""

    answered: int
    failed: int
    unknown: int

    def __str__(self) -> str:
        return f"{self.answered} answered, {self.failed} failed, {self.unknown} unknown"


def outcome_counts(operations: Sequence[Operation]) -> OutcomeCounts:
    """Count the operations by their outcome."""
    counts = Counter(each.outcome for each in operations)
    return OutcomeCounts(counts["ok"], counts["failed"], counts["unknown"] + counts["pending"])


def why_unjudged(operations: Sequence[Operation], level: str, *, are_transactions: bool) -> str:
    """Return why a built-in model or level could not have found a lost write in a history with answers, or ""."""
    if are_transactions:
        transactions = transactions_in(operations)
        written = {key for each in transactions if each.operation.outcome != "failed" for key in each.appends}
        read = {step.key for each in transactions for step in each.reads}
        has_writes = any(each.appends for each in transactions)
    else:
        written, read = _written_and_read(operations)
        has_writes = any(each.call.function in _WRITES for each in operations)
    if has_writes and written.isdisjoint(read):
        return "no key that was written was also read" if written else "each write has failed"
    is_bounded = level.startswith("bounded:")
    needs_invokes = is_bounded or level in ("linearizable", "strict-serializable")
    if needs_invokes and all(each.invoked < 0 for each in operations):
        return "no operation has an invoke, so the history does not show when each began"
    if is_bounded and len({at_ns for each in operations for at_ns in (each.invoked_ns, each.ended_ns or 0)}) == 1:
        return "all events have the same time, so no read can be too late"
    return ""


def unchecked(operations: Sequence[Operation], *, follows_times: bool) -> Iterator[str]:
    """Yield a sentence for each part of a judged history about which its verdict says nothing."""
    calls = Counter(each.call.function for each in operations)
    for function in sorted(calls.keys() - {each.call.function for each in operations if each.outcome == "ok"}):
        yield f"no {function} was answered, of {counted(calls[function], 'call')}"
    if calls and calls.keys() <= _READS:
        yield "nothing was written"
    if count := sum(each.invoked < 0 for each in operations):
        yield f"the invoke of {counted(count, 'operation')} is missing, so the history does not show when each began"
    if follows_times:
        events = [(each.invoked, each.invoked_ns) for each in operations if each.invoked >= 0]
        events += [(each.completed, each.ended_ns or 0) for each in operations if each.completed is not None]
        if count := sum(later < earlier for (_, earlier), (_, later) in pairwise(sorted(events))):
            yield f"the time goes back at {counted(count, 'event')}; the judge has followed the times, not the lines"


def has_read_back(operations: Sequence[Operation]) -> bool | None:
    """Return whether any written key was also read. Return None if nothing was written, or if each read has failed."""
    written, read = _written_and_read(operations)
    if not written or (not read and any(each.call.function in _READS for each in operations)):
        return None
    return not written.isdisjoint(read)


def _written_and_read(operations: Sequence[Operation]) -> tuple[set[Any], set[Any]]:
    answered = (each.call for each in operations if each.outcome == "ok")
    written = {each.call.key for each in operations if each.call.function in _WRITES and each.outcome != "failed"}
    return written, {each.key for each in answered if each.function in _READS or each.result is not None}


def initial_value_hint(operations: Sequence[Operation], evidence: Sequence[Operation], model: str) -> str | None:
    """Return a sentence that names `--initial`, if the evidence has a value that was found before any write."""
    initial = BUILT_IN[model].initial
    shown = evidence[:SHOWN_MAX]
    for key, value in dict.fromkeys((each.call.key, found) for each in shown for found in _found_by(each.call)):
        first = _first_to_find(operations, key, value)
        if first is not None and value != initial:
            return (
                f"operation {first.id} found {_json(value)} before any write, but the model {model} begins as "
                f"{_json(initial)}; if that is the initial value of your system, add --initial with it"
            )
    return None


def _first_to_find(operations: Sequence[Operation], key: Hashable, value: Any) -> Operation | None:
    """Return the first operation that found a value, unless a write may explain it, or must have replaced it."""
    of_key = [each for each in operations if each.call.key == key and each.outcome != "failed"]
    first = next(each for each in of_key if value in _found_by(each.call))
    assert first.completed is not None, "only an answer shows a value"
    for each in of_key:
        call = each.call
        if each is first or call.function in _READS or (call.function == "cas" and call.result is False):
            continue
        has_ended = each.completed is not None and each.completed < first.invoked
        may_explain = call.function in ("add", "append") or value in call.arguments[-1:]
        if has_ended or (may_explain and each.invoked < first.completed):
            return None
    return first


def _found_by(call: Call) -> tuple[Any, ...]:
    """Return the value that a call has found, as a tuple with one item or none."""
    if call.function == "cas":
        return call.arguments[:1] if call.result is True else ()
    return (call.result,) if call.known and call.function in _READS else ()


def _json(value: Any) -> str:
    return shortened(json.dumps(value), _NAMES_LENGTH_MAX)
