"""Tells the rare changes of actors' attributes from the usual ones, by counting the changes of a run by their sort.

An attribute with a few different words as its values, such as a role, has a sort for each *step* from one word to
another. Any other change is of one of two sorts: it removes or lowers something, or it does not.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from enum import Enum
from itertools import takewhile

from zactor.debug.changes.change_texts import attribute_of
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshots import MISSING, Field

WORDS_MAX = 6
"""An attribute with more different words holds names or ids, and no state of a protocol."""

STEP_WEIGHT = 10
"""A step says as much as another change that is so many times rarer."""


class ChangeRarity:
    """The number of changes of each sort among `changes`."""

    def __init__(self, changes: Sequence[Change]) -> None:
        self._words: defaultdict[tuple[str, ...], set[str]] = defaultdict(set)
        for change in filter(_has_words, changes):
            self._words[_place_of(change)] |= {repr(change.old), repr(change.new)}
        self._counts = Counter(map(self.sort_of, changes))

    def is_step(self, change: Change) -> bool:
        """Return whether a change leads from one of a few words to another."""
        return _has_words(change) and len(self._words[_place_of(change)]) <= WORDS_MAX

    def sort_of(self, change: Change) -> tuple[str, ...]:
        """Return a value that is equal for changes of the same sort."""
        place = _place_of(change)
        if self.is_step(change):
            return (*place, repr(change.old), repr(change.new))
        is_lowered = type(change.old) is type(change.new) is int and change.new < change.old
        return (*place, "less" if is_lowered or change.new is MISSING else "more")

    def count_of(self, change: Change) -> int:
        """Return how many changes have the sort of this one."""
        return self._counts[self.sort_of(change)]

    def rank(self, change: Change) -> tuple[bool, int]:
        """Return a key that sorts rare changes first, and those of times last."""
        weight = 1 if self.is_step(change) else STEP_WEIGHT
        return attribute_of(change).endswith("_ns"), weight * self.count_of(change)


def _place_of(change: Change) -> tuple[str, ...]:
    """Return the names of the attribute and of its fields, up to the first key or index."""
    return (change.path[0], *map(str, takewhile(lambda step: type(step) is Field, change.path[1:])))


def _has_words(change: Change) -> bool:
    values = (change.old, change.new)
    are_words = all(isinstance(each, bool | Enum) or (type(each) is str and each.isidentifier()) for each in values)
    return are_words and len(_place_of(change)) == len(change.path)
