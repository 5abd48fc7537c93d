"""Counts the faults that `trouble` has drawn. pytest shows the counts at its end, and a test without any fault fails.

A single seed may draw no fault. So under `--zactor-seeds` all seeds of a test count together.
"""

from __future__ import annotations

import re

import pytest

from zactor.values.phrases import plural

PROPERTY = "zactor_faults"
"""The attribute of a test's report with two counts: faults that happened, and drawn faults that did not."""

NO_FAULT = "no fault of trouble() happened, so nothing was tried: let time pass before heal(), or give it more seconds"

_SEED = re.compile(r"\[seed-\d+\]$|seed-\d+-|-seed-\d+")


class Tally:
    """A pytest plugin that sums the faults of each test from its reports, also from the processes of xdist."""

    def __init__(self) -> None:
        self._tests: dict[str, list[tuple[int, int]]] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note how many faults a test has met under one seed."""
        counts = getattr(report, PROPERTY, None)
        if counts is not None:
            self._tests.setdefault(_SEED.sub("", report.nodeid), []).append(counts)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail a session with a test that met no fault under any seed."""
        is_idle = any(not any(happened for happened, _ in seeds) for seeds in self._tests.values())
        if is_idle and session.exitstatus == pytest.ExitCode.OK and not hasattr(session.config, "workerinput"):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Show the number of seeds and of faults for each test."""
        if self._tests:
            terminalreporter.write_sep("-", "zactor: faults")
        for test, seeds in self._tests.items():
            happened, undone = map(sum, zip(*seeds, strict=True))
            line = f"{test}: {len(seeds)} {plural(len(seeds), 'seed')}, {happened} {plural(happened, 'fault')}"
            if undone:
                line += f"; {undone} more drawn that never happened"
            terminalreporter.write_line(line if happened else f"{line}; FAILED: {NO_FAULT}", red=not happened)
