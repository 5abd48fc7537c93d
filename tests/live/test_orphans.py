"""Which processes are killed as orphans. A table of processes in memory has the races that no test can time."""

import os

import pytest

from zactor.live.interpreter import orphans

OURS = orphans.variable("ours")
OTHER = orphans.variable("other")

FIRST, SECOND, THIRD = range(os.getpid() + 1, os.getpid() + 4)


class Computer:
    """Has the mark of each running process. The processes in `coming` start just before the next one is opened."""

    def __init__(self):
        self.running = {}
        self.coming = {}

    @property
    def pids(self):
        return list(self.running)

    def is_marked(self, pid, marks):
        return self.running[pid] in marks

    def open(self, pid):
        self.running |= self.coming
        self.coming = {}
        return OpenProcess(self.running, pid)


class OpenProcess:
    def __init__(self, running, pid):
        self._running = running
        self._pid = pid

    def kill(self):
        del self._running[self._pid]

    def wait(self, timeout_s):
        assert self._pid not in self._running

    def close(self):
        pass


@pytest.fixture
def computer(monkeypatch):
    made = Computer()
    monkeypatch.setattr(orphans, "ProcessTable", lambda: made)
    monkeypatch.setattr(orphans, "open_process", made.open)
    return made


def test_an_orphan_is_found_by_its_mark_or_by_the_callers_condition(computer):
    computer.running = {FIRST: OURS, SECOND: OTHER, THIRD: OTHER}

    orphans.end_all(lambda pid: pid == SECOND, [OURS])

    assert computer.pids == [THIRD]


def test_the_caller_and_spared_processes_stay_despite_their_mark(computer):
    computer.running = {os.getpid(): OURS, FIRST: OURS, SECOND: OURS}

    orphans.end_all(lambda _pid: False, [OURS], spared=[FIRST])

    assert computer.pids == [os.getpid(), FIRST]


def test_a_child_that_an_orphan_starts_at_the_last_moment_is_killed_too(computer):
    computer.running = {FIRST: OURS}
    computer.coming = {SECOND: OURS}

    orphans.end_all(lambda _pid: False, [OURS])

    assert computer.pids == []


def test_a_process_that_has_got_the_id_of_an_orphan_stays(computer):
    computer.running = {FIRST: OURS}
    computer.coming = {FIRST: OTHER}

    orphans.end_all(lambda _pid: False, [OURS])

    assert computer.running == {FIRST: OTHER}
