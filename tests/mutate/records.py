"""What earlier runs have learned: the mutants of each source file, what each test reaches, and each mutant's fate.

The records are a SQLite file. Each result is committed at once, so a run that is stopped loses only its present tests.
"""

from __future__ import annotations

import json
import sqlite3
import sys
import threading
import zlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy

from tests.mutate import changes, probe, sandbox
from tests.mutate.changes import Mutant

TABLES = """
pragma journal_mode = wal;
pragma synchronous = off;
create table if not exists numbers (number integer primary key, key text unique);
create table if not exists sources (file text primary key, digest text, mutants text, bytecode blob);
create table if not exists test_files (file text primary key, digest text, probe_count integer);
create table if not exists tests (
    id integer primary key autoincrement, name text unique, file text,
    outcome text, cpu_s real, wall_s real, reached blob);
create table if not exists imported (number integer primary key);
create table if not exists fates (number integer primary key, finder text, tried text, cpu_s real, newest_test integer);
"""


class Source(NamedTuple):
    mutants: dict[int, Mutant]
    bytecode: bytes


class RecordedTest(NamedTuple):
    """A test that passes without a mutant. It gets a new `id` when its file changes."""

    id: int
    name: str
    file: str
    cpu_s: float
    wall_s: float


class Fate(NamedTuple):
    """What was tried with a mutant."""

    finder: str = ""
    """The test that failed, or "" if the mutant has survived."""
    tried: frozenset[int] = frozenset()
    cpu_s: float = 0.0
    newest_test: int = 0
    """The highest id of all tests at the last attempt. A finder with a higher id must find the mutant again."""


class Records:
    def __init__(self, file: Path) -> None:
        self._database = sqlite3.connect(file, check_same_thread=False)
        self._database.executescript(TABLES)
        self._lock = threading.RLock()

    def close(self) -> None:
        with self._lock:
            self._database.close()

    def _execute(self, statement: str, *values: object) -> list[Any]:
        with self._lock, self._database:
            return self._database.execute(statement, values).fetchall()

    def source(self, file: str, text: bytes) -> Source:
        """Return the mutants of a source file by their numbers, and its code with probes."""
        digest = _digest(text + Path(changes.__file__).read_bytes() + sys.version.encode())
        for mutants, bytecode in self._execute(
            "select mutants, bytecode from sources where file = ? and digest = ?", file, digest
        ):
            return Source({number: Mutant(*fields) for number, fields in json.loads(mutants)}, bytecode)
        found: dict[int, Mutant] = {}
        rows = self._execute("select mutants from sources where file = ?", file)
        present = {Mutant(*fields).key for (mutants,) in rows for _, fields in json.loads(mutants)}

        def number_of(mutant: Mutant) -> int:
            if mutant.key not in present:
                # A condition that comes back gets a new number, since the tests of the meantime have not seen it.
                self._database.execute("update numbers set key = key || ' ' || number where key = ?", (mutant.key,))
            self._database.execute("insert or ignore into numbers (key) values (?)", (mutant.key,))
            (row,) = self._database.execute("select number from numbers where key = ?", (mutant.key,)).fetchone()
            found[row + probe.FIRST_NUMBER] = mutant
            return row + probe.FIRST_NUMBER

        bytecode = sandbox.as_bytecode(changes.compile_with_probes(text, file, number_of))
        self._execute("replace into sources values (?, ?, ?, ?)", file, digest, json.dumps([*found.items()]), bytecode)
        return Source(found, bytecode)

    def keep_sources(self, files: Iterable[str]) -> None:
        """Forget the source files that are gone."""
        self._execute("delete from sources where file not in (select value from json_each(?))", json.dumps([*files]))

    def functions(self) -> dict[str, dict[int, str]]:
        """Return the function of each mutant that there ever was, by its file and its number."""
        functions: dict[str, dict[int, str]] = defaultdict(dict)
        for row, key in self._execute("select number, key from numbers"):
            file, function, _ = key.split("\t", 2)
            functions[file][row + probe.FIRST_NUMBER] = function
        return dict(functions)

    def probe_count(self) -> int:
        """Return one more than the highest number of a mutant."""
        return self._execute("select coalesce(max(number), 0) from numbers")[0][0] + probe.FIRST_NUMBER + 1

    def probes_known_to(self, file: str, text: bytes) -> int:
        """Return how many probes there were when this text of a test file ran last: 0 if it never ran."""
        rows = self._execute("select probe_count from test_files where file = ? and digest = ?", file, _digest(text))
        return rows[0][0] if rows else 0

    def set_tests(self, file: str, text: bytes, results: Sequence[dict[str, Any]]) -> None:
        """Keep the results of a run of a test file without a mutant."""
        with self._lock:
            is_changed = not self.probes_known_to(file, text)
            ids = {} if is_changed else dict(self._execute("select name, id from tests where file = ?", file))
            probe_count = self.probe_count()
            rows = [{"id": ids.get(each["name"]), "file": file, "wall_s": 0, **each} for each in results]
            with self._database:
                self._database.execute("delete from tests where file = ?", (file,))
                self._database.executemany(
                    "insert into tests values (:id, :name, :file, :outcome, :cpu_s, :wall_s, :reached)", rows
                )
                self._database.execute("replace into test_files values (?, ?, ?)", (file, _digest(text), probe_count))

    def keep_test_files(self, files: Sequence[str]) -> None:
        """Forget all other test files."""
        for table in ("tests", "test_files"):
            self._execute(
                f"delete from {table} where file not in (select value from json_each(?))", json.dumps([*files])
            )

    def reach(self, numbers: Sequence[int], files: Iterable[str]) -> tuple[list[RecordedTest], numpy.ndarray]:
        """Return the passing tests of some files, and a row for each that says which of these mutants it reaches."""
        rows = self._execute(
            "select id, name, file, cpu_s, wall_s, reached from tests"
            " where outcome = 'passed' and file in (select value from json_each(?))",
            json.dumps([*files]),
        )
        probe_count, columns = self.probe_count(), numpy.array(numbers, dtype=int)
        table = numpy.zeros((len(rows), len(numbers)), dtype=bool)
        for index, row in enumerate(rows):
            table[index] = numpy.frombuffer(zlib.decompress(row[-1]).ljust(probe_count, b"\0"), dtype=bool)[columns]
        return [RecordedTest(*row[:-1]) for row in rows], table

    def passing_tests(self) -> dict[str, int]:
        """Return the id of each test that passes without a mutant, by its name."""
        return dict(self._execute("select name, id from tests where outcome = 'passed'"))

    def failing_tests(self) -> list[str]:
        return [name for (name,) in self._execute("select name from tests where outcome not in ('passed', 'skipped')")]

    def set_failing(self, test: RecordedTest) -> None:
        self._execute("update tests set outcome = 'failed' where id = ?", test.id)

    def imported(self) -> set[int]:
        """Return the mutants that change a value while modules are imported."""
        return {number for (number,) in self._execute("select number from imported")}

    def add_imported(self, reached: bytes) -> None:
        numbers = numpy.frombuffer(zlib.decompress(reached), dtype=bool).nonzero()[0].tolist()
        self._execute("insert or ignore into imported select value from json_each(?)", json.dumps(numbers))

    def fates(self) -> dict[int, Fate]:
        rows = self._execute("select * from fates")
        return {row[0]: Fate(row[1], frozenset(json.loads(row[2])), *row[3:]) for row in rows}

    def set_fate(self, number: int, fate: Fate) -> None:
        row = fate._replace(tried=json.dumps(sorted(fate.tried)))
        self._execute("replace into fates values (?, ?, ?, ?, ?)", number, *row)

    def outdate_fates(self, file: str) -> None:
        """Let the mutants of a source file run again with the tests that they have had."""
        for (mutants,) in self._execute("select mutants from sources where file = ?", file):
            self._execute(
                "update fates set tried = '[]', cpu_s = 0, newest_test = iif(finder = '', newest_test, 0)"
                " where number in (select value from json_each(?))",
                json.dumps([number for number, _ in json.loads(mutants)]),
            )

    def forget_fates(self, numbers: Iterable[int]) -> None:
        self._execute("delete from fates where number in (select value from json_each(?))", json.dumps([*numbers]))


def _digest(text: bytes) -> str:
    return f"{len(text)}-{zlib.crc32(text)}"
