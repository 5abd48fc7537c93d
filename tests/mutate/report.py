"""The output of `bin/mutate`: the survivors with their lines, and a table of folders."""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from tests.mutate.changes import ALWAYS, NEVER, Mutant
from tests.mutate.records import Fate


class Result(NamedTuple):
    mutant: Mutant
    fate: Fate | None
    """None if the mutant was not tried."""
    is_reached: bool
    tried_count: int
    test_count: int
    """The number of tests that reach the mutant."""

    @property
    def is_found(self) -> bool:
        return bool(self.fate and self.fate.finder)


def survivor_lines(results: Sequence[Result]) -> Iterator[str]:
    """Yield each mutant that no test reaches or that has survived, below the name of its file."""
    file = ""
    for result in sorted(results, key=lambda result: (result.mutant.file, result.mutant.line)):
        mutant = result.mutant
        if result.is_found or (result.is_reached and result.fate is None):
            continue
        if mutant.file != file:
            file = mutant.file
            yield file
        tests = f"passes {result.tried_count:,} of {result.test_count:,} tests" if result.is_reached else "not reached"
        yield f"{mutant.line:6}  {mutant.condition}  ->  {mutant.change}  ({tests})"


def table_lines(results: Sequence[Result]) -> Iterator[str]:
    """Yield a row for each package, and the sum."""
    folders: dict[str, list[Result]] = defaultdict(list)
    for result in results:
        folders["/".join(PurePosixPath(result.mutant.file).parent.parts[:2])].append(result)
    yield f"{'folder':24} {'branches':>9} {'reached':>8} {'mutants':>8} {'reached':>8} {'found':>8}"
    for folder, members in [*sorted(folders.items()), ("all", list(results))]:
        branches = [each.is_reached for each in members if each.mutant.change in (NEVER, ALWAYS)]
        reached = _share([each.is_reached for each in members])
        found = _share([each.is_found for each in members]) if all(each.fate for each in members) else "-"
        yield f"{folder:24} {len(branches):9,} {_share(branches):>8} {len(members):8,} {reached:>8} {found:>8}"


def summary(results: Sequence[Result]) -> str:
    found = sum(each.is_found for each in results)
    unreached = sum(not each.is_found and not each.is_reached for each in results)
    ran = [each for each in results if each.fate and (each.is_found or each.is_reached)]
    untried = len(results) - unreached - len(ran)
    text = f"{len(results):,} mutants: {found:,} found, {len(ran) - found:,} survived, {unreached:,} not reached"
    if untried:
        text += f", {untried:,} not tried"
    if ran:
        text += f"; the median took {statistics.median(each.fate.cpu_s for each in ran):.2f} s of CPU"
    return text


def _share(flags: Sequence[bool]) -> str:
    return f"{100 * sum(flags) / len(flags):.0f} %" if flags else "-"
