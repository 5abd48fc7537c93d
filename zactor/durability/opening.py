"""Opens a stored state: decodes its attributes and tables, and fits them to the classes that the code has now.

The entry `SHAPES` says how the classes were. If they still are so, no row is read. Else each one is, and those that a
new name concerns are written again, in the same record as the new shapes. See `zactor.values.changes`. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zactor.actor import Handler
from zactor.durability.entries import ATTRIBUTES, ROW, SHAPES, TIMER, Entries, Kept, name_of
from zactor.durability.kept_shapes import converted
from zactor.kernel.versions import read_body
from zactor.message import encode
from zactor.table import Row, Table, table_by_keys, table_of
from zactor.values.changes import Migration, Shapes, are_current, check_members, enums_in, shapes_of
from zactor.values.stored import Unkeepable, ValueWriter, dumps, has_objects, loads, refuse


def rows_by_table(entries: Entries) -> dict[int, list[Row]]:
    """Return the rows of each table."""
    rows: dict[int, list[Row]] = {}
    for name, (key, value) in entries.of(ROW):
        table, _, number = name.partition(".")
        rows.setdefault(int(table), []).append((int(number), key, value))
    return rows


def read_current(entries: Entries) -> tuple[dict[str, Any], dict[int, Table[Any, Any]]]:
    """Return the attributes and tables of entries whose shapes are current. Raises ValueError."""
    tables: dict[int, Table[Any, Any]] = {}
    rows: dict[int, list[Row]] = {}

    def table(number: int) -> Table[Any, Any]:
        if not tables:
            rows.update(rows_by_table(entries))
        if number not in tables:
            tables[number] = table_of(rows.get(number, ()))
        return tables[number]

    return loads(entries.values[ATTRIBUTES], table), tables


class OpenedState:
    """The attributes (`state`) and `tables` of some entries. Raises ValueError if the classes do not fit them.

    `handlers` are those of the actor, by wire name. `how` says how to raise the version, for error messages.
    """

    def __init__(self, entries: Entries, handlers: Mapping[str, Handler], how: str, *, is_upgrade: bool) -> None:
        self._entries = entries
        self._how = how
        self._is_upgrade = is_upgrade
        self._keys: list[tuple[int, Any]] = []  # that only the upgrade can replace, each with its table
        self.tables: dict[int, Table[Any, Any]] = {}
        shapes = entries.shapes()
        self.migration = migration = Migration(shapes, how, is_upgrade=is_upgrade)
        if shapes is not None and are_current(shapes) and not is_upgrade:
            self.state, self.tables = read_current(entries)
            return
        self._rows = rows_by_table(entries)
        self._writer = ValueWriter(self._number)
        for number, rows in self._rows.items():
            self.tables[number] = self._migrated(number, rows)
        self.state, content = self._read(entries.values[ATTRIBUTES], self._table)
        if content != entries.values[ATTRIBUTES]:
            entries.put(ATTRIBUTES, content)
        timer_classes = self._migrate_timers(handlers, {} if is_upgrade else shapes or {})
        entries.put(SHAPES, encode(shapes_of(migration.classes | self._writer.classes | timer_classes)))

    def check_keys(self, tables: dict[int, Table[Any, Any]]) -> None:
        """Raise `Unkeepable` for a key that the upgrade had to replace, and has left in one of these tables."""
        for number, key in self._keys:
            if key in tables.get(number, ()):
                dumps(key)

    def _migrate_timers(self, handlers: Mapping[str, Handler], shapes: Shapes) -> set[type]:
        """Write the messages of timers with the present classes, and return all of these."""
        entries = self._entries
        for number, timer in list(entries.of(TIMER)):
            message = self._message_of(timer[2], handlers, shapes)
            if message is not None and (kept := entries.timer_message(message)) != tuple(timer[2]):
                entries.put(TIMER + number, (*timer[:2], kept, *timer[3:]))
        return set(entries.timer_classes)

    def _message_of(self, kept: Kept, handlers: Mapping[str, Handler], shapes: Shapes) -> Any:
        """Return the message of a timer. None: it cannot be read, and is parked when the timer is due."""
        written = self._entries.as_written(kept)
        own_shapes = self._entries.shapes_of_kept(kept)
        if own_shapes is not None:
            try:
                return converted(written.name, kept[1], own_shapes, self._how, is_upgrade=self._is_upgrade).value
            except ValueError as problem:
                if self._is_upgrade:  # it may cancel the timer
                    return None
                raise ValueError(f"a timer has {name_of(kept)}, and {problem}") from None
        # An older version has set the timer. It has kept only the shapes of its enums.
        handler = handlers.get(written.name)
        if handler is None or not enums_in(handler.message):
            return None
        try:
            message = read_body(handler.message, written)
        except Exception:
            return None
        check_members(message, shapes)
        return message

    def _table(self, number: int) -> Table[Any, Any]:
        if number not in self.tables:
            self.tables[number] = table_of(self._rows.get(number, ()))
        return self.tables[number]

    def _number(self, table: Any) -> int:
        if table.__class__ is not Table:
            refuse(table)
        return next(number for number, each in self.tables.items() if each is table)

    def _read(self, content: bytes, *other: Any) -> tuple[Any, bytes]:
        """Return a value, and the bytes that it has from now on."""
        migration = self.migration
        value = migration.read(content, *other)
        if migration.is_changed and not migration.needs_upgrade and has_objects(content):
            try:
                return value, self._writer.dumps(value)
            except Unkeepable as problem:
                if SHAPES in self._entries.values:  # else zactor 0.1.0 wrote it, and it is readable as it is
                    raise ValueError(str(problem)) from None
        return value, content

    def _migrated(self, number: int, rows: list[Row]) -> Table[Any, Any]:
        by_key: dict[Any, Row] = {}
        unfinished = {}
        for row in sorted(rows):
            key, name = self._read(row[1])
            if self.migration.needs_upgrade:
                try:
                    name = self._writer.dumps(key)
                except Unkeepable:
                    self._keys.append((number, key))
            if key in by_key:
                raise ValueError(f"two stored rows would have the same key, {key!r:.60}: keep the fields of its class")
            content = row[2]
            if has_objects(content):
                value, content = self._read(content)
                if self.migration.needs_upgrade:
                    unfinished[key] = value
            by_key[key] = row[0], name, content
            if (name, content) != row[1:]:
                self._entries.put(f"{ROW}{number}.{row[0]}", (name, content))
        table = table_by_keys(by_key)
        table.update(unfinished)  # the upgrade gets these very objects, and they are written when it ends
        return table
