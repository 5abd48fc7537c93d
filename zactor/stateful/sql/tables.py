"""Loads the pages of a scan into a table of SQLite.

Columns and their types are known only after the last page. So the rows first go to a table without types, and
`publish` copies them into the table that the statement reads.
"""

from __future__ import annotations

import itertools
import sqlite3
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE
from zactor.stateful.sql.cells import SqlColumn
from zactor.stateful.sql.numbers import SqlValue
from zactor.stateful.sql.scans.messages import ClassOutline, EntityForm, ScannedEntity, ScanPage, ScanState
from zactor.stateful.sql.statement import SqlStatement, quoted
from zactor.stateful.sql.unpacking import DeclaredClass, StoredValues
from zactor.values.wire.codec import decode_any

TABLE_COLUMNS = ("row_key", "value")
"""The columns of a `Table`, after `key`."""


class _Plan(NamedTuple):
    """Says how the entities of one form are converted to rows."""

    form: EntityForm
    values: StoredValues
    cells: list[tuple[int, SqlColumn]]  # the place in a row, and the column, of each sent value
    blank_row: list[SqlValue]
    is_outdated: bool


class LoadedTable:
    """The rows of a node, or of one `Table` of a node, in SQLite.

    `attributes` and `tables` list all the node's names.
    """

    def __init__(self, database: sqlite3.Connection, number: int, node: str, request: ScanState) -> None:
        self.node = node
        self.request = request
        self.attributes: dict[str, None] = {}
        self.tables: dict[str, None] = {}
        self.columns: dict[str, SqlColumn] = {}  # by attribute
        self.classes: dict[tuple[str, ...], DeclaredClass] = {}  # of nested values, by their fields
        self._database = database
        self._loaded = quoted(f"$loaded {number}")
        self._outdated = 0
        self._count = 0
        self._stored: Counter[str] = Counter()  # the entities that have a value, by attribute
        self._doubtful: Counter[str] = Counter()  # the entities that a start may give a value, by attribute
        self._started: tuple[str, ...] = ()
        self._unknown_fields: set[str] = set()
        self._settings: set[str] | None = None  # None while no code has explained the state, as in a save
        database.execute(f"create table {self._loaded}(key)")
        for name in TABLE_COLUMNS if request.table else ():
            self._add_column(name)

    def add(self, page: ScanPage) -> None:
        """Add the entities of a page. Raises `Corrupt`."""
        outline = page.outline or ClassOutline()
        if page.outline is not None and not outline.is_of_save:
            self._settings = set(outline.settings)
            self._started = outline.started
        sources: list[ClassOutline | EntityForm] = [outline, *page.forms]
        for source in sources:
            self.attributes |= dict.fromkeys(source.columns)
            self.tables |= dict.fromkeys(source.tables)
        wanted = self.request.columns
        for name in () if self.request.table else self.attributes:
            if name not in self.columns and (wanted is None or name.lower() in wanted):
                self._add_column(name)
                if self._count and outline.may_start(name):  # no entity of the pages before has this attribute
                    self._doubtful[name] = self._count
        plans = [self._plan(form, outline) for form in page.forms]
        self._count += len(page.entities)
        for number, count in Counter(entity.form for entity in page.entities).items():
            form = page.forms[number]
            self._stored.update(dict.fromkeys((*form.columns, *form.deleted, *outline.unchanged), count))
            if not plans[number].is_outdated:
                self._doubtful.update(dict.fromkeys(filter(outline.may_start, self._missing_in(form)), count))
        marks = ", ?" * len(self.columns)
        self._database.executemany(f"insert into {self._loaded} values (?{marks})", self._rows(page, plans))

    def named_columns(self) -> dict[str, str]:
        """Return the attribute for each column's name. SQL ignores case, so `Total` beside `total` is `Total_2`."""
        attributes = TABLE_COLUMNS if self.request.table else tuple(self.attributes)
        every = {name.lower() for name in attributes}
        taken = {"key"}
        names = {}
        for attribute in sorted(attributes, reverse=True):  # lower case goes first, and keeps its name
            name = attribute
            number = 1
            while name.lower() in taken or (number > 1 and name.lower() in every):
                number += 1
                name = f"{attribute}_{number}"
            taken.add(name.lower())
            names[attribute] = name
        return {names[attribute]: attribute for attribute in attributes}

    def read_columns(self) -> dict[str, SqlColumn]:
        """Return the columns that were loaded, by their names in SQL."""
        return {name: self.columns[each] for name, each in self.named_columns().items() if each in self.columns}

    def publish(self, name: str, *, are_floats: bool = True) -> None:
        """Make the table that statements read, with the present stand-ins of long numbers."""
        places = {column: number for number, column in enumerate(self.columns.values())}
        declared = ["key text"]
        cells = ["key"]
        for column_name, column in self.read_columns().items():
            would_round = column.has_long and column.affinity == "real" and not are_floats
            declared.append(f"{quoted(column_name)} {'' if would_round else column.affinity}")
            cells.append(f"`$stand_in`(c{places[column]})" if column.has_long else f"c{places[column]}")
        self._database.execute(f"drop table if exists {quoted(name)}")
        self._database.execute(f"create table {quoted(name)}({', '.join(declared)})")
        self._database.execute(f"insert into {quoted(name)} select {', '.join(cells)} from {self._loaded}")

    def plain_numbers(self) -> Iterator[int | float]:
        """Yield the numbers in all columns that need no stand-in."""
        for number in range(len(self.columns)):
            sql = f"select distinct c{number} from {self._loaded} where typeof(c{number}) in ('integer', 'real')"
            yield from (value for (value,) in self._database.execute(sql))

    def texts_in(self, column_name: str) -> Iterator[str]:
        """Yield the texts in a column."""
        cell = f"c{list(self.columns).index(self.named_columns()[column_name])}"
        sql = f"select {cell} from {self._loaded} where typeof({cell}) = 'text' and {cell} != '[]'"
        return (text for (text,) in self._database.execute(sql))

    def widest_row(self) -> int:
        """Return the bytes of a row that has the largest value of each column."""
        cells = ["key", *(f"c{number}" for number in range(len(self.columns)))]
        sizes = (f"select max(length(cast({each} as blob))) from {self._loaded}" for each in cells)
        return sum(self._database.execute(sql).fetchone()[0] or 0 for sql in sizes)

    def refusals(self, statement: SqlStatement) -> Iterator[str]:
        """Yield the reasons why a statement would take a value that nobody knows for NULL, or for another value."""
        node = self.node
        if self._outdated and self.columns:
            what = f"{self._outdated:,} of {self._count:,} entities of {node} still need a default or an upgrade"
            when = "before the next backup, " if self._settings is None else "first "
            yield f"{what}; {when}run: zactor state upgrade {node}"
        for name in self.tables.keys() & self.attributes.keys() & {self.request.table, *self.columns}:
            yield f"{name} is a Table in only some entities of {node}; give all of them one form, by an `upgrade`"
        for name, text in self._nulls():
            if statement.relies_on(name):
                yield f"{text}; or say what NULL means there: coalesce({name}, ...)"

    def warnings(self) -> Iterator[str]:
        """Yield the warnings about the loaded values."""
        yield from (text for _, text in self._nulls())
        for name, attribute in self.named_columns().items():
            if name != attribute and attribute in self.columns:
                yield (
                    f"the attribute {attribute} of {self.node} is the column {name}, since its own name is already "
                    "taken in SQL"
                )

    def _nulls(self) -> Iterator[tuple[str, str]]:
        """Yield each column or field in which a NULL may stand for a value, with a text that says so."""
        node = self.node
        names = {attribute: name for name, attribute in self.named_columns().items()}
        for attribute, count in sorted(self._doubtful.items()):
            what = (
                f"{count:,} of {self._count:,} entities of {node} have not stored {attribute}, which on_start may set"
            )
            fix = f"if that code is newer than these entities, run: zactor state upgrade {node}"
            yield names.get(attribute, attribute), f"{what}; {fix}"
        for field in sorted(self._unknown_fields):
            text = f"{field} is NULL in the values of {node} that were stored before that field was added"
            yield field.rpartition(".")[2], text
        for name, column in self.read_columns().items():
            attribute = self.named_columns()[name]
            if "nan" in column.sorts or (column.inner is not None and "nan" in column.inner.sorts):
                yield name, f"{name} of {node} has NaN, which is NULL in SQL"
            missing = 0 if self.request.table else self._count - self._stored[attribute]
            what = f"{missing:,} of {self._count:,} entities of {node} have not stored {attribute}, and have NULL there"
            if missing and self._settings is None:
                yield name, f"{what}: a backup has no settings; to store new defaults, run: zactor state upgrade {node}"
            elif missing and attribute in (self._settings or ()) and not self._may_differ(attribute):
                yield name, f"{what}: these entities use the value of the node's setting"

    def _may_differ(self, setting: str) -> bool:
        """Return whether a start may give some entities a value that differs from the setting."""
        return setting in self._started or setting in self._doubtful

    def _add_column(self, attribute: str) -> None:
        # The cell `cN` belongs to the Nth entry of `columns`. All readers of the loaded table rely on that order.
        self._database.execute(f"alter table {self._loaded} add column c{len(self.columns)}")
        self.columns[attribute] = SqlColumn()

    def _read_attributes(self) -> set[str]:
        return {self.request.table} if self.request.table else set(self.columns)

    def _missing_in(self, form: EntityForm) -> set[str]:
        """Return the attributes that the query reads, and that the entities of a form have never stored."""
        return self._read_attributes().difference(form.columns, form.tables, form.deleted)

    def _plan(self, form: EntityForm, outline: ClassOutline) -> _Plan:
        values = StoredValues(form, self._unknown_fields, self.classes)
        missing = self._missing_in(form)
        needs_upgrade = outline.has_upgrade and form.version < outline.version
        may_change = needs_upgrade and not self._read_attributes().issubset(outline.kept_by_upgrade)
        is_outdated = may_change or not missing.isdisjoint(outline.started)
        blank_row: list[SqlValue] = [None] * (1 + len(self.columns))
        if self.request.table:
            return _Plan(form, values, [], blank_row, is_outdated)
        places = {name: place for place, name in enumerate(self.columns, 1)}
        for name in itertools.filterfalse(outline.may_start, missing.intersection(outline.unchanged)):
            blank_row[places[name]] = self.columns[name].cell(values.read(decode_any(outline.unchanged[name])))
        cells = [(places[name], self.columns[name]) for name in form.sent]
        return _Plan(form, values, cells, blank_row, is_outdated)

    def _rows(self, page: ScanPage, plans: list[_Plan]) -> Iterator[list[SqlValue]]:
        for entity in page.entities:
            plan = plans[entity.form]
            plan.values.rows = entity.rows or {}
            plan.values.is_outdated = plan.is_outdated  # `read` may set this while the row is made
            try:
                if plan.is_outdated:  # the statement is refused, unless it reads only the keys
                    yield [entity.key, *plan.blank_row[1:]]
                elif self.request.table:
                    yield from self._table_rows(entity, plan)
                else:
                    yield _row(entity, plan)
            except (*UNDECODABLE, LookupError, TypeError) as problem:
                address = f"{self.node}:{entity.key}" if entity.key else self.node
                raise Corrupt(f"{address} cannot be read: {problem}") from None
            if plan.values.is_outdated:
                self._outdated += 1

    def _table_rows(self, entity: ScannedEntity, plan: _Plan) -> Iterator[list[SqlValue]]:
        row_keys, values = self.columns.values()
        for table in decode_any(entity.values):
            for row_key, value in plan.values.rows_of(table):
                yield [entity.key, row_keys.cell(row_key), values.cell(value)]


def _row(entity: ScannedEntity, plan: _Plan) -> list[SqlValue]:
    row = plan.blank_row.copy()
    row[0] = entity.key
    stored = decode_any(entity.values)
    for (place, column), value in zip(plan.cells, stored, strict=True):
        row[place] = column.cell(plan.values.read(value) if value.__class__ is list else value)
    return row
