"""The setting `zactor_unexplained`, and the part of pytest's summary that shows the troubles of all stages.

pytest loads this file in every project, so it imports nothing of the kernel.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import pytest

from zactor.values.texts.phrases import counted

if TYPE_CHECKING:
    from zactor.account.troubles import Trouble

MODES = ("report", "fail", "ignore")

PROPERTY = "zactor_unexplained"
"""The attribute of a test's report with its troubles, in a form that xdist can send."""

SHOWN_MAX = 10
"""The most kinds of trouble in the summary."""

mode = "fail"
"""The setting of the present run of pytest. It also holds for a stage that a test makes itself."""

_reported: list[list[str]] = []
"""The troubles since the last report of a test: the kind, the line and the hint of each."""


def report(troubles: Sequence[Trouble]) -> None:
    """Raise AssertionError for the troubles of a stage. Under `report`, only an exception is a reason for that."""
    __tracebackhide__ = True
    if mode == "fail" or any(each.sort == "exception" for each in troubles):
        lines = [f"{each.line()}\n  {_hint(each)}" for each in troubles]
        if lines:
            raise AssertionError("\n".join([f"{counted(len(lines), 'trouble')} that the test has not seen", *lines]))
    _reported.extend([each.kind, each.line(), _hint(each)] for each in troubles)


def _hint(trouble: Trouble) -> str:
    name = trouble.allow[0]
    is_class = trouble.sort == "exception" and name.isidentifier()
    return f"if that is meant, call allow_failures({name if is_class else repr(name)}) of the stage"


def attach_to(test_report: pytest.TestReport) -> None:
    """Give the report of a test's phase the troubles of that phase."""
    if _reported:
        setattr(test_report, PROPERTY, _reported.copy())
        _reported.clear()


class _Example(NamedTuple):
    line: str
    hint: str
    tests: dict[str, None]


class UnexplainedSummary:
    """A pytest plugin that shows each kind of trouble once, with the first test that had it."""

    def __init__(self) -> None:
        self._examples: dict[str, _Example] = {}  # by kind

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note the troubles of a test."""
        for kind, line, hint in getattr(report, PROPERTY, ()):
            self._examples.setdefault(kind, _Example(line, hint, {})).tests[report.nodeid] = None

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Show the troubles."""
        if not self._examples:
            return
        terminalreporter.write_sep("-", "zactor: unexplained")
        for example in list(self._examples.values())[:SHOWN_MAX]:
            first, *others = example.tests
            terminalreporter.write_line(f"{first} and {counted(len(others), 'other test')}" if others else first)
            terminalreporter.write_line(f"  {example.line}", yellow=True)
            terminalreporter.write_line(f"    {example.hint}")
        shown = f" ({SHOWN_MAX} are shown)" if len(self._examples) > SHOWN_MAX else ""
        terminalreporter.write_line(
            f"{len(self._examples)} unexplained{shown}; without `zactor_unexplained = report`, such a test fails"
        )
