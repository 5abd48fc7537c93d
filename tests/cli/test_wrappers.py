"""A project's own script with the name `zactor` runs once, also for a command that wants a fixed hash seed."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

WRAPPER = """
import os

from zactor.cli.main import command

print("the wrapper begins", flush=True)
os.chdir("{folder}")
command()
"""


@pytest.mark.parametrize(("file", "folder"), [("zactor", "service"), ("zactor", "."), ("zactor/__main__.py", ".")])
def test_a_wrapper_runs_once(tmp_path: Path, file: str, folder: str) -> None:
    script = tmp_path / "tools" / file
    script.parent.mkdir(parents=True)
    script.write_text(WRAPPER.format(folder=folder))
    (tmp_path / "service").mkdir()
    words = [sys.executable, "tools/zactor", "sim", "--help"]
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}

    said = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True).stdout

    assert said.count("the wrapper begins") == 1
    assert "--seed" in said
