"""Runs a query: compiles the statement, scans each table that the statement needs, and executes it in a thread."""

from __future__ import annotations

import contextlib
import difflib
import sqlite3
import time
import warnings
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from typing import Protocol, TypeAlias

from zactor.errors import AskTimeout, TooLarge, UserError
from zactor.stateful.sql.database import QueryDatabase, no_space
from zactor.stateful.sql.foreign import fix_for
from zactor.stateful.sql.result import QueryParameters, QueryResult, QueryWarning
from zactor.stateful.sql.scans.messages import ScanPage, ScanState
from zactor.stateful.sql.statement import SqlStatement
from zactor.stateful.sql.supervision import TIME_IS_OVER, in_thread
from zactor.stateful.sql.tables import TABLE_COLUMNS, LoadedTable

RESULT_SIZE_MAX = 1 << 30
"""The most bytes of a result in the memory of a program. An endless recursion stops at this bound."""

SQLITE_MIN = (3, 38)
"""The first version of SQLite that has the operator `->>`."""

NAMES_SHOWN = 30

ShowProgress: TypeAlias = Callable[[str, int, int], None]
"""A callback that gets a node, the number of entities read so far, and the node's total (0 if unknown)."""

_ONLY_READS = "queries are read-only, and cannot use pragmas or extensions"


class StateSource(Protocol):
    """The state that a query reads: a running topology, or a save."""

    def nodes(self) -> list[str]:
        """Return the durable nodes."""

    async def count(self, node: str, /) -> int:
        """Return the number of a node's entities, or 0 if that is not known."""

    def pages(self, node: str, request: ScanState) -> AsyncIterator[ScanPage]:
        """Yield all pages of a node."""


class QueryEngine:
    """Answers statements from a source, all within one timeout."""

    def __init__(self, source: StateSource, timeout_s: float, progress: ShowProgress | None = None) -> None:
        if sqlite3.sqlite_version_info < SQLITE_MIN:
            raise UserError(
                f"queries need SQLite 3.38 or later, but this Python has {sqlite3.sqlite_version}; "
                "use a Python with a newer SQLite"
            )
        self._source = source
        self._nodes = source.nodes()
        self._deadline_s = time.monotonic() + timeout_s
        self._progress = progress

    async def result(self, sql: str, parameters: QueryParameters) -> QueryResult:
        """Return the rows of a statement, for a program."""
        async with self.answered(SqlStatement(sql, parameters), RESULT_SIZE_MAX) as database:
            result = await in_thread(database, lambda: QueryResult(rows_of(database), database.columns))
            result.warnings = database.warnings
        for text in result.warnings:
            warnings.warn(text, QueryWarning, stacklevel=3)
        return result

    @contextlib.asynccontextmanager
    async def answered(self, statement: SqlStatement, size_max: int) -> AsyncIterator[QueryDatabase]:
        """Run a statement, and yield the database that has its rows."""
        with self._database(statement) as database:
            while (name := await in_thread(database, database.missing_table)) is not None:
                table = await self._table_named(database, name)
                await in_thread(database, partial(database.publish, name, table))
            await in_thread(database, partial(database.run, size_max))
            yield database

    async def tables(self) -> dict[str, list[str]]:
        """Return the columns of all tables. This scans every node for the names of its attributes."""
        found = {}
        for node in self._nodes:
            with self._database(SqlStatement("select 1")) as database:
                table = await self._scan(database, node, ScanState(columns=()))
            found[node] = ["key", *table.named_columns()]
            found |= {name: ["key", *TABLE_COLUMNS] for name in self._tables_in(table)}
        return found

    @contextlib.contextmanager
    def _database(self, statement: SqlStatement) -> Iterator[QueryDatabase]:
        with contextlib.closing(QueryDatabase(statement, self._deadline_s)) as database:
            try:
                yield database
            except sqlite3.Error as problem:
                raise self._explained(problem, database) from None

    async def _table_named(self, database: QueryDatabase, name: str) -> LoadedTable:
        """Scan the node or the `Table` that a name means. Raises `UserError` with the nearest name."""
        known = list(self._nodes)
        is_one_name = name not in database.tables  # else it is `schema.table`, which no table satisfies
        if is_one_name and (node := _same_name(name, known)):
            return await self._scan(database, node, ScanState(columns=database.statement.wanted_columns()))
        for node in sorted(self._nodes, key=len, reverse=True):
            attribute = name[len(node) + 1 :]
            if attribute and name.lower().startswith((f"{node.lower()}_", f"{node.lower()}.")):
                table = await self._scan(database, node, ScanState(table=attribute))
                known += self._tables_in(table)
                meant = _same_name(attribute, table.tables) if is_one_name else None
                if meant is not None:
                    return table if meant == attribute else await self._scan(database, node, ScanState(table=meant))
        fix = fix_for(f"no such table: {name}", database.statement.tokens)
        raise UserError(_no_such("table", name, known) + (f"; {fix}" if fix else ""))

    async def _scan(self, database: QueryDatabase, node: str, request: ScanState) -> LoadedTable:
        table = database.new_table(node, request)
        total = 0 if self._progress is None else await self._source.count(node)
        count = 0
        async for page in self._source.pages(node, request):
            if any(entity.rows for entity in page.entities):  # one table may take seconds
                await in_thread(database, partial(table.add, page))
            else:
                table.add(page)
            count += len(page.entities)
            if self._progress is not None:
                self._progress(node, count, total)
            if time.monotonic() > self._deadline_s:
                raise AskTimeout(f"the query timed out while it read {node}; give it a longer timeout")
        return table

    def _tables_in(self, table: LoadedTable) -> list[str]:
        """Return the names for the `Table`s of a node: with `_`, or with a dot if a node has the usual name."""
        names = {name: f"{table.node}_{name}" for name in table.tables}
        return [f"{table.node}.{name}" if _same_name(usual, self._nodes) else usual for name, usual in names.items()]

    def _explained(self, problem: sqlite3.Error, database: QueryDatabase) -> Exception:
        text = str(problem)
        code = getattr(problem, "sqlite_errorname", "")
        if time.monotonic() > database.deadline_s:
            return AskTimeout(TIME_IS_OVER)
        if code.startswith(("SQLITE_FULL", "SQLITE_IOERR", "SQLITE_CANTOPEN")):
            return no_space(text)
        if code == "SQLITE_TOOBIG":
            size = f"{database.value_size_max / (1 << 20):.3g} MiB"
            return TooLarge(f"a value or a row of the query has more than {size}; ask for its parts, or fewer columns")
        fix = fix_for(text, database.statement.tokens)
        if text.startswith("no such column: "):
            text = self._no_column(text.removeprefix("no such column: "), database)
            return UserError(f"{text}; {fix}" if fix else text)
        if fix:
            return UserError(f"{text}; {fix}")
        if text.startswith("cannot join using column "):
            name = text.removeprefix("cannot join using column ").partition(" - ")[0]
            return UserError(
                f"a column in `join ... using` must exist in both tables: {self._no_column(name, database)}"
            )
        near = text.removeprefix('near "').partition('"')[0] if text.endswith("syntax error") else ""
        if "authoriz" in text or "unsafe use" in text or near.lower() in ("insert", "update", "delete", "replace"):
            return UserError(f"{text}; {_ONLY_READS}")
        if near == "-" or near.isalpha():
            return UserError(
                f'{text}. A name that is an SQL keyword, or has a hyphen, needs double quotes, for example "order"'
            )
        return UserError(text)

    def _no_column(self, name: str, database: QueryDatabase) -> str:
        qualifier, _, column = name.rpartition(".")
        for table in database.tables.values():
            for attribute, table_name in zip(table.tables, self._tables_in(table), strict=True):
                if attribute.lower() == column.lower():
                    return f"{attribute} of {table.node} is a table of its own: select * from {table_name}"
        known = ["key", *(each for table in database.tables.values() for each in table.named_columns())]
        if _same_name(qualifier, known):
            return f"there is no column {name!r}; for a field of a nested value, write: {qualifier} ->> '{column}'"
        is_quoted = any(token.text == f'"{name}"' for token in database.statement.tokens)
        return _no_such("column", name, known) + ("; a text needs single quotes" if is_quoted else "")


def rows_of(database: QueryDatabase) -> Iterator[tuple[object, ...]]:
    """Yield the rows of a result, until the work is interrupted."""
    for row in database.rows():
        if not database.deadline_s:
            raise AskTimeout(TIME_IS_OVER)
        yield row


def _same_name(name: str, known: Iterable[str]) -> str | None:
    found = [each for each in known if each.lower() == name.lower()]
    return name if name in found else next(iter(found), None)


def _no_such(sort: str, name: str, known: list[str]) -> str:
    names = {each.lower(): each for each in known}
    near = difflib.get_close_matches(name[:200].lower(), names, 1, 0.5)
    hint = f" Did you mean {names[near[0]]!r}?" if near else ""
    listed = ", ".join(list(names.values())[:NAMES_SHOWN]) or "none, since no node is durable"
    return f"there is no {sort} {name[:200]!r}.{hint} The {sort}s are: {listed}"
