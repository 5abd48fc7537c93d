"""`Table` is a dictionary that knows which rows have changed, for the large parts of a durable actor's state.

A table cannot see `table[key].append(item)`, since that changes only the value. So the rows are kept encoded. A value
that a handler takes is decoded, and is compared with its row when the handler ends. The encoded rows also let a failed
handler be undone.

After each handler, the durable runtime calls either `changed_rows` and `settle`, or `undo`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping
from typing import Any, TypeAlias, TypeVar

from zactor.errors import TooLarge
from zactor.values.storing.stored import dumps, loads
from zactor.values.wire.codec import PLAIN, encoded
from zactor.values.wire.notes import own_size

K = TypeVar("K")
V = TypeVar("V")

ROW_SIZE_MAX = 1 << 20
"""The most bytes of an encoded key with its value. Each change writes the whole row."""

NOTED_SIZE_MAX = 4 * ROW_SIZE_MAX
"""The same with the notes that the limit does not count (`zactor.values.wire.notes`). Such a row fits a message."""

Row: TypeAlias = tuple[int, bytes, bytes]
"""A number that gives the order of insertion, the encoded key, and the encoded value.

A row that is new since the last `settle` has empty bytes for both. A row is a plain tuple, since a named tuple would
cost a Python call for each change.
"""


class Table(MutableMapping[K, V]):
    """A dictionary for large durable state. A durable actor writes only the rows that have changed.

    Use a table for each attribute with more than a few hundred items. Keys and values may have any type that can be
    stored. A row (a key with its value) may have at most 1 MiB, and cannot contain another table.

    You may modify a value in place, as the example does, but each handler call must get the value from the table again.
    A handler fails if it leaves a mutable value of a row in an attribute, too. Keep the row's key there, or a copy.

    Example:
        class Shop(Actor, durable=True):
            orders: Table[str, list[str]]

            @on
            def add(self, message: Add) -> None:
                self.orders.setdefault(message.customer, []).append(message.item)

    If zactor logs the warning `large_attribute`, turn the attribute that it names into a table. The warning means that
    encoding this attribute for storage took 200 µs or more. That happens at about 4,000 numbers, 200 small dicts or 100
    objects. Each process of the node warns only once.
    """

    __slots__ = ("_before", "_last", "_open", "_rows")

    def __init__(self, items: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._rows: dict[K, Row] = {}
        self._open: dict[K, V] = {}  # values that the handler has set or taken
        self._before: dict[K, Row] = {}  # stored rows that the handler has removed
        self._last = 0  # the number of the newest row
        self.update(items)

    def __getitem__(self, key: K) -> V:
        if key in self._open:
            return self._open[key]
        _, _, content = self._rows[key]
        value: V = loads(content)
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
        _, encoded_key, _ = row
        if encoded_key:  # else the row was never stored, so there is nothing to remove or to restore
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
        """Remove the newest row, and return its key and value, as a dict does."""
        for key in reversed(self._rows):
            return key, self.pop(key)
        raise KeyError("popitem(): the table is empty")


def table_of(rows: Iterable[Row]) -> Table[Any, Any]:
    """Build a table from stored rows. Raises ValueError if a key cannot be decoded."""
    return table_by_keys({loads(row[1]): row for row in sorted(rows)})


def table_by_keys(rows: dict[Any, Row]) -> Table[Any, Any]:
    """Build a table from stored rows by their decoded keys, in the order of insertion."""
    table: Table[Any, Any] = Table()
    table._rows = rows
    table._last = max((number for number, _, _ in rows.values()), default=0)
    return table


def is_touched(table: Table[Any, Any]) -> bool:
    """Return whether a row of a table may have changed since the table was last committed by `settle`."""
    return bool(table._open or table._before)


def open_values(table: Table[Any, V]) -> Iterator[tuple[V, bool]]:
    """Yield each value that was taken or set since `settle`, and whether its row was stored before."""
    return ((value, bool(table._rows[key][1])) for key, value in table._open.items())


def changed_rows(table: Table[K, Any], dumps: Callable[[Any], bytes] = dumps) -> dict[K, Row]:
    """Encode the values that were taken or set since `settle`, and return the rows that have changed.

    Raises `Unkeepable` for a value that cannot be stored, and `TooLarge`.
    """
    changed = {}
    for key, value in table._open.items():
        number, encoded_key, before = table._rows[key]
        if not encoded_key:
            encoded_key = encoded(key) if key.__class__ is int else dumps(key)  # a fast path, with the same bytes
        content = encoded(value) if value.__class__ is bytes else dumps(value)
        size = len(encoded_key) + len(content)
        if ROW_SIZE_MAX < size <= NOTED_SIZE_MAX:
            size = own_size(encoded_key) + own_size(content)
        if size > ROW_SIZE_MAX:
            raise TooLarge(f"the row {key!r:.60} has {size:,} bytes, and at most {ROW_SIZE_MAX:,} are kept: split it")
        if content != before:
            changed[key] = number, encoded_key, content
    return changed


def settle(table: Table[K, Any], changed: dict[K, Row]) -> Iterable[Row]:
    """Commit the result of `changed_rows` to a table, so that `undo` returns to this state.

    Return the rows that were removed since the last `settle`.
    """
    table._rows.update(changed)
    removed = table._before.values()  # a view, so `_before` is replaced and not cleared
    table._before = {}
    table._open = {}
    return removed


def undo(table: Table[Any, Any]) -> None:
    """Take back all changes to a table since it was last committed by `settle`."""
    for key in table._open:
        _, encoded_key, _ = table._rows[key]
        if not encoded_key:
            del table._rows[key]
    if table._before:
        rows = table._rows | table._before
        table._rows = dict(sorted(rows.items(), key=operator.itemgetter(1)))  # a row begins with its number
    table._before = {}
    table._open = {}


def rows_of(table: Table[Any, Any]) -> Iterable[Row]:
    """Return the encoded rows of a table. The table must have no changes since the last `settle`."""
    return table._rows.values()


def current_rows(table: Table[K, Any]) -> dict[K, Row]:
    """Return the encoded rows of a table by their keys, with the changes since `settle`. The table stays as it is."""
    return table._rows | changed_rows(table) if table._open else table._rows


def value_in(row: Row) -> Any:
    """Decode the value of a row."""
    _, _, content = row
    return loads(content)
