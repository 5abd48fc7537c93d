"""The attributes of a durable actor: finding what a handler has changed, undoing it, and setting them from entries.

Settings and links come from the topology at each start. One that the actor changes is a part of its state from then on.
"""

from __future__ import annotations

import copy
from typing import Any

from zactor.actor import Actor
from zactor.durability.entries import ATTRIBUTES, ROW, Entries
from zactor.errors import TooLarge
from zactor.table import Row, Table, changed_rows, rows_of, settle, table_of, undo
from zactor.values.stored import Unkeepable, dumps, loads, refuse

STATE_SIZE_MAX = 64 << 10
"""Bytes of all attributes without the rows of tables. They are encoded after each message, and written whole."""


def rows_by_table(entries: Entries) -> dict[int, list[Row]]:
    """Return the rows of each table."""
    rows: dict[int, list[Row]] = {}
    for name, (key, value) in entries.of(ROW):
        table, _, number = name.partition(".")
        rows.setdefault(int(table), []).append((int(number), key, value))
    return rows


def _own(value: Any) -> Any:
    """Return a copy of a value that can be changed."""
    if value.__class__.__hash__ is not None:
        return value
    try:
        return loads(dumps(value))
    except Unkeepable:
        return copy.deepcopy(value)


class Attributes:
    """Keeps the attributes of one object in entries. `given` are its settings, links and topics."""

    __slots__ = ("_actor", "_fixed", "_found", "_last", "_numbers", "_tables", "entries")

    def __init__(self, actor: Actor, given: dict[str, Any], entries: Entries) -> None:
        self._actor, self.entries = actor, entries
        self._fixed = dict(given)  # those that the actor has never changed
        self._tables: dict[int, Table[Any, Any]] = {}  # as the entries have them, by number
        self._found: dict[int, Table[Any, Any]] = {}  # as the attributes have them now
        self._numbers: dict[int, int] = {}  # by identity
        self._last = 0

    def reset(self, defaults: dict[str, Any]) -> None:
        """Leave the object only what it was given, and these defaults."""
        self._actor.__dict__ = {name: _own(value) for name, value in (defaults | self._fixed).items()}

    def give(self, name: str, value: Any) -> None:
        """Replace a link by what the topology says now, unless the actor has made it a part of its state."""
        if name in self._fixed:
            self._fixed[name] = vars(self._actor)[name] = value

    def load(self, source: Entries) -> None:
        """Set the attributes that `source` has; the others stay. Raises ValueError."""
        rows = rows_by_table(source)
        tables: dict[int, Table[Any, Any]] = {}

        def table(number: int) -> Table[Any, Any]:
            if number not in tables:
                tables[number] = table_of(rows.get(number, ()))
            return tables[number]

        state = loads(source.values[ATTRIBUTES], table)
        vars(self._actor).update(state)
        self._fixed = {name: value for name, value in self._fixed.items() if name not in state}
        self._use(tables)

    def check_rows(self) -> None:
        """Raise ValueError for a row that this code cannot read."""
        for table in self._tables.values():
            for row in rows_of(table):
                loads(row[2])

    def commit(self) -> bool:
        """Put the changes into the entries, and return whether there are any. Raises `Unkeepable` and `TooLarge`."""
        fixed, entries = self._fixed, self.entries
        state = {
            name: value
            for name, value in vars(self._actor).items()
            if name not in fixed or (value is not fixed[name] and value != fixed[name])
        }
        self._found = {}
        found = self._found
        try:
            content = dumps(state, self._number)
            changes = [changed_rows(table) for table in found.values()] if found else []
        except (Unkeepable, TooLarge):
            self._name_the_attribute(state)
            raise
        if len(content) > STATE_SIZE_MAX:
            size, name = max((len(dumps(value, self._number)), name) for name, value in state.items())
            raise TooLarge(
                f"{type(self._actor).__name__}.{name} has {size:,} bytes, and all attributes together may have "
                f"{STATE_SIZE_MAX:,}: keep its items in a zactor.Table"
            )
        has_changed = content != entries.values.get(ATTRIBUTES)
        if has_changed:
            entries.put(ATTRIBUTES, content)
            if not fixed.keys().isdisjoint(state):
                self._fixed = {name: value for name, value in fixed.items() if name not in state}
        if found or self._tables:
            return self._commit_rows(changes) or has_changed
        return has_changed

    def _commit_rows(self, changes: list[dict[Any, Row]]) -> bool:
        entries, has_changed = self.entries, any(changes)
        for (number, table), changed in zip(self._found.items(), changes, strict=True):
            for row in settle(table, changed):
                entries.drop(f"{ROW}{number}.{row[0]}")
                has_changed = True
            for row in changed.values() if number in self._tables else rows_of(table):
                entries.put(f"{ROW}{number}.{row[0]}", row[1:])
        if self._found.keys() != self._tables.keys():
            for number in sorted(self._tables.keys() - self._found.keys()):
                undo(self._tables[number])
                for row in rows_of(self._tables[number]):
                    entries.drop(f"{ROW}{number}.{row[0]}")
            self._use(self._found)
        return has_changed

    def undo(self) -> None:
        """Make the attributes what the entries say."""
        for table in self._tables.values():
            undo(table)
        self._use(self._tables)
        self.reset({})
        vars(self._actor).update(loads(self.entries.values[ATTRIBUTES], self._tables.__getitem__))

    def _use(self, tables: dict[int, Table[Any, Any]]) -> None:
        self._tables, self._last = tables, max(tables, default=0)
        self._numbers = {id(table): number for number, table in tables.items()}

    def _number(self, value: Any) -> int:
        """Return the number that stands for a table."""
        if value.__class__ is not Table:
            refuse(value)
        number = self._numbers.get(id(value))
        if number is None:
            number = self._numbers[id(value)] = self._last = self._last + 1
        self._found[number] = value
        return number

    def _name_the_attribute(self, state: dict[str, Any]) -> None:
        """Raise the error of the attribute that cannot be kept, with its name."""
        for name, value in state.items():
            self._found = {}
            try:
                dumps(value, self._number)
                for table in self._found.values():
                    changed_rows(table)
            except (Unkeepable, TooLarge) as problem:
                raise type(problem)(f"{type(self._actor).__name__}.{name}: {problem}") from None
