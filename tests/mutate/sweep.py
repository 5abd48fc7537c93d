"""One run of `bin/mutate`: brings the copy and the records up to date, and tries the chosen mutants."""

from __future__ import annotations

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
        sandbox.refresh_copy(project, files)
        names = [file for file in files if file.endswith(".py") and choosing.is_within(file, project.packages)]
        self._sources = {}
        for file in names:
            progress(f"source files: {len(self._sources):,} of {len(names):,}")
            self._sources[file] = records.source(file, (project.copy / file).read_bytes())
        self.mutants = {number: each for source in self._sources.values() for number, each in source.mutants.items()}
        self.test_files = [file for file in files if self._is_test_file(file)]
        records.keep_test_files(self.test_files)

    def _is_test_file(self, file: str) -> bool:
        if not file.startswith("tests/") or not PurePosixPath(file).match("test_*.py"):
            return False
        return not choosing.is_within(file, FINDING_NOTHING) and bool(sets_of_file(self._project.copy / file))

    def learn_reach(self, chosen: dict[int, Mutant], test_files: Sequence[str]) -> list[str]:
        """Run the test files of which it is not known which chosen mutants they reach. Return the broken ones."""
        unknown = self._unknown_files(chosen, test_files)
        if not unknown:
            return []
        self._set_probes(set(self._sources))
        return self._runner.learn_reach(unknown)

    def _unknown_files(self, chosen: dict[int, Mutant], test_files: Sequence[str]) -> list[str]:
        """Return the test files that have changed, and those that came near the place of a new mutant."""
        copy = self._project.copy
        known = {file: self._records.probes_known_to(file, (copy / file).read_bytes()) for file in test_files}
        unknown = {file for file, probe_count in known.items() if not probe_count}
        for probe_count in set(known.values()) - {0}:
            files = {file for file in known if known[file] == probe_count}
            places = {(each.file, each.function) for number, each in chosen.items() if number >= probe_count}
            if places:
                near = {number for place in places for number in self._neighbours(*place, probe_count)}
                tests, table = self._records.reach(sorted(near), files)
                unknown.update(test.file for test, row in zip(tests, table, strict=True) if row.any())
        return sorted(unknown)

    def _neighbours(self, file: str, function: str, probe_count: int) -> list[int]:
        """Return the older mutants of a function. If it has none: those of its file, or of the nearest folder."""
        older = {number: each for number, each in self._sources[file].mutants.items() if number < probe_count}
        found = [number for number, each in older.items() if each.function == function] or list(older)
        for folder in PurePosixPath(file).parents:
            if found:
                break
            sources = [source for name, source in self._sources.items() if choosing.is_within(name, [str(folder)])]
            found = [number for source in sources for number in source.mutants if number < probe_count]
        return found

    def try_mutants(self, chosen: dict[int, Mutant], test_files: Sequence[str], cpu_s_max: float) -> None:
        """Try each mutant that is not found yet with the tests that have not run with it."""
        fates, imported = self._fates(), self._records.imported()
        left = sorted(number for number in chosen if not fates.get(number, Fate()).finder)
        tests, table = self._records.reach(left, test_files)
        attempts = []
        for number, column in zip(left, table.T, strict=True):
            mutant, fate = chosen[number], fates.get(number, Fate())
            planned = choosing.plan(mutant, _marked(tests, column), fate, cpu_s_max)
            late = self._tests_after_import(mutant, fate, test_files, cpu_s_max) if number in imported else []
            if planned or late:
                attempts.append(Attempt(number, mutant, fate, planned, late))
            elif number not in fates:
                self._records.set_fate(number, fate)
        self._set_probes({attempt.mutant.file for attempt in attempts})
        self._runner.try_mutants(attempts, newest_test=max((test.id for test in tests), default=0))

    def _tests_after_import(
        self, mutant: Mutant, fate: Fate, test_files: Sequence[str], cpu_s_max: float
    ) -> list[RecordedTest]:
        """No probe says which tests use the result of an import. So take those that reach the same source file."""
        tests, table = self._records.reach(list(self._sources[mutant.file].mutants), test_files)
        return choosing.plan(mutant, _marked(tests, table.any(axis=1)) or tests, fate, cpu_s_max)

    def results(self, chosen: dict[int, Mutant]) -> list[Result]:
        fates, imported = self._fates(), self._records.imported()
        tests, table = self._records.reach(list(chosen), self.test_files)
        ids = numpy.array([test.id for test in tests])
        results = []
        for (number, mutant), column in zip(chosen.items(), table.T, strict=True):
            fate = fates.get(number)
            test_count = int(column.sum())
            tried_count = len(fate.tried.intersection(ids[column].tolist())) if fate and fate.tried else 0
            results.append(Result(mutant, fate, bool(test_count) or number in imported, tried_count, test_count))
        return results

    def _fates(self) -> dict[int, Fate]:
        """A mutant counts as found only while its finder is in the gate."""
        finders = {"", AN_IMPORT, *self._records.passing_tests()}
        return {number: fate if fate.finder in finders else Fate() for number, fate in self._records.fates().items()}

    def _set_probes(self, files: set[str]) -> None:
        """Probes cost time, so only the files that need them have them."""
        for file, source in self._sources.items():
            sandbox.set_bytecode(self._project, file, source.bytecode if file in files else None)


def _marked(tests: Sequence[RecordedTest], marks: numpy.ndarray) -> list[RecordedTest]:
    return [tests[index] for index in marks.nonzero()[0]]
