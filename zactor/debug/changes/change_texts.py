"""The texts of the changes of an actor's attributes, for a replay, a simulation and a stage."""

from __future__ import annotations

import re

from zactor.debug.changes.attributes import shown_path
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshot_texts import value_text

LINE_CHANGES_MAX = 12
"""The number of changes from which the line of an input leaves some out."""

LINE_LENGTH_MAX = 160
"""The most characters of a message or a value in the line of an input."""


def change_texts(
    changes: list[Change], count_max: int = LINE_CHANGES_MAX, length_max: int = LINE_LENGTH_MAX
) -> list[str]:
    """Describe about `count_max` changes. Each attribute gets its share, so that a large one hides no other."""
    if len(changes) <= count_max:
        return [_change_text(change, length_max) for change in changes]
    by_attribute: dict[str, list[Change]] = {}
    for change in changes:
        by_attribute.setdefault(attribute_of(change), []).append(change)
    share = max(1, count_max // len(by_attribute))
    texts = []
    for name, own in by_attribute.items():
        texts += [_change_text(change, length_max) for change in own[:share]]
        if len(own) > share:
            texts.append(f"{len(own) - share:,} more in {name}")
    return texts


def attribute_of(change: Change) -> str:
    """Return the name of the attribute within which something has changed."""
    name, *_ = re.split(r"[.[]", shown_path(change.path))
    return name


def _change_text(change: Change, length_max: int) -> str:
    text = f"{shown_path(change.path)}: {value_text(change.old, length_max)} -> {value_text(change.new, length_max)}"
    return f"{text}, and {change.more:,} more items" if change.more else text
