"""`QueryDatabase` checks and runs one statement on the tables that were loaded for the statement.

An unnamed SQLite database stays in memory while it is small. Beyond the cache, SQLite writes to a file with mode 600,
and unlinks the file right after opening. So not even `kill -9` leaves state behind. The rows of the result wait in such
a file, too: a statement may fail at its last row, or have to run again (see `numbers.py`).
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import marshal
import math
import re
import sqlite3
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from decimal import Decimal

from zactor.errors import DiskFull, Refused, TooLarge, UserError
from zactor.stateful.sql.cells import SPELLINGS_MAX, SqlColumn, compare_moments
from zactor.stateful.sql.comparisons import ComparisonCheck, null_warnings
from zactor.stateful.sql.foreign import warnings_for
from zactor.stateful.sql.functions import NUMBER, ExactFunctions
from zactor.stateful.sql.numbers import SqlValue, StandIns, short_float
from zactor.stateful.sql.origins import ValueOrigins
from zactor.stateful.sql.paths import PathCheck
from zactor.stateful.sql.rewriting import StatementWriter, stand_in_for
from zactor.stateful.sql.scans.messages import ScanState
from zactor.stateful.sql.statement import SqlStatement, behind, token_at
from zactor.stateful.sql.tables import LoadedTable
from zactor.stateful.sql.times import TimeFunctions
from zactor.units import format_size
from zactor.values.secrets.secret import is_secret

CACHE_KIB = 16 << 10
VALUE_SIZE_MAX = 64 << 20
"""The most bytes of one value, such as the result of `group_concat`. An entity is at most a quarter as large."""

VALUES_SIZE_MAX = 1 << 30
"""The most bytes of all values that a statement holds at a time. With many expressions, each value gets a share."""

TEMPORARY_SIZE_MAX = 1 << 30
"""The most bytes of the files in which a statement sorts and groups, in addition to four times its tables' size."""

PASSES_MAX = 12
"""The most runs of one statement. Each level of sums within sums may need two runs."""

WARNINGS_SHOWN = 10
"""The most warnings from one check. A long list after `in` could give a warning for each item."""

ROW_SIZE = 56
VALUE_SIZE = 48
"""The bytes of overhead that Python needs for a row, and for each value in the row."""

_STEPS_BETWEEN_LOOKS = 10_000  # of SQLite's machine: about 0.1 ms
_READING = (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_RECURSIVE, sqlite3.SQLITE_FUNCTION)
_FILL_A_REGISTER = ("Function", "PureFunc", "AggStep", "Concat", "Column", "VColumn", "MakeRecord")  # that in P3
_FORBIDDEN_FUNCTIONS = ("load_extension", "fts3_tokenizer")


def temporary_database(path: str = "") -> sqlite3.Connection:
    """Open a database, and begin a transaction. A database without a path leaves no file behind."""
    database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    database.executescript(f"pragma journal_mode = off; pragma temp_store = file; pragma cache_size = -{CACHE_KIB}")
    database.execute("begin")
    return database


def no_space(because: object) -> DiskFull:
    """Return the error for a temporary file that cannot be written."""
    return DiskFull(f"the query cannot write its temporary file ({because}); free some space, or set TMPDIR")


class QueryDatabase:
    """Holds the tables and the result of one statement. Any method may raise `sqlite3.Error`.

    `deadline_s` is a time of `time.monotonic`. Any thread may set it to 0, which interrupts the work.
    """

    def __init__(self, statement: SqlStatement, deadline_s: float) -> None:
        self.statement = statement
        self.deadline_s = deadline_s
        self.tables: dict[str, LoadedTable] = {}
        self.columns: list[str] = []  # of the result
        self.warnings: list[str] = []  # the doubts about the result
        self.value_size_max = VALUE_SIZE_MAX
        self.temporary_size_max: float = math.inf
        self.memory_size_max: float = math.inf
        self.result_file_size = 0
        self.stuck_worker: threading.Thread | None = None  # see `supervision.py`
        self._sources: dict[str, list[SqlColumn]] = {}  # the columns and parameters, by their names
        self._parameters = [self._parameter(number, value) for number, value in enumerate(statement.values, 1)]
        self._numbers = itertools.count()
        self._row_count = 0
        self._result = tempfile.SpooledTemporaryFile(CACHE_KIB << 10)  # noqa: SIM115 - see `close`
        self._database = temporary_database()
        self._helper = temporary_database()
        self._stand_ins = StandIns(self._helper)
        self._functions = ExactFunctions(self._database, self._helper, self._stand_ins)
        self._times = TimeFunctions(self._database, self._helper)
        self._database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, VALUE_SIZE_MAX)
        self._database.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        self._database.create_collation("moment", compare_moments)
        self._database.create_function("$stand_in", 1, functools.partial(stand_in_for, self._stand_ins))
        for database in (self._database, self._helper):
            database.set_progress_handler(lambda: time.monotonic() > self.deadline_s, _STEPS_BETWEEN_LOOKS)

    def interrupt(self) -> None:
        """Interrupt the work that another thread does on this database."""
        self.deadline_s = 0
        self._database.interrupt()

    def close(self) -> None:
        """Free the memory and the files. If a worker thread is stuck, free them once the worker has ended."""
        if self.stuck_worker is None:
            self._close()
        else:
            threading.Thread(target=self._close, name="query", daemon=True).start()

    def _close(self) -> None:
        if self.stuck_worker is not None:
            self.stuck_worker.join()
        self._database.close()
        self._helper.close()
        with contextlib.suppress(OSError):  # of rows that nobody will read
            self._result.close()

    def new_table(self, node: str, request: ScanState) -> LoadedTable:
        """Return an empty table for a scan. The statement can read the table after `publish`."""
        return LoadedTable(self._database, next(self._numbers), node, request)

    def publish(self, name: str, table: LoadedTable) -> None:
        """Give the statement a table under this name."""
        table.publish(name)
        self.tables[name] = table
        for column_name, column in table.read_columns().items():
            self._sources.setdefault(column_name.lower(), []).append(column)

    def missing_table(self) -> str | None:
        """Compile the statement, and return the name of the first missing table, or None.

        The statement is compiled as a view, which refuses anything but a `select`.
        """
        tokens = self.statement.tokens
        # A view takes no parameters. The comment keeps `?N` in the name of a column, where it is restored below.
        text = "".join(
            f"{each.space}(null/*{each.text}*/)" if each.sort == "parameter" else each.sql for each in tokens
        )
        self._database.execute("drop view if exists `$statement`")
        self._database.execute(f"create temp view `$statement` as {text}")
        try:
            described = self._database.execute("pragma table_info(`$statement`)").fetchall()
        except sqlite3.OperationalError as problem:
            if not str(problem).startswith("no such table: "):
                raise
            return str(problem).removeprefix("no such table: ")
        self.columns = [re.sub(r"\(null/\*(\?\d+)\*/\)", r"\1", name) for _, name, *_ in described]
        return None

    def run(self, size_max: int) -> None:
        """Run the statement, and keep its rows and warnings.

        Raises `TooLarge` if the rows exceed `size_max` bytes, and `UserError` for a result that could be wrong.
        """
        ((size,),) = self._database.execute("select page_count * page_size from pragma_page_count, pragma_page_size")
        self.temporary_size_max = TEMPORARY_SIZE_MAX + 2 * size  # the database has each table twice
        if any(name.startswith(("json_group_", "jsonb_group_")) for name in self.statement.names):
            self.memory_size_max = VALUES_SIZE_MAX  # SQLite checks the size of `json_group_array` only at its end
        self._refuse(text for table in self.tables.values() for text in table.refusals(self.statement))
        self._run_passes(size_max)
        self.temporary_size_max = math.inf
        self.memory_size_max = math.inf  # the rows have a bound of their own
        self._refuse(self._mistakes())
        self.warnings = list(dict.fromkeys(self._notes()))

    def _notes(self) -> Iterator[str]:
        """Yield what the reader of a right result should know."""
        statement = self.statement
        yield from (text for table in self.tables.values() for text in table.warnings())
        yield from itertools.islice(null_warnings(statement), WARNINGS_SHOWN)
        makes_json = any(name.startswith("json_") and name != "json_extract" for name in statement.names)
        if self._stand_ins.has_long and (statement.has_arithmetic() or makes_json):
            yield "some numbers have more than 15 digits; only comparisons, sum, min and max keep all of them"

    def _refuse(self, reasons: Iterable[str]) -> None:
        if text := "\n".join(dict.fromkeys(reasons)):
            raise UserError(f"the result could be wrong: {text}")

    def _run_passes(self, size_max: int) -> None:
        """Run the statement, and repeat the run until all long numbers have stand-ins and all limbs are known."""
        columns = self._all_columns()
        is_exact = any(each.sorts & {"decimal", "big int"} for each in columns) or self._sums_texts()
        self._stand_ins.has_long |= any(each.has_long for each in columns)
        inner = [each.inner for each in columns if each.inner is not None]
        is_misread = any(map(self._is_misread, inner))
        has_times = any(each.sorts & {"utc", "naive", "date"} for each in columns)
        has_items = "value" not in self._sources and all(
            each and each[0].name in ("json_each", "json_tree") for each in self.statement.expressions_named("value")
        )
        for _ in range(PASSES_MAX):
            self._functions.begin_pass()
            limbs = self._functions.limbs if is_exact else ()
            if is_misread or (inner and self._stand_ins.has_long):
                self._functions.read_json_exactly(has_floats=any("float" in each.sorts for each in inner))
            reads_json = self._functions.reads_json
            writer = StatementWriter(
                self._parameters,
                self._stand_ins,
                limbs,
                has_times=has_times,
                has_items=has_items,
                reads_json=reads_json,
            )
            sql = writer.write(self.statement.tokens)
            try:
                if not self._stand_ins.is_stale:
                    self._keep_rows(sql, writer.bindings, size_max)
            except sqlite3.Error as problem:
                if is_exact or str(problem) != "integer overflow":
                    raise self._functions.error or self._times.error or problem from None
                is_exact = True  # the next pass adds in limbs, which do not overflow
                continue
            if self._stand_ins.is_stale:  # the pass has met new long numbers, so its rows do not count
                self._arrange()
            elif not self._functions.lacks_limbs:
                return
        raise Refused(
            "cannot compute an exact sum of more than 15 digits, because this query gives different values "
            "each time it runs. Such a sum needs several runs of the query; remove random() and the current "
            "time from the query"
        )

    def _sums_texts(self) -> bool:
        """Return whether the statement sums a column with texts. SQLite's own sum takes "1,250" for 1."""
        tokens = self.statement.tokens
        calls = (index + 1 for index, token in enumerate(tokens) if token.name == "sum")
        arguments = (tokens[start : behind(tokens, start)] for start in calls if token_at(tokens, start).text == "(")
        # The last name of `sum(case when state = 'paid' then cents end)` is no column.
        return any("text" in column.sorts for each in arguments for column in self._sources.get(each[-2].name, ()))

    def rows(self) -> Iterator[tuple[object, ...]]:
        """Yield the rows of the result. Each call begins again."""
        origins = [self.statement.origins_of_column(name) for name in self.columns]
        restorers = [ValueOrigins(each, self._sources, self._stand_ins).restored for each in origins]
        self._result.seek(0)
        for _ in range(self._row_count):
            row = marshal.loads(self._result.read(int.from_bytes(self._result.read(8))))  # noqa: S302 - our own file
            yield tuple([restore(value) for restore, value in zip(restorers, row, strict=True)])

    def _mistakes(self) -> list[str]:
        """Return the parts of the statement to which SQLite has given another meaning than a reader expects."""
        found: list[str] = []
        statement = self.statement
        has_long = self._stand_ins.has_long
        check = ComparisonCheck(statement, self._sources, self._parameters)
        paths = PathCheck(statement, self.tables.values(), self._parameters, self._helper)
        for warnings in (
            check.warnings,
            paths.warnings(),
            warnings_for(statement.tokens),
            self._times.warnings.values(),
        ):
            found += itertools.islice(warnings, WARNINGS_SHOWN)
        for text in check.texts:
            is_number = has_long and NUMBER.fullmatch(text)
            if is_number and (short_float(Decimal(text)) is None or not self._stand_ins.are_floats()):
                found.append(f"the text {text!r:.60} does not compare exactly with numbers; for that, drop the quotes")
        return found

    def _parameter(self, number: int, value: object) -> SqlValue:
        column = SqlColumn()
        self._sources[f"?{number}"] = [column]
        if is_secret(value):
            raise UserError(
                f"parameter {number} is a secret, and queries cannot compare secrets: SQL sees every stored secret "
                "as `***`. Filter by a column that is not secret, such as `key`"
            )
        try:
            cell = column.cell(value)
            if isinstance(cell, str):
                cell.encode()
        except (TypeError, UnicodeError) as problem:
            raise UserError(f"parameter {number}: {problem}; give a text, a number, a time or a list") from None
        return cell

    def _all_columns(self) -> list[SqlColumn]:
        columns = list(itertools.chain(*self._sources.values()))
        return columns + [each.inner for each in columns if each.inner is not None]

    def _is_misread(self, inner: SqlColumn) -> bool:
        """Return whether SQLite might read a number in JSON as another float than its stand-in."""
        if len(inner.json_numbers) == SPELLINGS_MAX:
            return True
        sql = "select json_extract(?, '$') != ?"
        return any(self._helper.execute(sql, pair).fetchone() == (1,) for pair in inner.json_numbers.items())

    def _arrange(self) -> None:
        self._stand_ins.arrange(number for table in self.tables.values() for number in table.plain_numbers())
        for name, table in self.tables.items():
            if any(column.has_long for column in table.columns.values()):
                table.publish(name, are_floats=self._stand_ins.are_floats())

    def _keep_rows(self, sql: str, bindings: dict[str, SqlValue], size_max: int) -> None:
        self._result.seek(0)
        self._row_count = 0
        size = 0
        written = 0
        self.value_size_max = self._share_of_a_value(sql, bindings)
        self._database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, self.value_size_max)
        self._database.set_authorizer(_authorize)
        try:
            for row in self._database.execute(sql, bindings):
                content = marshal.dumps(row)
                written += self._result.write(len(content).to_bytes(8) + content)
                if written > CACHE_KIB << 10 and written > self.result_file_size:
                    self.result_file_size = written
                self._row_count += 1
                size += len(content) + ROW_SIZE + VALUE_SIZE * len(row)
                if size > size_max:
                    raise TooLarge(f"the result has more than {format_size(size_max)}; ask for fewer rows or columns")
            self._result.flush()
        except OSError as problem:
            raise no_space(problem.strerror) from None
        except MemoryError:
            raise TooLarge("the query has run out of memory; ask for fewer rows or columns") from None
        finally:
            self._database.set_authorizer(None)
            self._database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, VALUE_SIZE_MAX)

    def _share_of_a_value(self, sql: str, bindings: dict[str, SqlValue]) -> int:
        """Return the most bytes that one value of the statement may have.

        SQLite's own memory limit is of no use, since that limit holds for the whole process. But SQLite keeps values in
        the registers of its program, so the number of registers times this size bounds the memory. The stored rows and
        the parameters always fit.
        """
        registers = set()
        self._database.set_authorizer(_authorize)
        try:
            for _, operation, _, second, third, *_ in self._database.execute(f"explain {sql}", bindings):
                if operation in _FILL_A_REGISTER:
                    registers.add(third)
                elif operation == "Copy":
                    registers.update(range(second, second + third + 1))
        finally:
            self._database.set_authorizer(None)
        share = VALUES_SIZE_MAX // max(len(registers), 1)
        if share >= VALUE_SIZE_MAX:
            return VALUE_SIZE_MAX
        given = sum(len(marshal.dumps(each)) for each in bindings.values())
        stored = sum(table.widest_row() for table in self.tables.values())
        return min(VALUE_SIZE_MAX, share + given + stored)


def _authorize(action: int, table: str | None, name: str | None, _database: str | None, _view: str | None) -> int:
    if action == sqlite3.SQLITE_FUNCTION and name in _FORBIDDEN_FUNCTIONS:
        return sqlite3.SQLITE_DENY
    if action == sqlite3.SQLITE_READ and (table or "").startswith("$"):  # our own tables, such as `$loaded 0`
        return sqlite3.SQLITE_DENY
    return sqlite3.SQLITE_OK if action in _READING else sqlite3.SQLITE_DENY
