"""Only `zactor.system` makes calls that differ between systems. mypy finds missing names; this finds the rest."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT

pytestmark = pytest.mark.costly

ALLOWED = {
    # So mypy sees all code if it checks everything as darwin, and `zactor.system` as Linux too.
    r"sys\.platform": {"zactor/recording/compile.py"},  # it runs before zactor can be imported
    r"os\.f(data)?sync\b": set(),
    r"/(proc|sys)/": set(),
    r"CDLL\(": set(),
    r'get_context\("fork': set(),
    r"os\.fork\(": {  # each is reached only with `CAN_FORK`
        "zactor/cli/launch.py",
        "zactor/cli/replay_crashes.py",
        "zactor/live/prepared.py",
        "zactor/topology/plugins/apart.py",
    },
}


def test_no_other_package_makes_a_call_that_differs():
    paths = [path for top in ("zactor", "nodes") for path in (ROOT / top).rglob("*.py")]
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths if path.parent != ROOT / "zactor/system"}

    assert {call: {name for name, text in sources.items() if re.search(call, text)} for call in ALLOWED} == ALLOWED


RUNNER = """
import pathlib, sys
from tests.support import runner
runner.TOOLS = pathlib.Path(".venv/bin")
runner.WORKERS_MAX = 1
sys.exit(runner.main(sys.argv[3:]))
"""
"""Stands in for `python -m tests.support.runner`, with the programs of the test's checkout."""


@pytest.fixture
def checkout(tmp_path):
    """Runs a script of `bin/` on a system. The installed programs only print their arguments."""
    shutil.copytree(ROOT / "bin", tmp_path / "bin")
    programs = tmp_path / ".venv/bin"
    programs.mkdir(parents=True)

    def run(line, system, *, is_installed=True, failing="nothing"):
        printing = f'echo "${{0##*/}} $*"; case "$*" in *"{failing}"*) exit 1 ;; esac'
        scripts = dict.fromkeys(("zactor", "ruff", "mypy", "lint-imports", "pytest"), printing)
        python = f"PYTHONPATH='{ROOT}' exec '{sys.executable}' -c '{RUNNER}' \"$@\""
        for name, text in (scripts | {"uname": f"echo {system}", "python": python}).items():
            (programs / name).write_text(f"#!/bin/sh\n{text}\n")
            (programs / name).chmod(0o755)
        for stamp in (".ready", ".ready-test") if is_installed else ():
            (tmp_path / ".venv" / stamp).write_text(f"{tmp_path}\n")
        environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}"}
        shell = os.environ.get("ZACTOR_TEST_SHELL", "sh")
        return subprocess.run([shell, *line.split()], cwd=tmp_path, env=environment, capture_output=True, text=True)

    return run


@pytest.mark.parametrize(
    ("line", "last"),
    [
        ("bin/zactor", "zactor "),
        ("bin/zactor up", "zactor up"),
        ("bin/test", "pytest --numprocesses=2 --dist=worksteal --quick"),
        ("bin/test --costly", "pytest --numprocesses=3 --dist=worksteal --costly"),
        ("bin/test -k word", "pytest --numprocesses=2 --dist=worksteal -k word"),
    ],
)
def test_the_scripts_run_on_macos(checkout, line, last):
    done = checkout(line, "Darwin")

    assert done.stderr == ""
    assert done.stdout.splitlines()[-1] == last


@pytest.mark.parametrize("gate", ["format", "check --quiet .", "--platform darwin", "--platform linux", "--no-cache"])
def test_each_gate_that_fails_is_named_and_fails_the_run(checkout, gate):
    done = checkout("bin/test", "Linux", failing=gate)

    assert done.returncode == 1
    assert re.search(f"bin/test: .*{gate}.* has failed", done.stderr)


@pytest.mark.parametrize(
    ("line", "system", "named"), [("bin/bench kernel", "Darwin", "docker run"), ("bin/zactor", "MINGW64_NT", "WSL")]
)
def test_a_script_refuses_before_it_installs_anything(checkout, line, system, named):
    done = checkout(line, system, is_installed=False)

    assert done.returncode == 1
    assert named in done.stderr
    assert "setting up" not in done.stderr
