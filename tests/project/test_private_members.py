"""Uses of private members of other objects only get fewer. `private_members.toml` excuses the files with some."""

from __future__ import annotations

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytestmark = [pytest.mark.costly, pytest.mark.platform]

HERE = Path(__file__).parent

FILES_MAX = 198
USES_MAX = 605
"""Lower these when you have removed some uses, and never raise them."""


def test_each_excused_file_needs_its_excuse_and_the_uses_do_not_grow():
    excused = tomllib.loads((HERE / "private_members.toml").read_text())["lint"]["extend-per-file-ignores"]
    files = {str((HERE / name).resolve()) for name in excused}
    words = ["check", "--isolated", "--select=SLF001", "--output-format=json", *files]

    uses = json.loads(subprocess.run([sys.executable, "-m", "ruff", *words], capture_output=True).stdout)

    assert files - {use["filename"] for use in uses if use["code"] == "SLF001"} == set(), "take these off the list"
    assert len(files) <= FILES_MAX
    assert len(uses) <= USES_MAX
