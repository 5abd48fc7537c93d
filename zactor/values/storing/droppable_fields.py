"""Decides whether a stored field that the code lacks may be dropped. Pure.

A `Migration` (`changes.py`) refuses a stored field that its class has lost. It calls `try_to_drop` first. The check
before a return lets every such field pass, and counts where each was found.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from typing import Literal

from zactor.values.texts.phrases import counted
from zactor.values.types.classes import field_names

accepted: set[str] = set()
"""The fields that `up --drop-field` has named, such as `Paid.currency`."""

_counts: dict[tuple[str, str], set[object]] | None = None
_found: set[str] = set()


def try_to_drop(kind: type, field: str) -> bool:
    """Drop a stored field that a class lacks, and note it for `count`. Return False if the field has to be refused."""
    name = f"{kind.__name__.partition('[')[0]}.{field}"
    if _counts is None:
        return name in accepted
    _found.add(name)
    return True


@contextlib.contextmanager
def counting() -> Iterator[dict[tuple[str, str], set[object]]]:
    """Let all lost fields pass within the block. Yield the keys that `count` gets, by field and by place."""
    global _counts
    _counts = {}
    try:
        yield _counts
    finally:
        _counts = None
        _found.clear()


def is_counting() -> bool:
    """Return whether this process checks a return."""
    return _counts is not None


def count(place: str, key: object) -> None:
    """Assign the fields that were dropped since the last call to one thing, such as the entity `key` of a node."""
    while _found and _counts is not None:
        _counts.setdefault((_found.pop(), place), set()).add(key)


def exists(name: str) -> bool:
    """Return whether an imported class has a field such as `Paid.currency`."""
    owner, _, field = name.rpartition(".")
    kinds = (getattr(module, "__dict__", {}).get(owner) for module in sys.modules.copy().values())
    return any(isinstance(kind, type) and field in (field_names(kind) or ()) for kind in kinds)


# --- texts that other code recognises
_SINGULARS = {"entities": "entity", "runs": "run", "kept messages": "kept message"}


def place_text(things: Literal["entities", "runs", "kept messages", "the state"], owner: str) -> str:
    """Name a place for `count`, such as "entities of orders". `owner` is a node or an instance."""
    return f"{things} of {owner}"


def counted_place(place: str, number: int) -> str:
    """Put a number into a `place_text`, as in "3 entities of orders"."""
    things, _, owner = place.rpartition(" of ")
    return f"{counted(number, _SINGULARS[things], things)} of {owner}" if things in _SINGULARS else place


def owner_in(place: str) -> str:
    """Return the node or the instance of a `place_text`, with or without a number."""
    return place.rpartition(" of ")[2]
