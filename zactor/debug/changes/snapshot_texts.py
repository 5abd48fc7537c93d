"""Shows snapshots and the paths to their parts as Python writes them, but in bounded length and without secrets."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from typing import Any

from zactor.debug.changes.snapshots import (
    ITEMS,
    AliasMark,
    ArrayCopy,
    Field,
    GrownList,
    ObjectCopy,
    ValuePath,
    fields_of,
    plain,
)
from zactor.table import Table, value_in
from zactor.values.secrets.secret import hidden, hidden_in_bytes

KEY_LENGTH_MAX = 60
"""The most characters that are shown of a key, or of a member of a set."""


class SetPart(set[Any]):
    """The members that only one of two large sets has."""


def path_text(path: ValuePath) -> str:
    """Return a path as Python writes it, such as `log[17].term`."""
    text = str(path[0])
    for step in path[1:]:
        if type(step) is Field:
            text += f".{step}"
        elif type(step) is slice:
            text += f"[{step.start}:{step.stop or ''}]"
        elif type(step) is tuple and len(step) > 1:
            text += f"[{', '.join(value_text(each, KEY_LENGTH_MAX) for each in step)}]"
        else:
            text += f"[{value_text(step, KEY_LENGTH_MAX)}]"
    return text


def value_text(snapshot: Any, length_max: int) -> str:
    """Return a snapshot much as `repr` would show its value, without secrets, and cut after `length_max` characters."""
    if type(snapshot) is int and snapshot.bit_length() < 64:
        return str(snapshot)
    text = ""
    for piece in _pieces(snapshot):
        text += piece
        if len(text) > length_max:
            return f"{text[:length_max]}..."
    return text


def _pieces(snapshot: Any) -> Iterator[str]:
    kind = snapshot.kind if type(snapshot) is ObjectCopy else type(snapshot)
    fields = {} if kind is SetPart else fields_of(snapshot)
    items = plain(fields.get(ITEMS, snapshot))
    if kind is AliasMark:
        yield f"<the same as {path_text(snapshot.path)}>"
    elif kind is ArrayCopy:
        yield " ".join(repr(snapshot.array).split())
    elif type(items) is dict:
        values = map(value_in, items.values()) if kind is Table else items.values()
        yield from _listed(
            "{}", ((f"{value_text(key, KEY_LENGTH_MAX)}: ", each) for key, each in zip(items, values, strict=True))
        )
    elif type(items) is list:
        closing = ",)" if len(items) == 1 else ")"
        is_tuple = issubclass(kind, tuple) and kind is not GrownList
        yield from _listed(("(", closing) if is_tuple else "[]", zip(repeat(""), items))
    elif isinstance(items, set):
        members = sorted(value_text(each, KEY_LENGTH_MAX) for each in items)
        members = ["...", *members] if kind is SetPart else members
        yield f"{{{', '.join(members)}}}" if members else "set()"
    elif fields or type(snapshot) is ObjectCopy:
        yield kind.__name__
        yield from _listed("()", ((f"{name}=", each) for name, each in fields.items() if name[:2] != "__"))
    elif kind is int:
        yield str(snapshot) if snapshot.bit_length() < 10_000 else hex(snapshot)  # Python refuses to print more digits
    else:
        yield repr(hidden_in_bytes(bytes(snapshot)) if isinstance(snapshot, bytes | bytearray) else hidden(snapshot))


def _listed(brackets: Sequence[str], items: Iterable[tuple[str, Any]]) -> Iterator[str]:
    yield brackets[0]
    for index, (label, each) in enumerate(items):
        yield f", {label}" if index else label
        yield from _pieces(each)
    yield brackets[1]
