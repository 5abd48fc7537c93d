"""Runs `state query`, and writes its result. An output file appears only when complete, and has mode 600."""

from __future__ import annotations

import contextlib
import io
import itertools
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, TextIO

from zactor.cli.common import say, write_file
from zactor.errors import UserError
from zactor.stateful.sql.database import temporary_database
from zactor.stateful.sql.engine import QueryEngine, StateSource, rows_of
from zactor.stateful.sql.formats import ReadRows, add_table, csv_lines, json_lines, text_of
from zactor.stateful.sql.statement import SqlStatement, quoted
from zactor.stateful.sql.supervision import in_thread
from zactor.storage.atomic import write_output
from zactor.system.files import SQLITE_NEEDS_A_NAME
from zactor.values.phrases import counted
from zactor.values.text import harmless, one_line

RESULT_SIZE_MAX = 16 << 30
"""The most bytes of a result, which is buffered on disk. An endless recursive query stops here."""

COLUMN_WIDTH_MAX = 60
"""A longer value is shown whole, but does not widen the other rows."""

BAR_WIDTH = 24
REDRAW_S = 0.1


class QueryCommand:
    """Runs one SQL statement, or lists the tables, and writes the result in a format to a file or standard output."""

    def __init__(self, statement: SqlStatement | None, form: str, file: Path | None, timeout_s: float) -> None:
        self._statement = statement
        self._form = form
        self._file = file
        self._timeout_s = timeout_s
        self._bar = _ProgressBar()

    async def run(self, source: StateSource) -> None:
        """Run the query on a running topology's state or on a save, and write the result."""
        engine = QueryEngine(source, self._timeout_s, self._bar.show if sys.stderr.isatty() else None)
        try:
            if self._form == "sqlite":
                await self._export(engine)
            elif self._statement is None:
                tables = await engine.tables()
                rows = [(name, each if self._form == "json" else ", ".join(each)) for name, each in tables.items()]
                self._write(("table", "columns"), lambda: rows)
            else:
                async with engine.answered(self._statement, RESULT_SIZE_MAX) as database:
                    write = partial(self._write, database.columns, partial(rows_of, database))
                    try:
                        await in_thread(database, write, is_timed=False)  # a pager may take its time
                    finally:  # also after `| head`
                        self._warn(database.warnings)
        finally:
            self._bar.clear()

    def _warn(self, warnings: list[str]) -> None:
        self._bar.clear()
        for text in warnings:
            say(text)

    def _write(self, columns: Sequence[str], rows: ReadRows) -> None:
        self._bar.clear()
        lines = {"table": _table_lines, "json": json_lines, "csv": csv_lines}[self._form](columns, rows)
        if self._file is None:
            if self._form == "csv" and sys.stdout.isatty():
                lines = (harmless(line.removesuffix("\r\n")) + "\n" for line in lines)
            with _own_output() as output:
                output.writelines(lines)
            return
        write_file(self._file, (line.encode() for line in lines))

    async def _export(self, engine: QueryEngine) -> None:
        assert self._file is not None, "the format needs a file"
        if self._statement is None:
            statements = {name: SqlStatement(f"select * from {quoted(name)}") for name in await engine.tables()}
        else:
            statements = {"result": self._statement}
        counts = {}
        with _export_database() as (export, content):
            for name, statement in statements.items():
                async with engine.answered(statement, RESULT_SIZE_MAX) as database:
                    add = partial(add_table, export, name, database.columns, partial(rows_of, database))
                    counts[name] = await in_thread(database, add, is_timed=False, is_awaited=True)
                    self._warn(database.warnings)
            try:
                export.commit()
                write_output(self._file, iter(partial(content.read, 1 << 20), b""))
            except (OSError, sqlite3.Error) as problem:
                raise UserError(f"{self._file}: cannot be written: {getattr(problem, 'strerror', problem)}") from None
        for name, count in counts.items():
            print(f"{self._file}: the table {one_line(name)} has {counted(count, 'row')}")


def _own_output() -> contextlib.AbstractContextManager[TextIO]:
    """Open standard output again. A thread that waits for a full pipe must not hold a lock that the exit needs."""
    shared = sys.stdout
    try:
        return open(shared.fileno(), "w", encoding=shared.encoding, errors=shared.errors, closefd=False)
    except io.UnsupportedOperation:  # a program has put a stream in memory there
        return contextlib.nullcontext(shared)


@contextlib.contextmanager
def _export_database() -> Iterator[tuple[sqlite3.Connection, BinaryIO]]:
    """Yield an empty database and its open file. The file loses its name before any state is in it."""
    handle, path = tempfile.mkstemp()
    try:
        with open(handle, "rb") as content, contextlib.closing(temporary_database(path)) as database:
            if not SQLITE_NEEDS_A_NAME:
                Path(path).unlink()
            yield database, content
    finally:
        Path(path).unlink(missing_ok=True)


def _table_lines(columns: Sequence[str], rows: ReadRows) -> Iterator[str]:
    """Yield the lines of a table. Unlike `print_table`, this reads the rows twice, and holds none in memory."""

    def texts() -> Iterator[list[str]]:
        for row in itertools.chain([columns], rows()):
            yield ["NULL" if value is None else one_line(text_of(value)) for value in row]

    widths = [0] * len(columns)
    for cells in texts():
        widths = [max(width, min(len(cell), COLUMN_WIDTH_MAX)) for width, cell in zip(widths, cells, strict=True)]
    widths[-1] = 0
    for cells in texts():
        yield "  ".join(map(str.ljust, cells, widths)) + "\n"


class _ProgressBar:
    """Shows on standard error how far a scan is."""

    def __init__(self) -> None:
        self._next_s = 0.0

    def show(self, node: str, count: int, total: int) -> None:
        if time.monotonic() < self._next_s:
            return
        self._next_s = time.monotonic() + REDRAW_S
        text = f"{count:,}"
        if total:
            filled = "#" * (BAR_WIDTH * min(count, total) // total)
            text = f"[{filled:.<{BAR_WIDTH}}] {count:,} of {max(count, total):,}"
        sys.stderr.write(f"\r{node:.24} {text}\x1b[K")
        sys.stderr.flush()

    def clear(self) -> None:
        if self._next_s:
            self._next_s = 0.0
            sys.stderr.write("\r\x1b[K")
            sys.stderr.flush()
