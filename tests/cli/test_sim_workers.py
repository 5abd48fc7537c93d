"""`zactor sim` runs its seeds on all usable cores, and prints the same as with one."""

import os
import subprocess
import sys

import pytest

from zactor.system.own_process import usable_cores

APP = """\
import multiprocessing, os, sys
from zactor import *

class Clerk(Actor):
    @method
    def draw(self) -> int:
        return self.rng.randrange(1000)

class User(Workload):
    clerk: Ref[Clerk]

    async def run(self) -> None:
        number = await self.ask(self.clerk, Clerk.draw())
        {statement}
"""


def sim(folder, statement, *flags, more="", typed=""):
    (folder / "app.py").write_text(APP.format(statement=statement))
    (folder / "topology.yaml").write_text(
        f"name: app\nnodes: {{clerk: {{kind: ./app.py:Clerk}}}}\nsim: {{workload: ./app.py:User, clients: 1{more}}}\n"
        "nemesis: [{at: 9s, do: kill, node: clerk}]\n"
    )
    words = [sys.executable, "-m", "zactor", "sim", *flags]
    variables = os.environ | {"PYTHON_CPU_COUNT": "2"}
    return subprocess.run(words, cwd=folder, env=variables, input=typed, text=True, capture_output=True, check=False)


@pytest.mark.extra
def test_workers_print_the_same_lines_in_the_same_order(tmp_path):
    statement = "print('drew', number); print('and', number, file=sys.stderr); number % 2 and self.bad_answer('odd')"

    with_workers = sim(tmp_path, statement, "--seeds", "1..6")
    with_one = sim(tmp_path, statement, "--seeds", "1..6", "-j", "1")

    assert with_one.stdout.count("drew") >= 6
    assert (with_workers.returncode, with_workers.stdout) == (3, with_one.stdout)
    assert with_workers.stderr == with_one.stderr


@pytest.mark.extra
@pytest.mark.parametrize(
    ("flags", "more", "is_in_worker"),
    [
        ("--seeds 1..2", "", True),
        ("--seeds 1..2 -j 1", "", False),
        ("--seed 1 -j 2", "", False),
        ("--seeds 1..2", ", real_folders: [out]", False),
    ],
)
def test_workers_run_only_several_seeds_that_share_no_real_folder(tmp_path, flags, more, is_in_worker):
    done = sim(tmp_path, "print('worker', multiprocessing.parent_process() is not None)", *flags.split(), more=more)

    assert f"worker {is_in_worker}" in done.stdout.splitlines()[0]


@pytest.mark.extra
def test_a_breakpoint_stops_at_the_terminal(tmp_path):
    done = sim(tmp_path, "breakpoint()", "--seeds", "1..2", typed="p 6 * 7\n" + "continue\n" * 1000)

    assert "(Pdb) 42" in done.stdout


@pytest.mark.parametrize(("quota", "cores"), [("max 100000", 8), ("150000 100000", 2), ("1000 100000", 1), ("", 8)])
def test_the_quota_of_a_container_limits_the_cores(tmp_path, monkeypatch, quota, cores):
    monkeypatch.delenv("PYTHON_CPU_COUNT")
    monkeypatch.setattr(os, "sched_getaffinity", lambda _process: set(range(8)), raising=False)
    (tmp_path / "cpu.max").write_text(quota)

    assert usable_cores(tmp_path / "cpu.max") == cores
