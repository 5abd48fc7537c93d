"""Facts about single calls that follow from the answers of a whole history. The facts save the search many attempts.

The search uses an answer only when it reaches that call, and then has to undo all wrong steps before. But if every
value is written once, an answer shows in which state an earlier call was done, or after which other calls. Such a fact
holds in every order that explains the answers, so the search misses no order by using the fact.

An *optional* call may never have happened. All calls are named by the ids of their operations.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Any

from msgspec import structs

from zactor.judges.history import Call
from zactor.judges.search import NEVER, CallFacts, Guard, SearchItem, after_those_ended


# --- a value that is overwritten
def shown_of_writes(writes: Mapping[int, Any], values: Iterable[Any], optional: Collection[int]) -> CallFacts:
    """Deduce a hint for a register's linearizability search: leave out unanswered writes whose value nobody read.

    `writes` has the value of each write. `values` are the values that were read.
    """
    seen = set(values)
    return CallFacts(absent={number for number in optional if number in writes and writes[number] not in seen})


# --- a value that grows
def shown_of_appends(
    appends: Mapping[int, Any], puts: Mapping[int, Any], values: Iterable[Any], optional: Collection[int]
) -> CallFacts:
    """Deduce hints for the linearizability search of a text or a sequence that appends extend, and puts replace.

    `appends` has the piece of each append, `puts` the value of each put, and `values` the values that were read. If a
    value can be composed in only one way, each piece was appended to the pieces before it. The search can leave out an
    optional call whose piece or value no read has seen.
    """
    wholes = set(puts.values())
    pieces = Counter(appends.values())
    ids = {piece: number for number, piece in appends.items() if pieces[piece] == 1}
    needs: dict[int, Any] = {}
    makes: dict[int, tuple[Any, ...]] = dict.fromkeys(appends, ())  # stays () if no read has seen the piece
    for value in dict.fromkeys(values):
        spans = [] if value is None else _spans_of_pieces(value, wholes, pieces)
        if spans is None or any(value[begin:end] not in ids for begin, end in spans):
            return CallFacts(needs=needs)  # this read may have seen any call
        for begin, end in spans:
            number = ids[value[begin:end]]
            needs[number] = value[:begin] or None  # None is the state of a key without a value
            makes[number] = (value[:end],)
    seen = {*values, *needs.values()}  # the second pass over `values`, so a generator would not do
    unseen = {number for number, value in puts.items() if value not in seen}
    unseen |= {number for number, states in makes.items() if not states}
    return CallFacts(absent=unseen & set(optional), needs=needs, makes=makes)


def _spans_of_pieces(value: Any, wholes: Collection[Any], pieces: Collection[Any]) -> list[tuple[int, int]] | None:
    """Return where each appended piece begins and ends in a value; None unless there is exactly one composition.

    A composition is one of the `wholes`, or nothing, followed by any number of `pieces`.
    """
    if not isinstance(value, str | tuple):
        return None if pieces else []
    lengths = {len(piece) for piece in pieces if piece.__class__ is value.__class__ and piece}
    ways = [1]  # by `end`: the number of compositions of `value[:end]`
    begins = [-1]  # by `end`: where the last piece of `value[:end]` begins, or -1
    empty = value[:0]
    if empty in wholes:  # an empty put or piece could be part of any value, so no composition is the only one
        ways[0] += 1
    if empty in pieces:
        ways[0] += 1
    for end in range(1, len(value) + 1):
        ways.append(1 if value[:end] in wholes else 0)
        begins.append(-1)
        for begin in (end - length for length in lengths if length <= end):
            if ways[begin] and value[begin:end] in pieces:
                ways[end] += ways[begin]
                begins[end] = begin
    if ways[-1] != 1:
        return None
    spans: list[tuple[int, int]] = []
    end = len(value)
    while end > 0 and begins[end] >= 0:
        spans.append((begins[end], end))
        end = begins[end]
    return spans


# --- first in, first out
def shown_of_queue(items: Sequence[SearchItem], ordered: bool) -> CallFacts:
    """Deduce hints for the linearizability search of a queue; there are none if a value is enqueued twice.

    - A value is dequeued at most once, after it was enqueued.
    - If value A was certainly dequeued before value B, A was also enqueued before B (Gibbons and Korach 1997, section
      4).
    - A dequeue with an unknown answer did not take a value that another dequeue is known to have taken.
    - The search can leave out an optional enqueue whose value nobody got, with the unknown dequeue that may have taken
      the value.
    """
    enqueues = [item for item in items if item.call.function == "enqueue"]
    taken, contrary = _dequeues_by_value(items, {item.call.arguments[0] for item in enqueues})
    unsure = [item for item in items if item.call.function == "dequeue" and not item.call.known]
    if len({item.call.arguments for item in enqueues}) < len(enqueues):
        return CallFacts()
    guards: dict[int, Guard] = {item.id: partial(_head_is_free, taken.keys()) for item in unsure}
    ids = {item.call.arguments[0]: item.id for item in enqueues}
    # Each dequeue under the id of its enqueue: the times of the dequeues order the enqueues.
    after_takers = after_those_ended(item._replace(id=ids[value]) for value, item in taken.items() if value in ids)
    for enqueue in enqueues:
        taker = taken.get(enqueue.call.arguments[0])
        if not ordered or (taker is None and unsure):
            continue  # an unknown dequeue may have taken the value
        taken_from = NEVER if taker is None else taker.start
        guards[enqueue.id] = after_takers(taken_from)  # values are dequeued in the order in which they were enqueued
    absent = {item.id for item in enqueues if item.end == NEVER and item.call.arguments[0] not in taken}
    return CallFacts(contrary, absent, guards)


def _dequeues_by_value(items: Sequence[SearchItem], values: Collection[Any]) -> tuple[dict[Any, SearchItem], list[int]]:
    """Return the dequeue that took each value, and the ids of the first impossible dequeues.

    Two dequeues of the same value are impossible. So is a dequeue of a value that is not among the enqueued `values`.
    """
    taken: dict[Any, SearchItem] = {}
    contrary: list[int] = []
    for item in items:
        value = item.call.result
        if item.call.function == "dequeue" and item.call.known and value is not None:
            other = taken.setdefault(value, item)
            if not contrary and (other is not item or value not in values):
                contrary = [item.id] if other is item else [item.id, other.id]
    return taken, contrary


def _head_is_free(taken: AbstractSet[Any], state: Any, _done: AbstractSet[int]) -> bool:
    """Return whether a dequeue with an unknown answer may happen now: no other dequeue took the queue's head."""
    return not state or state[0] not in taken


# --- values that have names
def shown_of_names(items: Sequence[SearchItem]) -> CallFacts:
    """Deduce hints for the linearizability search of a folder's names; there are none if a value is written twice.

    A value that is replaced or deleted never comes back. So no call removes a value before all reads of that value are
    done. Values that nobody read are interchangeable.
    """
    written = Counter(item.call.arguments[1] for item in items if item.call.function in ("put", "create"))
    if any(count > 1 for count in written.values()):
        return CallFacts()
    readers: dict[Any, set[int]] = {}
    for item in items:
        for value in _values_seen(item):
            readers.setdefault(value, set()).add(item.id)
    writers = (item for item in items if item.call.function not in ("get", "list"))
    guards = {item.id: partial(_removes_no_needed_value, readers, item.call) for item in writers}
    alike = {
        item.id: structs.replace(item.call, arguments=(item.call.arguments[0], ...))  # `...` is any unread value
        for item in items
        if item.call.function in ("put", "create") and item.call.arguments[1] not in readers
    }
    return CallFacts(guards=guards, alike=alike)


def _values_seen(item: SearchItem) -> Iterable[Any]:
    if item.call.function == "get":
        return (item.call.result,)
    is_listing = item.call.function == "list" and isinstance(item.call.result, tuple)
    return (pair[-1] for pair in item.call.result) if is_listing else ()


def _removes_no_needed_value(
    readers: Mapping[Any, AbstractSet[int]], call: Call, state: Any, done: AbstractSet[int]
) -> bool:
    """Return whether a call may happen now: all reads of the value that it would replace or delete are done."""
    names = dict(state)
    match call.function:
        case "create":
            return True
        case "rename":
            name = call.arguments[1] if call.arguments[0] in names else None
        case _:
            name = call.arguments[0]
    return name not in names or readers.get(names[name], set()) <= done
