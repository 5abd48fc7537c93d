"""Deals the files of a set of tests out to the workers of xdist, so that each file is collected once.

By itself, each worker of xdist imports and collects all tests, and then runs some. That takes a fifth of a quick run.
Here a worker collects only its own files, and runs all that it has. A topology of a module then starts once, too.
"""

from __future__ import annotations

import functools
from pathlib import Path

import pytest
from xdist.scheduler import EachScheduling

from tests.support.choosing import sets_of_file


def is_for_this_process(file: Path, chosen_set: str, config: pytest.Config) -> bool:
    """Return whether this process collects a file of tests. Without workers it collects all files of the set."""
    worker = getattr(config, "workerinput", {"workerid": "gw0", "workercount": 1})
    number = int(worker["workerid"].removeprefix("gw"))
    place = _places(config.rootpath / "tests", chosen_set).get(file)
    return place is not None and place % worker["workercount"] == number


@functools.cache
def _places(folder: Path, chosen_set: str) -> dict[Path, int]:
    """Number the files of a set. Neighbours have similar costs, so dealing them in turn gives similar shares."""
    files = [file for file in sorted(folder.rglob("test_*.py")) if chosen_set in sets_of_file(file)]
    return {file: place for place, file in enumerate(files)}


class Shares:
    """A plugin for the process that starts the workers."""

    def __init__(self, config: pytest.Config) -> None:
        # A worker that replaced a crashed one would have another number, and so other files. The crash fails the run.
        config.option.maxworkerrestart = "0"
        config.option.no_header = True  # it has the first worker's tests in place of all

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        self._session = session

    def pytest_xdist_make_scheduler(self) -> EachScheduling:
        return _Scheduling(self._session)


class _Scheduling(EachScheduling):
    """Lets each worker run what it has collected."""

    def __init__(self, session: pytest.Session) -> None:
        super().__init__(session.config)
        self._session = session

    def schedule(self) -> None:
        # xdist has set the count of one worker, by which pytest would show the progress and choose the exit code.
        self._session.testscollected = sum(map(len, self.node2collection.values()))
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        terminal.line(f"{self._session.testscollected:,} tests on {self.numnodes} workers")
        super().schedule()
