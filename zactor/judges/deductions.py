"""Facts about single calls that follow from the answers of a whole history. They save the search many attempts.

A search uses an answer only when it comes to it, and then has to undo all wrong steps before. But where every value is
written once, an answer shows in which state, or after which others, an earlier call was done. These facts hold in every
order that explains the answers, so they never hide one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Any

from msgspec import structs

from zactor.judges.history import Call
from zactor.judges.search import NEVER, CallFacts, Guard, SearchItem, after


# --- a value that is overwritten
def shown_of_writes(writes: Mapping[int, Any], values: Iterable[Any], optional: Collection[int]) -> CallFacts:
    """Return facts about calls (by id) that write their argument. Optional ones can be left out if nobody read their
    value.
    """
    seen = set(values)
    return CallFacts(absent={number for number in optional if number in writes and writes[number] not in seen})


# --- a value that grows
def shown_of_appends(
    appends: Mapping[int, Any], puts: Mapping[int, Any], values: Iterable[Any], optional: Collection[int]
) -> CallFacts:
    """Return facts about calls (by id) that append their argument to a text or a sequence, and about those that replace
    it.

    `values` were read. If a value can be composed in only one way, each piece was appended to the pieces before it. A
    piece that is in no value was never seen; if it is `optional`, too, it can be left out.
    """
    wholes, pieces = set(puts.values()), Counter(appends.values())
    ids = {piece: number for number, piece in appends.items() if pieces[piece] == 1}
    needs: dict[int, Any] = {}
    makes: dict[int, tuple[Any, ...]] = dict.fromkeys(appends, ())
    for value in dict.fromkeys(values):
        places = [] if value is None else _places(value, wholes, pieces)
        if places is None or any(value[begin:end] not in ids for begin, end in places):
            return CallFacts(needs=needs)
        for begin, end in places:
            number = ids[value[begin:end]]
            needs[number] = value[:begin] or None
            makes[number] = (value[:end],)
    seen = {*values, *needs.values()}
    unseen = {number for number, value in puts.items() if value not in seen} | {
        each for each in makes if not makes[each]
    }
    return CallFacts(absent=unseen & set(optional), needs=needs, makes=makes)


def _places(value: Any, wholes: Collection[Any], pieces: Collection[Any]) -> list[tuple[int, int]] | None:
    """Return where the pieces of a value begin and end, if it can be composed in only one way; else None."""
    if not isinstance(value, str | tuple):
        return None if pieces else []
    nothing = value[:0]
    lengths = {len(piece) for piece in pieces if piece.__class__ is value.__class__ and piece}
    ways = [1 + (nothing in wholes) + (nothing in pieces)]
    begins = [-1]
    for end in range(1, len(value) + 1):
        ways.append(value[:end] in wholes)
        begins.append(-1)
        for begin in (end - length for length in lengths if length <= end):
            if ways[begin] and value[begin:end] in pieces:
                ways[end] += ways[begin]
                begins[end] = begin
    if ways[-1] != 1:
        return None
    places: list[tuple[int, int]] = []
    end = len(value)
    while end > 0 and begins[end] >= 0:
        places.append((begins[end], end))
        end = begins[end]
    return places


# --- first in, first out
def shown_of_queue(items: Sequence[SearchItem], ordered: bool) -> CallFacts:
    """Return facts about `enqueue value` and `dequeue`, where no value was enqueued twice.

    A value is dequeued once, after it was enqueued. If one value was certainly dequeued before another, it was enqueued
    before it, too (Gibbons and Korach 1997, section 4). A dequeue with an unknown answer took no value that others are
    known to have taken. A value that was not dequeued and perhaps never enqueued is left out, with the unknown dequeue
    that may have taken it.
    """
    enqueues = [item for item in items if item.call.function == "enqueue"]
    taken, contrary = _taken(items, {item.call.arguments[0] for item in enqueues})
    unsure = [item for item in items if item.call.function == "dequeue" and not item.call.known]
    if len({item.call.arguments for item in enqueues}) < len(enqueues):
        return CallFacts()
    guards: dict[int, Guard] = {item.id: partial(_head_is_free, frozenset(taken)) for item in unsure}
    ids = {item.call.arguments[0]: item.id for item in enqueues}
    takers = [item._replace(id=ids[value]) for value, item in taken.items() if value in ids]
    for enqueue in enqueues:
        taker = taken.get(enqueue.call.arguments[0])
        if not ordered or (taker is None and unsure):
            continue  # an unknown dequeue may have taken it
        before = [each for each in takers if each.end < (NEVER if taker is None else taker.start)]
        guards[enqueue.id] = after(before)  # values are dequeued in the order in which they were enqueued
    absent = {item.id for item in enqueues if item.end == NEVER and item.call.arguments[0] not in taken}
    return CallFacts(contrary, absent, guards)


def _taken(items: Sequence[SearchItem], values: Collection[Any]) -> tuple[dict[Any, SearchItem], list[int]]:
    """Return the dequeue of each value, and contradictory ones: two of one value, or one of a value never enqueued."""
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
    return not state or state[0] not in taken


# --- values that have names
def shown_of_names(items: Sequence[SearchItem]) -> CallFacts:
    """Return facts about `put`, `create`, `delete` and `rename`, where no value is written twice.

    A value that is gone never comes back. So its name is not changed before all calls that saw the value are done.
    Values that nobody saw are interchangeable.
    """
    written = Counter(item.call.arguments[1] for item in items if item.call.function in ("put", "create"))
    if any(count > 1 for count in written.values()):
        return CallFacts()
    readers: dict[Any, set[int]] = {}
    for item in items:
        for value in _values_seen(item):
            readers.setdefault(value, set()).add(item.id)
    writers = (item for item in items if item.call.function not in ("get", "list"))
    guards = {item.id: partial(_takes_nothing_unseen, readers, item.call) for item in writers}
    alike = {
        item.id: structs.replace(item.call, arguments=(item.call.arguments[0], ...))
        for item in items
        if item.call.function in ("put", "create") and item.call.arguments[1] not in readers
    }
    return CallFacts(guards=guards, alike=alike)


def _values_seen(item: SearchItem) -> Iterable[Any]:
    if item.call.function == "get":
        return (item.call.result,)
    is_listing = item.call.function == "list" and isinstance(item.call.result, tuple)
    return (pair[-1] for pair in item.call.result) if is_listing else ()


def _takes_nothing_unseen(
    readers: Mapping[Any, AbstractSet[int]], call: Call, state: Any, done: AbstractSet[int]
) -> bool:
    names = dict(state)
    match call.function:
        case "create":
            return True
        case "rename":
            name = call.arguments[1] if call.arguments[0] in names else None
        case _:
            name = call.arguments[0]
    return name not in names or readers.get(names[name], set()) <= done
