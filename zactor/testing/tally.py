"""The tally of the faults that `trouble` drew: pytest shows it at its end, and a test that met none fails.

A single seed may draw no fault. So under `--zactor-seeds` all seeds of a test count together.
"""

from __future__ import annotations

import re

import pytest

PROPERTY = "zactor_faults"
"""The name under which a test's report has its faults: those that happened, and those that were drawn and did not."""

NO_FAULT = "no fault of trouble() happened, so nothing was tried: let time pass before heal(), or give it more seconds"

_SEED = re.compile(r"\[seed-\d+\]$|seed-\d+-|-seed-\d+")


class Tally:
    """A pytest plugin that reads reports, also those from the processes of xdist."""

    def __init__(self) -> None:
        self._tests: dict[str, list[tuple[int, int]]] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note the faults of one seed."""
        counts = getattr(report, PROPERTY, None)
        if counts is not None:
            self._tests.setdefault(_SEED.sub("", report.nodeid), []).append(counts)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail a session with a test that met no fault under any seed."""
        is_idle = any(not any(happened for happened, _ in seeds) for seeds in self._tests.values())
        if is_idle and session.exitstatus == pytest.ExitCode.OK and not hasattr(session.config, "workerinput"):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Show a line for each test."""
        if self._tests:
            terminalreporter.write_sep("-", "zactor: faults")
        for test, seeds in self._tests.items():
            happened, undone = map(sum, zip(*seeds, strict=True))
            line = f"{test}: {len(seeds)} seed{'s' * (len(seeds) != 1)}, {happened} fault{'s' * (happened != 1)}"
            line += f"; {undone} more drawn that never happened" if undone else ""
            terminalreporter.write_line(line if happened else f"{line}; FAILED: {NO_FAULT}", red=not happened)
