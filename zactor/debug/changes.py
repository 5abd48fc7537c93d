"""Finds the parts of an actor's values that have changed since the last look.

`ChangeFinder.look` compares the live values with their snapshots (`snapshots.py`), and goes down only into the parts
that differ. A snapshot is never changed: the new one shares the parts that are still equal. So Python works only on the
changes, and the snapshot from before an input is still there afterwards.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from itertools import repeat
from typing import Any, NamedTuple

from zactor.debug.snapshot_texts import SetPart
from zactor.debug.snapshots import (
    COPIES,
    ITEMS,
    MISSING,
    AliasMark,
    ArrayCopy,
    Field,
    HandleMark,
    ObjectCopy,
    ValuePath,
    fields_of,
    is_dense_array,
    is_fixed,
    is_frozen,
    is_handle,
    part_at,
    reader_of,
)
from zactor.recording.objects import Needed
from zactor.table import Table, value_in
from zactor.values.comparing import same
from zactor.values.secret import BLANK, hidden, hidden_in_bytes
from zactor.values.text import common_length

VALUES_MAX = 100_000
"""The most values of one attribute that are followed. To compare so many takes about a millisecond for each input."""

ARRAY_BYTES_MAX = 8 << 20
"""The size of the largest array that is followed, for the same reason."""

SHORT = 8
"""A tuple or a set of up to so many items is shown whole. Of an array, so many changed items are shown."""

FEW = 30
"""The most keys of a dict that are compared one by one. For more, the way through C is faster."""

SHORT_TEXT = 60
"""Two texts that begin with more equal characters are shown from the first difference on."""

_SCALARS = frozenset((int, str, float, bool, bytes, type(None)))


class Change(NamedTuple):
    """The snapshots of the value at `path`, before and after. `more` counts further changed items of an array."""

    path: ValuePath
    old: Any
    new: Any
    more: int = 0


class _NotFollowed(Exception):
    """A container cannot be followed, for the reason in the text."""


class ChangeFinder:
    """Follows values by their names. `snapshot` has them as they were at the last look."""

    def __init__(self) -> None:
        self.snapshot: dict[str, Any] = {}
        self.unfollowed: dict[str, str] = {}
        """The reason for each value that is not followed, by its path without the keys."""
        self._live: dict[str, Any] = {}
        self._changes: list[Change] = []
        self._places: dict[int, ValuePath] = {}  # by the identity of an object: the path at which it is followed
        self._has_claimed = False  # in this look
        self._values_left = 0

    def look(self, live: dict[str, Any]) -> list[Change]:
        """Return how the values differ from those of the last look."""
        self._live = live
        self._changes = []
        self._has_claimed = False
        self.snapshot = self._dict(self.snapshot, live, ())
        self._live = {}
        return self._changes

    def _live_at(self, path: ValuePath) -> object:
        return part_at(self._live, path)

    # --- values that differ from their snapshots
    def _renewed(self, before: Any, live: Any, path: ValuePath) -> Any:
        """Note the changes of a value, and return its new snapshot."""
        if type(before) is int and type(live) is int:  # the usual case
            self._changes.append(Change(path, before, live))
            return live
        if type(before) is AliasMark:
            before = part_at(self.snapshot, before.path)
        try:
            after = self._renewed_parts(before, live, path)
        except (Exception, Needed):  # `_copy` names the cause
            after = None
        if after is None:
            self._values_left = VALUES_MAX
            after = self._copy(live, path)
            self._changes += _whole_changes(before, after, path)
        return after

    def _renewed_parts(self, before: Any, live: Any, path: ValuePath) -> Any:
        """Do `_renewed` part by part. Return None if the two values are not of one sort that has parts."""
        kind: Any = type(live)
        if kind is list and type(before) is list and len(live) <= VALUES_MAX:
            return self._list(before, live, path)
        if kind is dict and type(before) is dict and len(live) <= VALUES_MAX:
            return self._dict(before, live, path)
        earlier = before.kind if type(before) is ObjectCopy else type(before)
        is_short_tuple = type(before) is tuple and len(before) <= SHORT
        if earlier.__qualname__ != kind.__qualname__ or is_short_tuple or not (fields := fields_of(before)):
            return None
        self._claim(live, path)
        if kind is not Table:
            return _as_object(live, self._dict(fields, fields_of(live), path, are_fields=True))
        rows = fields_of(live)[ITEMS]
        if len(rows) > VALUES_MAX:
            return None
        for key in _differing_keys(fields[ITEMS], rows):
            old, new = (value_in(each[key]) if key in each else MISSING for each in (fields[ITEMS], rows))
            self._values_left = VALUES_MAX
            if not _equal(row := self._copy(old, (*path, key)), new):
                self._renewed(row, new, (*path, key))
        return ObjectCopy(Table, {ITEMS: dict(rows)})

    def _dict(
        self, before: dict[Any, Any], live: dict[Any, Any], path: ValuePath, *, are_fields: bool = False
    ) -> dict[Any, Any]:
        after = dict(before)
        for key in _differing_keys(before, live):
            if key not in before:
                _check_keys((key,))
            inner = _inside(path, key, are_fields=are_fields)
            after[key] = self._renewed(before.get(key, MISSING), live.get(key, MISSING), inner)
            if key not in live:
                del after[key]
        return after

    def _list(self, before: list[Any], live: list[Any], path: ValuePath) -> list[Any]:
        differing = _differing(before, live)
        surplus = len(before) - len(live)
        if differing and (surplus or len(differing) > 2):  # the items may only have moved
            first = differing[0]
            if surplus < 0 and _equal(before[first:], live[first - surplus :]):
                return before[:first] + self._added(live[first : first - surplus], first, path) + before[first:]
            end = first + max(surplus, 1)  # a full queue loses one item, and gains another
            rest = before[end:]
            if rest and _equal(rest, live[first : first + len(rest)]):
                self._changes.append(Change(*_stretch(before[first:end], first, path), MISSING))
                before = before[:first] + rest
                differing = []
        after = before[: len(live)]
        for index in differing:
            after[index] = self._renewed(before[index], live[index], (*path, index))
        if len(before) > len(live):
            self._changes.append(Change(*_stretch(before[len(live) :], len(live), path), MISSING))
        elif len(before) < len(live):
            after += self._added(live[len(before) :], len(before), path)
        return after

    def _added(self, items: list[Any], start: int, path: ValuePath) -> list[Any]:
        self._values_left = VALUES_MAX
        copies = [self._copy(each, (*path, index)) for index, each in enumerate(items, start)]
        place, added = _stretch(copies, start, path)
        self._changes.append(Change(place, MISSING, added))
        return copies

    # --- new snapshots
    def _copy(self, live: Any, path: ValuePath) -> Any:
        """Return the snapshot of a value; or a mark, if the value cannot be followed."""
        if live is MISSING or is_fixed(type(live)):
            return live
        if is_handle(type(live)):
            mark = HandleMark(live)
            if mark.text == BLANK:
                self._note_unfollowed(path, "no recording has a secret")
            return mark
        try:
            return self._copy_parts(live, path)
        except _NotFollowed as problem:
            because = str(problem)
        except RecursionError:
            because = "it is nested too deeply"
        except (Exception, Needed) as problem:
            because = f"it cannot be read: {type(problem).__name__}"
        self._note_unfollowed(path, because)
        return HandleMark(live, because)

    def _note_unfollowed(self, path: ValuePath, because: str) -> None:
        steps = (f".{step}" if type(step) is Field else "[...]" for step in path[1:])
        self.unfollowed.setdefault(path[0] + "".join(steps), because)

    def _copy_parts(self, live: Any, path: ValuePath, *, are_fields: bool = False) -> Any:
        kind = type(live)
        if kind in (list, dict, set, Table):
            if len(live) > self._values_left:
                raise _NotFollowed(f"its attribute has more than {VALUES_MAX:,} values")
            self._values_left -= len(live)
            if kind is Table:
                return ObjectCopy(Table, {ITEMS: dict(fields_of(live)[ITEMS])})
            if kind is list:
                is_flat = _SCALARS.issuperset(map(type, live))
                return live.copy() if is_flat else [self._copy(each, (*path, at)) for at, each in enumerate(live)]
            _check_keys(live)
            if kind is set:
                return live.copy()
            return {key: self._copy(each, _inside(path, key, are_fields=are_fields)) for key, each in live.items()}
        if kind is bytearray or is_dense_array(live):
            if (len(live) if kind is bytearray else live.nbytes) > ARRAY_BYTES_MAX:
                raise _NotFollowed(f"it has more than {ARRAY_BYTES_MAX >> 20} MiB")
            return live.copy() if kind is bytearray else ArrayCopy(live)
        if reader_of(kind) is None:
            raise _NotFollowed(f"a {kind.__name__} cannot be copied")
        if (place := self._claim(live, path)) != path:
            return AliasMark(place, self._live_at)
        return _as_object(live, self._copy_parts(fields_of(live), path, are_fields=True))

    def _claim(self, live: object, path: ValuePath) -> ValuePath:
        """Return the path at which an object is followed. Objects that hold each other would never end otherwise."""
        if is_frozen(type(live)):
            return path
        if not self._has_claimed:  # an object that is an attribute itself has no shorter path
            self._has_claimed = True
            self._places |= {id(value): (name,) for name, value in self._live.items() if type(value) not in _SCALARS}
        place = self._places.get(id(live))
        if place is None or self._live_at(place) is not live:
            place = self._places[id(live)] = path
        return place


def _check_keys(keys: Iterable[Any]) -> None:
    if not _SCALARS.issuperset(map(type, keys)) and not all(map(_is_constant, keys)):
        raise _NotFollowed("it has objects that can change as its keys or members")


def _is_constant(value: Any) -> bool:
    if is_fixed(type(value)):
        return True
    fields = fields_of(value)
    return is_frozen(type(value)) and all(map(_is_constant, fields.get(ITEMS, fields.values())))


def _as_object(live: object, fields: dict[str, Any]) -> Any:
    """Return the snapshot of an object with these snapshots of its fields: the object itself, if nothing can change."""
    parts = fields.get(ITEMS, fields.values())
    if is_frozen(type(live)) and type(parts) is not HandleMark and COPIES.isdisjoint(map(type, parts)):
        return live
    return ObjectCopy(type(live), fields)


def _inside(path: ValuePath, key: Any, *, are_fields: bool) -> ValuePath:
    if not are_fields:
        return (*path, key)
    return path if key == ITEMS else (*path, Field(key))


def _stretch(items: list[Any], start: int, path: ValuePath) -> tuple[ValuePath, Any]:
    """Return the path and the value of successive items of a list: an index for one item, and else a slice."""
    return ((*path, start), items[0]) if len(items) == 1 else ((*path, slice(start, start + len(items))), items)


# --- comparing
def _equal(snapshot: Any, live: Any) -> bool:
    try:
        return snapshot is live or (snapshot == live) is True
    except (Exception, Needed):  # as an array does, which has taken the place of a number
        return False


def _may_differ(snapshot: Any, live: Any) -> bool:
    """Return whether a value differs. For many objects, just say yes: to find the changes costs as much as `==`."""
    if snapshot is live:
        return False
    if type(snapshot) in (list, dict) and len(snapshot) > FEW:
        items = snapshot if type(snapshot) is list else snapshot.values()
        if type(next(reversed(items))) is ObjectCopy:
            return True
    return not _equal(snapshot, live)


def _differing(before: list[Any], live: list[Any]) -> list[int]:
    """Return the indices at which both lists have items, and these differ. Most items are compared only in C."""
    count = min(len(before), len(live))
    if len(before) < len(live) and _equal(before, live[:count]):
        return []
    size = 2 * math.isqrt(count) + SHORT
    found = []
    for start in range(0, count, size):
        end = min(start + size, count)
        if count <= size or not _equal(before[start:end], live[start:end]):
            found += [at for at in range(start, end) if before[at] is not live[at] and not _equal(before[at], live[at])]
    return found


def _differing_keys(before: dict[Any, Any], live: dict[Any, Any]) -> list[Any]:
    """Return the keys whose values differ, or that only one of two dicts has, and perhaps some more."""
    if len(before) <= FEW:
        found = [key for key, old in before.items() if _may_differ(old, live.get(key, MISSING))]
        return found if before.keys() == live.keys() else found + [key for key in live if key not in before]
    keys = list(before)
    live_keys = list(live)
    added = live_keys[len(keys) :]
    del live_keys[len(keys) :]
    if _equal(keys, live_keys):
        values = list(live.values())
    else:
        values = list(map(live.get, keys, repeat(MISSING)))
        added = [key for key in live if key not in before]
    return [keys[at] for at in _differing(list(before.values()), values)] + added


def _whole_changes(before: Any, after: Any, path: ValuePath) -> list[Change]:
    """Return the changes between two snapshots that were not compared part by part."""
    kind = type(after)
    if kind is not type(before):
        return [Change(path, before, after)]
    if kind is ArrayCopy and before.form == after.form:
        return _array_changes(before, after, path)
    if kind is HandleMark:
        return [] if before.text == after.text else [Change(path, before, after)]
    if kind not in COPIES and same(before, after):
        return []
    if kind is set and max(len(before), len(after)) > SHORT:
        return [Change(path, SetPart(before - after), SetPart(after - before))]
    if kind in (str, bytes, bytearray) and (start := common_length(before, after)) > SHORT_TEXT:
        before, after = (hidden(each) if kind is str else hidden_in_bytes(bytes(each)) for each in (before, after))
        start = common_length(before, after)  # no cut may lie within a secret
        return [Change((*path, slice(start, None)), before[start:], after[start:])]
    return [Change(path, before, after)]


def _array_changes(before: ArrayCopy, after: ArrayCopy, path: ValuePath) -> list[Change]:
    import numpy as np

    if before.content == after.content:
        return []
    shape = tuple(after.array.shape)
    old, new = (np.frombuffer(each.content, np.uint8).reshape(*shape, -1) for each in (before, after))
    places = np.argwhere((old != new).any(axis=-1))
    changes = []
    for index in map(tuple, places[:SHORT].tolist()):
        inner = (*path, index[0] if len(index) == 1 else index) if index else path
        changes.append(Change(inner, before.array[index].item(), after.array[index].item()))
    return [*changes[:-1], changes[-1]._replace(more=len(places) - len(changes))]
