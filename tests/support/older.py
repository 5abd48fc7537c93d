"""Earlier releases of zactor, from the history of this checkout."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

RELEASES = {
    "0.1.0": "294d9b2",
    "0.2.0": "f72aab8b",
    "0.3.0": "f9d29828",
    "0.4.0": "5bb54e69",
    "0.5.0": "d5d5e117",
    "0.6.0": "1175039a",
    "0.7.0": "b502511b",
    "0.8.0": "78881e78",
}


def python_with(release: str, folders: pytest.TempPathFactory) -> str:
    """Return a Python that has this release. It is unpacked once for all tests."""
    folder = folders.getbasetemp() / f"zactor-{release}"
    python = folder / "python"
    if not python.exists():
        commit = RELEASES[release]
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit, "zactor", "nodes"], capture_output=True)
        if archive.returncode:
            pytest.skip(f"this checkout lacks the commit {commit}")
        folder.mkdir()
        subprocess.run(["tar", "-xC", folder], input=archive.stdout, check=True)
        python.write_text(f'#!/bin/sh\nPYTHONPATH={folder} exec {sys.executable} "$@"\n')
        python.chmod(0o755)
    return str(python)
