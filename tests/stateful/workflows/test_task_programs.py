"""Random programs of asyncio give the same with crashes, in another process, and on asyncio's own loop."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from tests.stateful.workflows import task_programs
from tests.stateful.workflows.task_programs import BLOCKS, LEAVES, ONLY_IN_RUNS, compare, histories
from zactor.sansio.loop.tasks import NumberedFuture
from zactor.stateful.workflows import execution

pytestmark = pytest.mark.costly


@pytest.mark.extra
@pytest.mark.parametrize("seed", [15])
def test_neither_a_crash_at_every_await_nor_the_loop_changes_a_program(seed):
    """`bin/fuzz workflows/tasks` gives it fresh seeds."""
    compare([seed])


def test_the_first_programs_agree_and_do_everything():
    seen = compare(range(15))
    assert seen.keys() >= {*LEAVES, *BLOCKS, *ONLY_IN_RUNS, "cancelled", "undone", "TimeoutError", "ExceptionGroup"}


@pytest.mark.extra
def test_each_history_replays_in_another_process():
    code = f"import sys, {task_programs.__name__} as programs; print(*map(programs.verdict_on, sys.stdin), sep=',')"
    lines = "\n".join(histories(range(60)))
    root = Path(__file__).parents[3]
    done = subprocess.run(
        [sys.executable, "-c", code], input=lines, cwd=root, capture_output=True, text=True, check=True
    )
    assert (done.stdout.strip().split(","), done.stderr) == (["same"] * 60, "")


@pytest.mark.extra
def test_tasks_that_hash_otherwise_in_a_replay_are_found(monkeypatch):
    lines = list(histories(range(20)))
    monkeypatch.setattr(execution, "origin_of", lambda address: 0)
    assert set(map(task_programs.verdict_on, lines)) == {"same"}  # the history has the base of the numbers
    monkeypatch.setattr(NumberedFuture, "__hash__", lambda self: -self.number)
    assert set(map(task_programs.verdict_on, lines)) != {"same"}


@pytest.mark.parametrize("is_other", [False, True])
def test_under_another_python_no_task_gets_the_time_of_another(virtual, runs, monkeypatch, is_other):
    runs.begin(lambda self, go: asyncio.gather(asyncio.sleep(2), asyncio.sleep(3)))
    runs.script(lambda self, go: asyncio.gather(asyncio.sleep(3), asyncio.sleep(2)))
    if is_other:
        monkeypatch.setattr(execution, "_THIS_PYTHON", "$python 4.0")
    with pytest.raises(Exception, match=r"Python 3.* wrote this history") if is_other else contextlib.nullcontext():
        assert runs.result() == [None, None]
