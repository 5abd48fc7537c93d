"""Finds the parts of an actor's values that have changed since the last look.

`ChangeFinder.look` compares the live values with their snapshots (`snapshots.py`), and goes down only into the parts
that differ. A snapshot is never changed: the new one shares the parts that are still equal. So Python works only on the
changes, and the snapshot from before an input is still there afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Any, NamedTuple

from zactor.context import Later
from zactor.debug.changes.differing import ITEMS_MAX, differing_items, differing_keys, is_unchanged
from zactor.debug.changes.snapshot_texts import SetPart
from zactor.debug.changes.snapshots import (
    COPIES,
    ITEMS,
    MISSING,
    AliasMark,
    ArrayCopy,
    Field,
    GrownList,
    HandleMark,
    ObjectCopy,
    ValuePath,
    fields_of,
    is_dense_array,
    is_fixed,
    is_frozen,
    is_handle,
    part_at,
    plain,
    reader_of,
)
from zactor.recording.objects import Needed
from zactor.recording.values import ElidedBytes
from zactor.table import Table, value_in
from zactor.values.secrets.secret import BLANK, hidden, hidden_in_bytes
from zactor.values.texts.text import common_length
from zactor.values.types.comparing import same

VALUES_MAX = 100_000
"""The most values of one attribute that are followed. To compare so many takes about a millisecond for each input."""

ARRAY_BYTES_MAX = 8 << 20
"""The size of the largest array that is followed, for the same reason."""

SHORT = 8
"""A tuple or a set of up to so many items is shown whole. Of an array, so many changed items are shown."""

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
        self._aliased: set[ValuePath] = set()  # the paths that an `AliasMark` has
        self._has_claimed = False  # in this look
        self._values_left = 0

    def look(self, live: dict[str, Any]) -> list[Change]:
        """Return how the values differ from those of the last look."""
        self._live = live
        changes = self._renew_all()
        if changes and not all(map(self._is_followed, self._aliased)):  # as when a list has moved such an object
            self.snapshot = {}
            self._places = {}
            self._aliased = set()
            self._renew_all()
            self._aliased = set(filter(self._is_followed, self._aliased))  # the others are named as not followed
        self._live = {}
        return changes

    def _renew_all(self) -> list[Change]:
        self._changes = []
        self._has_claimed = False
        self.snapshot = self._dict(self.snapshot, self._live, ())
        return self._changes

    def _is_followed(self, path: ValuePath) -> bool:
        return type(part_at(self.snapshot, path)) is ObjectCopy

    def _live_at(self, path: ValuePath) -> object:
        return part_at(self._live, path)

    # --- values that differ from their snapshots
    def _renewed(self, before: Any, live: Any, path: ValuePath) -> Any:
        """Note the changes of a value, and return its new snapshot."""
        if type(before) is type(live) is int:  # the usual case
            if before != live:
                self._changes.append(Change(path, before, live))
            return live
        if type(before) is AliasMark:
            is_same = before.number == id(live)
            before = part_at(self.snapshot, before.path)
            if _is_copy_of(before, type(live)) and self._claim(live, path) != path:  # a cycle would never end otherwise
                after = self._copy(live, path)
                self._changes += [] if is_same else [Change(path, before, after)]
                return after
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
        if kind is list and type(before) in (list, GrownList) and len(live) <= VALUES_MAX:
            return self._list(before, live, path)
        if kind is dict and type(before) is dict and len(live) <= VALUES_MAX:
            return self._dict(before, live, path)
        fields = fields_of(before)
        is_shared = (
            type(before).__qualname__ == kind.__qualname__ and fields and not (kind is tuple and len(before) <= SHORT)
        )
        if not (is_shared or _is_copy_of(before, kind)):
            return None
        self._claim(live, path)
        if kind is not Table:
            return _as_object(live, self._dict(fields, fields_of(live), path, are_fields=True))
        rows = fields_of(live)[ITEMS]
        if len(rows) > VALUES_MAX:
            return None
        keys = dict.fromkeys(chain(*differing_keys(fields[ITEMS], rows)))
        for key in keys:
            if fields[ITEMS].get(key) != rows.get(key):
                old, new = (value_in(each[key]) if key in each else MISSING for each in (fields[ITEMS], rows))
                self._values_left = VALUES_MAX
                self._renewed(self._copy(old, (*path, key)), new, (*path, key))
        return _as_object(live, {ITEMS: dict(rows)}) if keys else before

    def _dict(
        self, before: dict[Any, Any], live: dict[Any, Any], path: ValuePath, *, are_fields: bool = False
    ) -> dict[Any, Any]:
        changed, gone, added = differing_keys(before, live)
        if not (changed or gone or added):
            return before
        after = before.copy()
        for key in changed:
            after[key] = self._renewed(before[key], live[key], _inside(path, key, are_fields=are_fields))
        for key in gone:
            del after[key]
            if key not in live:
                self._renewed(before[key], MISSING, _inside(path, key, are_fields=are_fields))
        has_moved = False
        for key in added:
            _check_keys((key,))
            has_moved = has_moved or key in before
            after[key] = before.get(key, MISSING)
            if not is_unchanged(after[key], live[key]):
                after[key] = self._renewed(after[key], live[key], _inside(path, key, are_fields=are_fields))
        if has_moved and path and not are_fields:
            self._note_order(list(filter(live.__contains__, before)), list(filter(before.__contains__, live)), path)
        return after

    def _note_order(self, old: list[Any], new: list[Any], path: ValuePath) -> None:
        """Note the stretch within which the keys of a dict have another order, or are others such as 1 and True."""
        if differing := [at for at in differing_items(old, new) if not same(old[at], new[at])]:
            stretch = slice(differing[0], differing[-1] + 1)
            self._changes.append(Change((*path, Field("keys()"), stretch), old[stretch], new[stretch]))

    def _list(self, snapshot: list[Any] | GrownList, live: list[Any], path: ValuePath) -> list[Any] | GrownList:
        before: list[Any] = plain(snapshot)
        differing = differing_items(before, live)
        surplus = len(before) - len(live)
        if not (differing or surplus):
            return snapshot
        if not differing and ITEMS_MAX < len(before) < len(live):
            items = before if type(snapshot) is GrownList else before.copy()
            items += self._added(live[len(before) :], len(before), path)
            return GrownList(items, len(items))
        if differing and (surplus or len(differing) > 2):  # the items may only have moved
            first = differing[0]
            if surplus < 0 and not differing_items(before[first:], live[first - surplus :]):
                return before[:first] + self._added(live[first : first - surplus], first, path) + before[first:]
            end = first + max(surplus, 1)  # a full queue loses one item, and gains another
            rest = before[end:]
            if rest and not differing_items(rest, live[first:]):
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
                self._note_unfollowed(path, "secrets are never recorded")
            elif type(live) not in (Later, ElidedBytes):  # the texts of these two tell one from another
                self._note_unfollowed(path, f"a replay does not look inside {mark.text}")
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
                raise _NotFollowed(f"the attribute holds more values in total than the limit of {VALUES_MAX:,}")
            self._values_left -= len(live)
            if kind is Table:
                return _as_object(live, {ITEMS: dict(fields_of(live)[ITEMS])})
            if kind is list:
                is_flat = _SCALARS.issuperset(map(type, live))
                return live.copy() if is_flat else [self._copy(each, (*path, at)) for at, each in enumerate(live)]
            _check_keys(live)
            if kind is set:
                return live.copy()
            return {key: self._copy(each, _inside(path, key, are_fields=are_fields)) for key, each in live.items()}
        if kind is bytearray or is_dense_array(live):
            if (len(live) if kind is bytearray else live.nbytes) > ARRAY_BYTES_MAX:
                raise _NotFollowed(f"it is larger than {ARRAY_BYTES_MAX >> 20} MiB")
            return live.copy() if kind is bytearray else ArrayCopy(live)
        if reader_of(kind) is None:
            raise _NotFollowed(f"its type {kind.__name__} cannot be copied")
        if (place := self._claim(live, path)) != path:
            self._aliased.add(place)
            return AliasMark(live, place, self._live_at)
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


def _is_copy_of(snapshot: Any, kind: type) -> bool:
    """Return whether a snapshot is that of an object of a class, which may have been defined anew at a restart."""
    return type(snapshot) is ObjectCopy and snapshot.kind.__qualname__ == kind.__qualname__


def _check_keys(keys: Iterable[Any]) -> None:
    if not _SCALARS.issuperset(map(type, keys)) and not all(map(_is_constant, keys)):
        raise _NotFollowed("it is a dict with mutable keys, or a set with mutable members")


def _is_constant(value: Any) -> bool:
    if is_fixed(type(value)):
        return True
    fields = fields_of(value)
    return is_frozen(type(value)) and all(map(_is_constant, fields.get(ITEMS, fields.values())))


def _as_object(live: object, fields: dict[str, Any]) -> Any:
    """Return the snapshot of an object with these snapshots of its fields: the object itself, if nothing can change."""
    parts = plain(fields.get(ITEMS, fields.values()))
    if is_frozen(type(live)) and type(parts) is not HandleMark and COPIES.isdisjoint(map(type, parts)):
        return live
    return ObjectCopy(type(live), fields, reader_of(type(live)))


def _inside(path: ValuePath, key: Any, *, are_fields: bool) -> ValuePath:
    if not are_fields:
        return (*path, key)
    return path if key == ITEMS else (*path, Field(key))


def _stretch(items: list[Any], start: int, path: ValuePath) -> tuple[ValuePath, Any]:
    """Return the path and the value of successive items of a list: an index for one item, and else a slice."""
    return ((*path, start), items[0]) if len(items) == 1 else ((*path, slice(start, start + len(items))), items)


# --- comparing
def _whole_changes(before: Any, after: Any, path: ValuePath) -> list[Change]:
    """Return the changes between two snapshots that were not compared part by part."""
    kind = type(after)
    if kind is not type(before):
        return [Change(path, before, after)]
    if kind is ArrayCopy and before.form == after.form:
        return _array_changes(before, after, path)
    if kind is HandleMark:
        return [] if before.text == after.text else [Change(path, before, after)]
    if (kind not in COPIES or kind in (set, bytearray)) and same(before, after):
        return []
    if (kind is complex or kind.__module__ == "numpy") and repr(before) == repr(after):  # NaN differs from itself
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
