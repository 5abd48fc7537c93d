"""The part of pytest's summary that shows where the time of a run went, so that `bin/test` stays quick."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Iterator
from pathlib import PurePosixPath

import pytest

TESTS_SHOWN = 10
WIDTH = 120


class Costs:
    """A plugin that sums the set-up, the call and the teardown of each test."""

    def __init__(self) -> None:
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.nodeid] += report.duration

    @pytest.hookimpl(tryfirst=True)  # failures stay at the end
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._seconds:
            terminalreporter.section("costs")
            for line in cost_lines(self._seconds):
                terminalreporter.line(line)


def cost_lines(seconds: Counter[str]) -> Iterator[str]:
    """Yield the costliest tests, and then all folders, the costliest first."""
    for test, cost_s in seconds.most_common(TESTS_SHOWN):
        yield f"{cost_s:6.1f} s  {test}"
    by_folder: Counter[str] = Counter()
    for test, cost_s in seconds.items():
        by_folder[str(PurePosixPath(test.partition("::")[0]).parent)] += cost_s
    folders = [f"{folder.removeprefix('tests/')}={cost_s:.1f}" for folder, cost_s in by_folder.most_common()]
    yield from textwrap.wrap(f"seconds by folder: {', '.join(folders)}", WIDTH, subsequent_indent="    ")
