"""Runs `state query`, and writes its result. An output file appears only when complete, and has mode 600.

Each format is written with one row in memory at a time: a table, JSON lines, CSV, or a table in a SQLite file.
"""

from __future__ import annotations

import base64
import contextlib
import io
import itertools
import re
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import BinaryIO, TextIO, TypeAlias

import msgspec

from zactor.cli.common import say, write_file
from zactor.errors import UserError
from zactor.stateful.sql.database import temporary_database
from zactor.stateful.sql.engine import QueryEngine, StateSource, rows_of
from zactor.stateful.sql.numbers import INT64, SHORT_INT
from zactor.stateful.sql.origins import JsonText
from zactor.stateful.sql.statement import SqlStatement, quoted
from zactor.stateful.sql.supervision import in_thread
from zactor.storage.atomic import write_output
from zactor.system.files import SQLITE_NEEDS_A_NAME
from zactor.system.terminal import takes_escapes
from zactor.values.input.words import plain, to_json
from zactor.values.texts.phrases import counted
from zactor.values.texts.terminal_guard import redraw_line
from zactor.values.texts.text import harmless, one_line

RESULT_SIZE_MAX = 16 << 30
"""The most bytes of a result, which is buffered on disk. An endless recursive query stops here."""

COLUMN_WIDTH_MAX = 60
"""A longer value is shown whole, but does not widen the other rows."""

BAR_WIDTH = 24
REDRAW_S = 0.1

ReadRows: TypeAlias = Callable[[], Iterable[Sequence[object]]]
"""A function that returns the rows of a result. Each call begins at the first row."""

_FORMULA = "[-=+@＝＋－＠]"
"""The first characters by which a spreadsheet takes a text for a formula."""

_PASSED_OVER = r'\s\x00-\x1f\x7f\u200b-\u200f\u2060\ufeff"'
"""The characters that a spreadsheet may drop at the beginning of a cell."""

_BEGINS_A_FORMULA = re.compile(rf"[\t\r]|[{_PASSED_OVER}]*+{_FORMULA}")
_GAP_BEFORE_A_FORMULA = re.compile(rf"(?<![{_PASSED_OVER},;|])[{_PASSED_OVER},;|]++(?={_FORMULA})")
_USUAL_SEPARATOR = re.compile(r"[;\t\r\n\v\f\x85\u2028\u2029]")
_NEEDS_QUOTES = re.compile(r'[",;\t\r\n]')

_PLACES_MAX = 100
"""Beyond so many zeros, a Decimal is written with an exponent."""

_check_json = msgspec.json.Decoder(msgspec.Raw).decode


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
        engine = QueryEngine(source, self._timeout_s, self._bar.show if takes_escapes(sys.stderr) else None)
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
        redraw_line(f"{node:.24} {text}")

    def clear(self) -> None:
        if self._next_s:
            self._next_s = 0.0
            redraw_line("")


def text_of(value: object) -> str:
    """Return a value that is not NULL as a text."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(Decimal(value))  # `str` refuses thousands of digits
    if isinstance(value, Decimal) and abs(value.adjusted()) < _PLACES_MAX:
        return f"{value:f}"
    if isinstance(value, datetime):  # with one length, since pandas takes the format from the first row
        return value.isoformat(timespec="microseconds")
    return base64.b64encode(value).decode() if isinstance(value, bytes) else str(value)


def json_lines(columns: Sequence[str], rows: ReadRows) -> Iterator[str]:
    """Yield an object for each row. A Decimal is a text, as in all of zactor's JSON."""
    for row in rows():
        yield to_json(dict(zip(columns, map(_for_json, row), strict=True))) + "\n"


def _for_json(value: object) -> object:
    if isinstance(value, JsonText):
        with contextlib.suppress(msgspec.DecodeError):
            return _check_json(value.encode())
        return str(value)
    return plain(value) if isinstance(value, float) else value


def csv_lines(columns: Sequence[str], rows: ReadRows) -> Iterator[str]:
    """Yield the lines of RFC 4180. A text gets an apostrophe where a formula could begin, and a number never does."""
    for row in itertools.chain([columns], rows()):
        yield ",".join(map(_for_csv, row)) + "\r\n" if list(row) != [None] else '""\r\n'  # readers skip an empty line


def _for_csv(value: object) -> str:
    if not isinstance(value, str | bytes):
        return "" if value is None else text_of(value)
    text = text_of(value)
    if _BEGINS_A_FORMULA.match(text):
        text = f"'{text}"
    text = _GAP_BEFORE_A_FORMULA.sub(_guarded, text)
    return '"' + text.replace('"', '""') + '"' if not text or _NEEDS_QUOTES.search(text) else text


def _guarded(gap: re.Match[str]) -> str:
    """Return the gap before a sign within a text, with an apostrophe if a cell could begin there.

    A spreadsheet that splits at semicolons sees no quotes around a text, since these follow a comma. Commas, bars and
    spaces count only before `=`: they are usual in JSON and prose, as in `[1,-2]` and `a = b`.
    """
    sign = gap.string[gap.end() : gap.end() + 2]
    is_equation = sign == "= " and gap[0].isspace()
    is_split = sign.startswith("=") and not is_equation and not set(gap[0]).isdisjoint(",| ")
    return f"{gap[0]}'" if is_split or _USUAL_SEPARATOR.search(gap[0]) else gap[0]


def add_table(database: sqlite3.Connection, name: str, columns: Sequence[str], rows: ReadRows) -> int:
    """Write a result as a table, and return the number of its rows.

    DuckDB needs one type for each column. So a column with mixed values is text, and so are Decimals and times.
    """
    found: list[set[str]] = [set() for _ in columns]
    for row in rows():
        for sorts, value in zip(found, row, strict=True):
            if value is not None:
                sorts.add(_sort_of(value))
    types = [_type_for(sorts) for sorts in found]
    declared = ", ".join(f"{_standard_name(column)} {each}" for column, each in zip(columns, types, strict=True))
    database.execute(f"create table {_standard_name(name)} ({declared})")
    marks = ", ".join("?" * len(columns))
    cells = (list(map(_for_sqlite, row, types)) for row in rows())
    return database.executemany(f"insert into {_standard_name(name)} values ({marks})", cells).rowcount


def _standard_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _sort_of(value: object) -> str:
    if isinstance(value, int) and int(value) in INT64:
        return "int" if abs(value) < SHORT_INT else "wide int"
    if isinstance(value, float):
        return "float"
    return "bytes" if isinstance(value, bytes) else "text"


def _type_for(sorts: set[str]) -> str:
    for name, held in (("INTEGER", {"int", "wide int"}), ("REAL", {"int", "float"}), ("BLOB", {"bytes"})):
        if sorts and sorts <= held:
            return name
    return "TEXT"


def _for_sqlite(value: object, declared: str) -> object:
    return text_of(value) if declared == "TEXT" and value is not None else value
