"""Finds the items of a list or a dict that may differ from their snapshots. A replay does this after each input.

`==` would miss changes: 1 equals True, a dict equals itself in another order, and a user's `__eq__` may pass over a
field. So a value is unchanged only if it consists of the very objects that its snapshot has. An equal value that was
made anew *may* differ, and `changes.py` takes a closer look.

`zactor/recording/_differing.c` has the two public functions in C, with the same results.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from functools import partial
from itertools import compress, count
from operator import is_not
from typing import Any

from zactor.debug.changes.snapshots import MISSING, AliasMark, ArrayCopy, HandleMark, ObjectCopy
from zactor.recording.compile import compiled_path
from zactor.recording.tape import load

ITEMS_MAX = 256
"""A larger list or dict within another one always may differ. To make sure costs as much as to find its changes."""


def is_unchanged(snapshot: Any, live: Any) -> bool:
    """Return whether a value is surely as its snapshot has it."""
    if snapshot is live:
        return True
    kind = type(snapshot)
    try:
        if kind is ObjectCopy:
            return type(live) is snapshot.kind and is_unchanged(snapshot.fields, snapshot.read(live))
        if kind in (ArrayCopy, HandleMark, AliasMark):
            return bool(snapshot == live)
    except Exception:  # `changes.py` names the cause
        return False
    if kind is not type(live):
        return False
    if kind is list and len(snapshot) == len(live) <= ITEMS_MAX:
        return all(map(is_unchanged, snapshot, live))
    if kind is dict and len(snapshot) == len(live) <= ITEMS_MAX:
        return not any(map(is_not, snapshot, live)) and all(map(is_unchanged, snapshot.values(), live.values()))
    return kind in (set, bytearray) and snapshot == live


def items_in_python(before: list[Any], live: list[Any]) -> list[int]:
    """Return the indices at which both lists have items, and these may differ."""
    return [at for at in compress(count(), map(is_not, before, live)) if not is_unchanged(before[at], live[at])]


def keys_in_python(before: dict[Any, Any], live: dict[Any, Any]) -> tuple[list[Any], list[Any], list[Any]]:
    """Return the keys whose values may differ, the keys to remove from `before`, and the keys to append then.

    These steps lead to the order of `live`. So a key that has moved is both removed and appended.
    """
    changed = []
    gone = []
    items = iter(live.items())
    new_key, new = next(items, (MISSING, None))
    for key, old in before.items():
        if key is not new_key:
            gone.append(key)
            continue
        if old is not new and not is_unchanged(old, new):
            changed.append(key)
        new_key, new = next(items, (MISSING, None))
    return changed, gone, [] if new_key is MISSING else [new_key, *(key for key, _ in items)]


def _best() -> tuple[Callable[..., list[int]], Callable[..., tuple[list[Any], list[Any], list[Any]]]]:
    with contextlib.suppress(ImportError, OSError):
        if os.environ.get("ZACTOR_COMPILED") != "no":
            module = load(compiled_path(name="_differing"))
            rules = ITEMS_MAX, ObjectCopy, vars, is_unchanged
            return partial(module.differing_items, *rules), partial(module.differing_keys, *rules)
    return items_in_python, keys_in_python


differing_items, differing_keys = _best()
