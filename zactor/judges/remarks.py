"""Says what a verdict on a history rests on: how many operations were answered, and what the history leaves unchecked.

A judge looks for answers that contradict each other, so a history without answers is `ok`. Nothing here changes a
verdict.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from zactor.judges.history import Call, Operation
from zactor.judges.models import BUILT_IN
from zactor.judges.transactions.lists import FUNCTION, transactions_in
from zactor.judges.verdict import SHOWN_MAX
from zactor.values.phrases import counted, shortened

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


def unchecked(operations: Sequence[Operation], *, are_transactions: bool, has_own_rules: bool) -> Iterator[str]:
    """Yield a sentence for each part of a judged history about which its verdict says nothing.

    `has_own_rules` says that a user's model or judge gives the functions their meaning.
    """
    answered = [each for each in operations if each.outcome == "ok"]
    if not answered:
        yield f"no operation was answered, of {len(operations)}" if operations else "the history has no operations"
        return
    calls = Counter(each.call.function for each in operations)
    silent = sorted(calls.keys() - {each.call.function for each in answered})
    for function in silent:
        yield f"no {function} was answered, of {counted(calls[function], 'call')}"
    if count := sum(each.invoked < 0 for each in operations):
        yield f"the invoke of {counted(count, 'operation')} is missing, so the history does not show when each began"
    if are_transactions:
        yield from _of_transactions(operations)
    elif not (silent or has_own_rules) and not calls.keys().isdisjoint(_READS | _WRITES):
        yield from _of_keys(*_written_and_read(operations))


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


def doubts_of_times(operations: Sequence[Operation], *, needs_times: bool) -> Iterator[str]:
    """Yield a sentence if the times cannot be right, for a judge that orders the events by their times."""
    events = [(each.invoked, each.invoked_ns) for each in operations if each.invoked >= 0]
    events += [(each.completed, each.ended_ns or 0) for each in operations if each.completed is not None]
    times = [at_ns for _, at_ns in sorted(events)]
    if count := sum(later < earlier for earlier, later in pairwise(times)):
        yield f"the time goes back at {counted(count, 'event')}; the judge has followed the times, and not the lines"
    elif needs_times and len(set(times)) == 1:
        yield "all events have the same time, so no read can be too late"


def _of_transactions(operations: Sequence[Operation]) -> Iterator[str]:
    transactions = transactions_in(operations)
    written = {key for each in transactions if each.operation.outcome == "ok" for key in each.appends}
    read = {step.key for each in transactions for step in each.reads}
    written |= {step.key for each in transactions for step in each.reads if step.values}  # by an unknown transaction
    yield from _of_keys(written, read)
    if names := sorted({each.call.function for each in operations} - {FUNCTION}):
        listed = shortened(", ".join(names), _NAMES_LENGTH_MAX)
        yield f"each call of {listed} was judged as a transaction, by its steps alone"
    if len({each.call.key for each in operations}) > 1:
        yield (
            "the field `key` is ignored, so all transactions share their lists; if each key is a store of its own, "
            'make it a part of the keys in the steps, as in ["append", ["store-1", "x"], 1]'
        )


def _of_keys(written: set[Any], read: set[Any]) -> Iterator[str]:
    if not written:
        yield "nothing was written"
    elif written.isdisjoint(read):
        yield "no key that was written was also read"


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
