"""One run of `bin/mutate`: brings the copy and the records up to date, and tries the chosen mutants."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath

import numpy

from tests.mutate import choosing, sandbox
from tests.mutate.changes import Mutant
from tests.mutate.records import Fate, RecordedTest, Records
from tests.mutate.report import Result
from tests.mutate.running import AN_IMPORT, Attempt, Runner
from tests.mutate.sandbox import Project
from tests.support.choosing import sets_of_file

FINDING_NOTHING = ("tests/counters", "tests/project", "tests/mutate")
"""Their tests count calls, read the source as text, or test the tests: a failure there shows no wrong result."""


class Sweep:
    def __init__(self, project: Project, records: Records, worker_count: int, progress: Callable[[str], None]) -> None:
        self._project = project
        self._records = records
        self._runner = Runner(project, records, worker_count, progress)
        files = project.files()
        names = [file for file in files if file.endswith(".py") and choosing.is_within(file, project.packages)]
        records.keep_sources(names)
        for file in names:
            if sandbox.differs(project.copy / file, project.root / file):
                records.outdate_fates(file)
        sandbox.refresh_copy(project, files)
        self._sources = {}
        for file in names:
            progress(f"source files: {len(self._sources):,} of {len(names):,}")
            self._sources[file] = records.source(file, (project.copy / file).read_bytes())
        self.mutants = {number: each for source in self._sources.values() for number, each in source.mutants.items()}
        self.test_files = [file for file in files if self._is_test_file(file)]
        records.keep_test_files([file for file in self.test_files if self._probes_known_to(file)])

    def _is_test_file(self, file: str) -> bool:
        if not file.startswith("tests/") or not PurePosixPath(file).match("test_*.py"):
            return False
        return not choosing.is_within(file, FINDING_NOTHING) and bool(sets_of_file(self._project.copy / file))

    def _probes_known_to(self, test_file: str) -> int:
        return self._records.probes_known_to(test_file, (self._project.copy / test_file).read_bytes())

    def learn_reach(self, test_files: Sequence[str]) -> None:
        """Run test files without a mutant, to learn which mutants they reach."""
        if test_files:
            self._set_probes(set(self._sources))
            self._runner.learn_reach(test_files)

    def unknown_files(self, chosen: dict[int, Mutant], test_files: Sequence[str]) -> list[str]:
        """Return the test files that have changed, and those that came near the place of a new mutant."""
        known = {file: self._probes_known_to(file) for file in test_files}
        unknown = {file for file, probe_count in known.items() if not probe_count}
        functions = self._records.functions()
        for probe_count in set(known.values()) - {0}:
            files = {file for file in known if known[file] == probe_count}
            places = {(each.file, each.function) for number, each in chosen.items() if number >= probe_count}
            if places:
                near = {number for place in places for number in _neighbours(functions, *place, probe_count)}
                tests, table = self._records.reach(sorted(near), files)
                unknown.update(test.file for test, row in zip(tests, table, strict=True) if row.any())
        return sorted(unknown)

    def unasked_files(self, chosen: dict[int, Mutant], test_files: Sequence[str]) -> list[str]:
        """Return the test files whose records are older than a chosen mutant that is not found."""
        fates = self._fates()
        newest = max((number for number in chosen if not fates.get(number, Fate()).finder), default=0)
        return [file for file in test_files if self._probes_known_to(file) <= newest]

    def try_mutants(self, chosen: dict[int, Mutant], test_files: Sequence[str], cpu_s_max: float) -> None:
        """Try each mutant that is not found yet with the tests that have not run with it."""
        fates, recorded, imported = self._fates(), self._records.fates(), self._records.imported()
        left = sorted(number for number in chosen if not fates.get(number, Fate()).finder)
        tests, table = self._records.reach(left, test_files)
        by_name = {test.name: test for test in tests}
        by_file = defaultdict(list)
        for test in tests:
            by_file[test.file].append(test)
        attempts = []
        for number, column in zip(left, table.T, strict=True):
            mutant, fate = chosen[number], fates.get(number, Fate())
            former_finder = by_name.get(recorded.get(number, fate).finder)
            planned = choosing.plan_with_followers(mutant, _marked(tests, column), by_file, fate, cpu_s_max)
            late = []
            if number in imported:
                late = choosing.plan_with_followers(mutant, self._users(mutant, test_files), by_file, fate, cpu_s_max)
                late = _led_by(former_finder, late)
            if planned or late or former_finder:
                attempts.append(Attempt(number, mutant, fate, _led_by(former_finder, planned), late))
            elif recorded.get(number) != fate:
                self._records.set_fate(number, fate)
        self._set_probes({attempt.mutant.file for attempt in attempts})
        self._runner.try_mutants(attempts, newest_test=max((test.id for test in tests), default=0))

    def _users(self, mutant: Mutant, test_files: Sequence[str]) -> list[RecordedTest]:
        """No probe says which tests use the result of an import. So take those that reach the same source file."""
        tests, table = self._records.reach(list(self._sources[mutant.file].mutants), test_files)
        return _marked(tests, table.any(axis=1)) or tests

    def results(self, chosen: dict[int, Mutant]) -> list[Result]:
        fates, imported = self._fates(), self._records.imported()
        tests, table = self._records.reach(list(chosen), self.test_files)
        ids = numpy.array([test.id for test in tests])
        results = []
        for (number, mutant), column in zip(chosen.items(), table.T, strict=True):
            fate = fates.get(number)
            reaching = ids if number in imported else ids[column]  # any test may use the result of an import
            tried_count = len(fate.tried.intersection(reaching.tolist())) if fate and fate.tried else 0
            results.append(Result(mutant, fate, bool(len(reaching)), tried_count, len(reaching)))
        return results

    def _fates(self) -> dict[int, Fate]:
        """A mutant counts as found only while its finder is in the gate, and neither of their files has changed."""
        ids = {"": 0, AN_IMPORT: 0, **self._records.passing_tests()}
        return {
            number: fate if fate.finder in ids and ids[fate.finder] <= fate.newest_test else Fate()
            for number, fate in self._records.fates().items()
        }

    def _set_probes(self, files: set[str]) -> None:
        """Probes cost time, so only the files that need them have them."""
        for file, source in self._sources.items():
            sandbox.set_bytecode(self._project, file, source.bytecode if file in files else None)


def _neighbours(functions: dict[str, dict[int, str]], file: str, function: str, probe_count: int) -> list[int]:
    """Return the older mutants of a function. If it had none: those of its file, or of the nearest folder."""
    older = {number: each for number, each in functions[file].items() if number < probe_count}
    found = [number for number, each in older.items() if each == function] or list(older)
    for folder in PurePosixPath(file).parents:
        if found:
            break
        names = [name for name in functions if choosing.is_within(name, [str(folder)])]
        found = [number for name in names for number in functions[name] if number < probe_count]
    return found


def _led_by(first: RecordedTest | None, tests: list[RecordedTest]) -> list[RecordedTest]:
    return [first, *(test for test in tests if test != first)] if first else tests


def _marked(tests: Sequence[RecordedTest], marks: numpy.ndarray) -> list[RecordedTest]:
    return [tests[index] for index in marks.nonzero()[0]]
