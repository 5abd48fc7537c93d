"""A runtime folder for the tests that start processes, and the packages of a web application."""

from __future__ import annotations

import importlib.util
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.live.conftest import runtime

__all__ = ["runtime"]

ROOT = Path(__file__).parents[2]


@pytest.fixture
def web_packages(monkeypatch):
    """Install the group `jobs` beside the environment, where it moves none of the pinned versions."""
    if all(map(importlib.util.find_spec, ("django", "gevent", "gunicorn", "psycopg"))):
        return
    folder = Path(sys.prefix, "jobs")
    if not (folder / "gunicorn").exists():
        wanted = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]["jobs"]
        words = ["install", "--quiet", "--target", folder, "--constraint", ROOT / "bin" / "constraints.txt", *wanted]
        subprocess.run([sys.executable, "-m", "pip", *words], check=True)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=":")
