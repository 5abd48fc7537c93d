"""Opens a stored state: decodes attributes and tables, and fits the values to the present classes. Pure.

New code may have renamed or removed a field. To fit each row at the first use would find a misfit long after the
deploy, and would leave rows of several shapes. To read all rows at each start would be slow.

So the entry `SHAPES` describes the classes that wrote the state. While the code agrees, no row is read. Else every row
is read once, and rows with a new name are written in the same record as the new shapes. See
`zactor.values.storing.changes`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zactor.actor import Handler
from zactor.kernel.versions import read_body
from zactor.message import encode
from zactor.stateful.durable.entries import ATTRIBUTES, ROW, SHAPES, Entries, Kept, name_of
from zactor.stateful.durable.kept_conversion import converted
from zactor.stateful.durable.refusals import unreadable_timer_text
from zactor.stateful.durable.timers import replace_message, timers_in
from zactor.table import Row, Table, table_by_keys, table_of
from zactor.values.storing.changes import (
    DroppedField,
    Migration,
    Shapes,
    are_current,
    check_members,
    enums_in,
    shapes_of,
)
from zactor.values.storing.stored import Unkeepable, ValueWriter, dumps, has_objects, loads, refuse


def rows_by_table(entries: Entries) -> dict[int, list[Row]]:
    """Return the rows of each table."""
    rows: dict[int, list[Row]] = {}
    for name, (row_key, value) in entries.of(ROW):
        table, _, number = name.partition(".")
        rows.setdefault(int(table), []).append((int(number), row_key, value))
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
    """The attributes (`state`) and `tables` of some entries. Raises ValueError if the classes do not fit.

    `handlers` are the actor's handlers, by wire name. `how` says how to raise the version, for error messages.
    """

    def __init__(self, entries: Entries, handlers: Mapping[str, Handler], how: str, *, is_upgrade: bool) -> None:
        self._entries = entries
        self._how = how
        self._is_upgrade = is_upgrade
        self._row_keys: list[tuple[int, Any]] = []  # that only the upgrade can replace, each with its table
        self.tables: dict[int, Table[Any, Any]] = {}
        shapes = entries.shapes()
        migration = Migration(shapes, how, is_upgrade=is_upgrade)
        self.migration = migration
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
        """Raise `Unkeepable` for a row key that the upgrade had to replace, and has left in one of these tables."""
        for number, row_key in self._row_keys:
            if row_key in tables.get(number, ()):
                dumps(row_key)

    def _migrate_timers(self, handlers: Mapping[str, Handler], shapes: Shapes) -> set[type]:
        """Write the messages of timers with the present classes, and return these classes."""
        entries = self._entries
        for number, timer in timers_in(entries).items():
            message = self._message_of(timer.kept, handlers, shapes)
            if message is not None and (kept := entries.timer_message(message)) != tuple(timer.kept):
                replace_message(entries, number, kept)
        return set(entries.timer_classes)

    def _message_of(self, kept: Kept, handlers: Mapping[str, Handler], shapes: Shapes) -> Any:
        """Return the message of a timer. None: the entry stays as written, and is parked when due if unreadable."""
        written = self._entries.as_written(kept)
        own_shapes = self._entries.shapes_of_kept(kept)
        if own_shapes is not None:
            _, body = kept
            layout = self._entries.layout_of_kept(kept)
            try:
                new = converted(written.name, body, own_shapes, self._how, is_upgrade=self._is_upgrade, layout=layout)
                return new.value
            except ValueError as problem:
                if self._is_upgrade and not isinstance(problem, DroppedField):  # the upgrade may cancel the timer
                    return None
                raise ValueError(unreadable_timer_text(name_of(kept), problem)) from None
        # This timer was stored with only the shapes of its enums.
        handler = handlers.get(written.name)
        if handler is None or not enums_in(handler.message):
            return None
        try:
            message = read_body(handler.message, written)
        except Exception:
            return None
        if written.layout is None or not written.layout.has_table:  # else the members were matched by name
            check_members(message, shapes)
        return message

    def _table(self, number: int) -> Table[Any, Any]:
        if number not in self.tables:
            self.tables[number] = table_of(self._rows.get(number, ()))
        return self.tables[number]

    def _number(self, table: object) -> int:
        if table.__class__ is not Table:
            refuse(table)
        return next(number for number, each in self.tables.items() if each is table)

    def _read(self, content: bytes, *other: object) -> tuple[Any, bytes]:
        """Decode a value. Return the value and the bytes to store from now on."""
        migration = self.migration
        value = migration.read(content, *other)
        if migration.is_changed and not migration.needs_upgrade and has_objects(content):
            try:
                return value, self._writer.dumps(value)
            except Unkeepable as problem:
                if SHAPES in self._entries.values:  # a state without shapes is readable as it is
                    raise ValueError(str(problem)) from None
        return value, content

    def _migrated(self, number: int, rows: list[Row]) -> Table[Any, Any]:
        by_row_key: dict[Any, Row] = {}
        unfinished = {}
        for row_number, old_name, old_content in sorted(rows):
            row_key, name = self._read(old_name)
            if self.migration.needs_upgrade:
                try:
                    name = self._writer.dumps(row_key)
                except Unkeepable:
                    self._row_keys.append((number, row_key))
            if row_key in by_row_key:
                raise ValueError(
                    "cannot load a Table with this code: two stored rows would have the same row key, "
                    f"{row_key!r:.60}; undo the change to the fields of the key's class"
                )
            content = old_content
            if has_objects(content):
                value, content = self._read(content)
                if self.migration.needs_upgrade:
                    unfinished[row_key] = value
            by_row_key[row_key] = row_number, name, content
            if name != old_name or content != old_content:
                self._entries.put(f"{ROW}{number}.{row_number}", (name, content))
        table = table_by_keys(by_row_key)
        table.update(unfinished)  # the upgrade gets these very objects, and they are written when it ends
        return table
