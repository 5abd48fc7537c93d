"""Chooses the mutants of a run, and the tests for each of them."""

from __future__ import annotations

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import PurePosixPath

from tests.mutate.changes import Mutant
from tests.mutate.records import Fate, RecordedTest
from tests.mutate.sandbox import Project

OVERHEAD_S = 0.003
"""The time that pytest adds to each test."""
FOREIGN = 5
"""A test of another package finds a mutant less often, so it counts as this many times as costly."""
DIFF_OPTIONS = (
    "--merge-base --find-renames --unified=0 --inter-hunk-context=0"
    " --no-prefix --no-color --no-ext-diff --output-indicator-new=>"
)


def is_within(file: str, paths: Iterable[str]) -> bool:
    return any(PurePosixPath(file).is_relative_to(path) for path in paths)


def changed_since(project: Project, commit: str, mutants: dict[int, Mutant]) -> dict[int, Mutant]:
    """Return the mutants in the lines that have changed, committed or not, since this branch has left a commit."""
    lines: dict[str, set[int]] = defaultdict(set)
    file = ""
    diff = project.git("-c", "core.quotePath=false", "diff", *DIFF_OPTIONS.split(), commit, "--", *project.packages)
    for line in diff.split("\n"):
        if line.startswith("+++ "):
            file = line.removeprefix("+++ ").strip()
        elif hunk := re.match(r"@@ \S+ \+(\d+)(?:,(\d+))? @@", line):
            first, count = int(hunk[1]), int(hunk[2] or 1)
            lines[file].update(range(first, first + (count or 2)))  # the two lines around those that were deleted
    new_files = set(project.git("ls-files", "-z", "--others", "--exclude-standard").split("\0"))
    return {
        number: each
        for number, each in mutants.items()
        if each.file in new_files or not lines[each.file].isdisjoint(range(each.line, each.last_line + 1))
    }


def sample(mutants: dict[int, Mutant], count: int, seed: int) -> dict[int, Mutant]:
    """Return a seeded sample. A change of the source moves only as many mutants in or out as it adds or removes."""
    order = sorted(mutants, key=lambda number: hashlib.sha256(f"{seed} {mutants[number].key}".encode()).digest())
    return {number: mutants[number] for number in order[:count]}


def plan(mutant: Mutant, reaching: Sequence[RecordedTest], fate: Fate, cpu_s_max: float) -> list[RecordedTest]:
    """Return the tests that are still to run with a mutant, in their order.

    The tests that were written since the last attempt get the whole time, and the others what is left of it.
    """
    ordered = cheapest_first(mutant, [test for test in reaching if test.id not in fate.tried])
    new = [test for test in ordered if test.id > fate.newest_test]
    old = [test for test in ordered if test.id <= fate.newest_test]
    return _within(new, cpu_s_max) + _within(old, cpu_s_max - fate.cpu_s)


def plan_with_followers(
    mutant: Mutant,
    reaching: Sequence[RecordedTest],
    by_file: Mapping[str, Sequence[RecordedTest]],
    fate: Fate,
    cpu_s_max: float,
) -> list[RecordedTest]:
    """Return the `plan`. If it has all tests that reach the mutant, add the tests that follow them in their files.

    A later test may get the changed value from a cache or from a shared object, and so reach no probe.
    """
    planned = plan(mutant, reaching, fate, cpu_s_max)
    taken = fate.tried | {test.id for test in planned}
    if any(test.id not in taken for test in reaching):
        return planned
    first = {test.file: test.id for test in sorted(reaching, reverse=True)}
    followers = [test for file in first for test in by_file[file] if test.id > first[file] and test.id not in taken]
    cpu_s_left = cpu_s_max - fate.cpu_s - sum(test.cpu_s + OVERHEAD_S for test in planned)
    return planned + _within(cheapest_first(mutant, followers), cpu_s_left)


def cheapest_first(mutant: Mutant, tests: Sequence[RecordedTest]) -> list[RecordedTest]:
    """Order tests by their cost. Similar tests find the same, so each counts as costlier than the one before it."""
    own_folder = f"tests/{PurePosixPath(mutant.file.removeprefix('zactor/')).parent}/"
    cases: Counter[str] = Counter()
    in_file: Counter[str] = Counter()
    weights = {}
    for test in sorted(tests, key=lambda test: test.cpu_s):
        function = test.name.partition("[")[0]
        cases[function] += 1
        in_file[test.file] += 1
        is_own = own_folder.startswith(test.file.rpartition("/")[0] + "/") or test.file.startswith(own_folder)
        likeness = cases[function] * in_file[test.file] ** 0.5
        weights[test] = (test.cpu_s + OVERHEAD_S) * likeness * (1 if is_own else FOREIGN)
    return sorted(tests, key=weights.__getitem__)


def _within(tests: Sequence[RecordedTest], cpu_s: float) -> list[RecordedTest]:
    taken = []
    for test in tests:
        if test.cpu_s + OVERHEAD_S <= cpu_s:
            taken.append(test)
            cpu_s -= test.cpu_s + OVERHEAD_S
    return taken
