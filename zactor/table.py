"""`Table` is a dictionary that knows what changed, for the large parts of a durable actor's state.

Rows are kept encoded. A value that a handler takes is decoded, and compared with its row when the handler ends. So a
change inside a value is noticed, too, and a handler that fails can be undone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping
from typing import Any, TypeAlias, TypeVar

from zactor.errors import TooLarge
from zactor.values.codec import PLAIN, encoded
from zactor.values.stored import dumps, loads

K = TypeVar("K")
V = TypeVar("V")

ROW_SIZE_MAX = 1 << 20
"""Bytes of a key with its value. A row is written whole."""

Row: TypeAlias = tuple[int, bytes, bytes]
"""A number that gives the order of insertion, the encoded key, and the encoded value."""


class Table(MutableMapping[K, V]):
    """A dictionary of which a durable actor writes only the rows that changed.

    Use it for each attribute with more than some hundred items. Keys and values may have any type that can be kept; a
    row has at most 1 MiB, and holds no table. A change inside a value counts, until the handler that took it ends.

    Example:
        class Shop(Actor, durable=True):
            orders: Table[str, list[str]]

            @on
            def add(self, message: Add) -> None:
                self.orders.setdefault(message.customer, []).append(message.item)

    The warning `large_attribute` names an attribute that should be a table, since it takes about 200 µs to encode:
    4,000 numbers, 200 small dicts or 100 objects. Each process of the node logs it once, after a handler has changed
    the state.
    """

    __slots__ = ("_before", "_last", "_open", "_rows")

    def __init__(self, items: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._rows: dict[K, Row] = {}
        self._open: dict[K, V] = {}  # values that the handler has set or taken
        self._before: dict[K, Row] = {}  # rows that it has removed
        self._last = 0
        self.update(items)

    def __getitem__(self, key: K) -> V:
        if key in self._open:
            return self._open[key]
        value: V = loads(self._rows[key][2])
        if value.__class__ not in PLAIN:
            self._open[key] = value
        return value

    def __setitem__(self, key: K, value: V) -> None:
        if key not in self._rows:
            self._last += 1
            self._rows[key] = self._last, b"", b""
        self._open[key] = value

    def __delitem__(self, key: K) -> None:
        row = self._rows.pop(key)
        self._open.pop(key, None)
        if row[1]:
            self._before[key] = row

    def __contains__(self, key: object) -> bool:
        return key in self._rows

    def __iter__(self) -> Iterator[K]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def __repr__(self) -> str:
        return f"Table({len(self)} rows)"

    def __copy__(self) -> Table[K, V]:
        return Table(self)

    def clear(self) -> None:
        """Remove all rows."""
        for key in list(self._rows):
            del self[key]

    def popitem(self) -> tuple[K, V]:
        """Remove the newest row and return it, as a dict does."""
        for key in reversed(self._rows):
            return key, self.pop(key)
        raise KeyError("popitem(): the table is empty")


def table_of(rows: Iterable[Row]) -> Table[Any, Any]:
    """Return a table with stored rows. Raises ValueError."""
    return table_by_keys({loads(row[1]): row for row in sorted(rows)})


def table_by_keys(rows: dict[Any, Row]) -> Table[Any, Any]:
    """Return a table with stored rows, whose keys are decoded already."""
    table: Table[Any, Any] = Table()
    table._rows = rows
    table._last = max((row[0] for row in table._rows.values()), default=0)
    return table


def is_touched(table: Table[Any, Any]) -> bool:
    """Return whether a row may have changed since `settle`."""
    return bool(table._open or table._before)


def changed_rows(table: Table[K, Any], dumps: Callable[[Any], bytes] = dumps) -> dict[K, Row]:
    """Return the rows that differ since `settle`. Raises `Unkeepable` and `TooLarge`."""
    changed = {}
    for key, value in table._open.items():
        number, name, before = table._rows[key]
        name = name or (encoded(key) if key.__class__ is int else dumps(key))
        content = encoded(value) if value.__class__ is bytes else dumps(value)
        if (size := len(name) + len(content)) > ROW_SIZE_MAX:
            raise TooLarge(f"the row {key!r:.60} has {size:,} bytes, and at most {ROW_SIZE_MAX:,} are kept: split it")
        if content != before:
            changed[key] = number, name, content
    return changed


def settle(table: Table[K, Any], changed: dict[K, Row]) -> Iterable[Row]:
    """Accept the result of `changed_rows`. Return the rows that were removed."""
    table._rows.update(changed)
    removed, table._before, table._open = table._before.values(), {}, {}
    return removed


def undo(table: Table[Any, Any]) -> None:
    """Take back all changes since `settle`."""
    for key in table._open:
        if not table._rows[key][1]:
            del table._rows[key]
    if table._before:
        table._rows = dict(sorted((table._rows | table._before).items(), key=lambda item: item[1][0]))
    table._before, table._open = {}, {}


def rows_of(table: Table[Any, Any]) -> Iterable[Row]:
    """Return the rows of a table without changes."""
    return table._rows.values()
