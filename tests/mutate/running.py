"""The two kinds of run: tests without a mutant, to learn what they reach, and then each mutant with its tests."""

from __future__ import annotations

import base64
import contextlib
import queue
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from tests.mutate.changes import Mutant
from tests.mutate.records import Fate, RecordedTest, Records
from tests.mutate.sandbox import UNCHANGED, Import, Project, Sandbox, WorkerEnded

AN_IMPORT = "an import"
"""The finder of a mutant with which the tests cannot be collected."""
UNKNOWN_TEST_S_MAX = 600


class BrokenTests(Exception):
    """Test files cannot be imported without a mutant. The arguments are their names."""


class Attempt(NamedTuple):
    """A mutant, and the tests that are still to run with it."""

    number: int
    mutant: Mutant
    fate: Fate
    tests: list[RecordedTest]
    tests_after_import: list[RecordedTest]
    """If the mutant acts in an import: the tests that run in a new process which has imported it."""


class Runner:
    def __init__(self, project: Project, records: Records, worker_count: int, progress: Callable[[str], None]) -> None:
        self._project = project
        self._records = records
        self._worker_count = worker_count
        self._progress = progress
        self._sandboxes: set[Sandbox] = set()
        self._is_stopped = False
        self._failing: set[RecordedTest] = set()
        self._finders: dict[tuple[str, str], set[RecordedTest]] = defaultdict(set)  # by file and function

    def learn_reach(self, files: Sequence[str]) -> None:
        """Run test files without a mutant, and record their tests."""
        broken: list[str] = []
        done: list[str] = []

        def work(index: int) -> None:
            share = files[index :: self._worker_count]
            with self._sandbox(share) as sandbox:
                collected = sandbox.answer()
                broken.extend(collected["broken"])
                for file in sorted(set(share) - set(collected["broken"])):
                    self._learn(sandbox, file, [name for name in collected["tests"] if name.startswith(f"{file}::")])
                    done.append(file)
                    self._progress(f"test files without a mutant: {len(done):,} of {len(files):,}")

        self._in_threads(work, len(files))
        if broken:
            raise BrokenTests(*broken)

    def _learn(self, sandbox: Sandbox, file: str, names: list[str]) -> None:
        results: list[dict[str, Any]] = []
        while len(results) < len(names):  # a test that ends its process leaves the rest to the next one
            limits = {"cpu_s_max": UNKNOWN_TEST_S_MAX, "wall_s_max": UNKNOWN_TEST_S_MAX}
            answer = sandbox.ask(
                {"mutant": None, "tests": [{"name": name, **limits} for name in names[len(results) :]]}
            )
            self._records.add_imported(base64.b64decode(answer["at_import"]))
            results += [{**each, "reached": base64.b64decode(each.get("reached", ""))} for each in answer["results"]]
        self._records.set_tests(file, (self._project.copy / file).read_bytes(), results)

    def try_mutants(self, attempts: Sequence[Attempt], newest_test: int) -> None:
        """Run each mutant until a test fails, and record its fate."""
        files = {test.file for attempt in attempts for test in attempt.tests}
        waiting = iter(attempts)
        done: list[int] = []

        def work(_: int) -> None:
            with self._sandbox(files) if files else contextlib.nullcontext() as sandbox:
                if sandbox:
                    _imported(sandbox)
                for attempt in waiting:
                    fate = self._try(sandbox, attempt)._replace(newest_test=newest_test)
                    self._records.set_fate(attempt.number, fate)
                    done.append(attempt.number)
                    self._progress(f"mutants: {len(done):,} of {len(attempts):,}")

        self._in_threads(work, len(attempts))

    def _try(self, sandbox: Sandbox, attempt: Attempt) -> Fate:
        finders = self._finders[attempt.mutant.file, attempt.mutant.function]
        tests = sorted(attempt.tests, key=lambda test: test not in finders)
        fate = self._run(sandbox, attempt.number, tests, attempt.fate, unchanged=sandbox)
        finders.update(test for test in tests if test.name == fate.finder)
        if fate.finder or not attempt.tests_after_import:
            return fate
        return self._try_in_import(attempt, fate)

    def _try_in_import(self, attempt: Attempt, fate: Fate) -> Fate:
        files = {test.file for test in attempt.tests_after_import}
        with self._sandbox(files) as unchanged:
            usual = _imported(unchanged)
            with self._sandbox(files, Import(attempt.number, **_limits(usual["cpu_s"], usual["wall_s"]))) as sandbox:
                try:
                    _imported(sandbox)
                except (BrokenTests, WorkerEnded):
                    self._check_running()
                    return fate._replace(finder=AN_IMPORT)
                return self._run(sandbox, attempt.number, attempt.tests_after_import, fate, unchanged)

    def _run(self, sandbox: Sandbox, number: int, tests: list[RecordedTest], fate: Fate, unchanged: Sandbox) -> Fate:
        """Run tests with a mutant, until one finds it.

        A test may also fail by chance, or because of the test before it. So a failed test runs twice more, alone: it
        must pass without the mutant, and fail with it.
        """
        while tests := [test for test in tests if test not in self._failing]:
            results = self._results(sandbox, number, tests)
            fate = _after(fate, tests, results)
            if not _has_failure(results):
                break
            index = [test.name for test in tests].index(results[-1]["name"])
            suspect, tests = tests[index], tests[index + 1 :]
            if [each["outcome"] for each in self._results(unchanged, 0, [suspect])] != ["passed"]:
                self._failing.add(suspect)
                self._records.set_failing(suspect)
                continue
            results = self._results(sandbox, number, [suspect])
            fate = _after(fate, [suspect], results)
            if _has_failure(results):
                return Fate(finder=suspect.name, cpu_s=fate.cpu_s)
        return fate

    def _results(self, sandbox: Sandbox, number: int, tests: Sequence[RecordedTest]) -> list[dict[str, Any]]:
        """Run tests until one fails. A mutant can kill the worker itself: then the tests run one by one."""
        wanted = [{"name": test.name, **_limits(test.cpu_s, test.wall_s)} for test in tests]
        with contextlib.suppress(WorkerEnded):
            results = sandbox.ask({"mutant": number, "tests": wanted})["results"]
            self._check_running()
            return results
        self._check_running()
        sandbox.restart()
        if len(tests) == 1:
            return [{"name": tests[0].name, "outcome": "died", "is_last": True, "cpu_s": 0}]
        results = []
        for test in tests:
            results += self._results(sandbox, number, [test])
            if _has_failure(results):
                break
        return results

    def _check_running(self) -> None:
        """A stop kills the workers, and their end then says nothing about a mutant or a test."""
        if self._is_stopped:
            raise WorkerEnded("the run was stopped")

    @contextlib.contextmanager
    def _sandbox(self, files: Iterable[str], start: Import = UNCHANGED) -> Iterator[Sandbox]:
        sandbox = Sandbox(self._project, files, self._records.probe_count(), start)
        self._sandboxes.add(sandbox)
        try:
            self._check_running()
            yield sandbox
        finally:
            self._sandboxes.discard(sandbox)
            sandbox.close()

    def _in_threads(self, work: Callable[[int], None], job_count: int) -> None:
        """Call `work` with the index of each worker. The first error, or Ctrl-C, stops all workers and is raised."""
        ends: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()

        def run(index: int) -> None:
            try:
                work(index)
            except Exception as error:
                ends.put(error)
            else:
                ends.put(None)

        threads = [threading.Thread(target=run, args=(index,)) for index in range(min(self._worker_count, job_count))]
        try:
            for thread in threads:
                thread.start()
            for _ in threads:
                if error := ends.get():
                    raise error
        except BaseException:
            self._is_stopped = True
            for sandbox in list(self._sandboxes):
                sandbox.kill()
            raise
        finally:
            for thread in filter(threading.Thread.is_alive, threads):
                thread.join()


def _imported(sandbox: Sandbox) -> dict[str, Any]:
    """Wait until a worker has imported its tests, and return its first answer."""
    answer = sandbox.answer()
    if answer["broken"]:
        raise BrokenTests(*answer["broken"])
    return answer


def _has_failure(results: Sequence[dict[str, Any]]) -> bool:
    return bool(results) and "is_last" in results[-1]


def _after(fate: Fate, tests: Sequence[RecordedTest], results: Sequence[dict[str, Any]]) -> Fate:
    """Add the time of some results to a fate, and the tests that have not failed."""
    passed = {each["name"] for each in results if "is_last" not in each}
    tried = fate.tried | {test.id for test in tests if test.name in passed}
    return fate._replace(tried=tried, cpu_s=fate.cpu_s + sum(each["cpu_s"] for each in results))


def _limits(cpu_s: float, wall_s: float) -> dict[str, float]:
    """Work hangs when it takes several times its usual time. A busy machine stretches only the time of the clock."""
    return {"cpu_s_max": 2 + 4 * cpu_s, "wall_s_max": 20 + 10 * wall_s}
