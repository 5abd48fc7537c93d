"""Other versions of Python, and environments with other versions of the libraries.

A Python is found in the `PATH`, by pyenv, or by a variable such as `PYTHON_3_14`.
"""

from __future__ import annotations

import fcntl
import functools
import os
import subprocess
import sys
from pathlib import Path

from tests.bench.peers.newer import pythons

ROOT = Path(__file__).parents[2]

HOW_TO_GET_ONE = "put python3.X into the PATH, or name it by a variable such as PYTHON_3_15"


@functools.cache
def by_version() -> dict[tuple[int, ...], str]:
    """One Python of each version from 3.11 on that runs here, the oldest first."""
    found: dict[tuple[int, ...], str] = {}
    for python in pythons():
        said = subprocess.run([python, "-c", "import sys, venv; print(*sys.version_info[:2])"], capture_output=True)
        if said.returncode == 0:
            found.setdefault(tuple(map(int, said.stdout.split())), python)
    return dict(sorted(found.items()))


def environment(name: str, python: str, requirements: list[str]) -> Path:
    """Return the Python of an environment with this checkout and these packages. It is kept below `.venv`."""
    folder = Path(sys.prefix, "environments", name)
    folder.mkdir(parents=True, exist_ok=True)
    own = folder / "bin" / "python"
    stamp = folder / ".ready"
    wanted = "\n".join([python, str(ROOT), *requirements])
    with folder.with_name(f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (own.exists() and stamp.exists() and stamp.read_text() == wanted):
            subprocess.run([python, "-m", "venv", "--clear", folder], check=True)
            install = [own, "-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"]
            subprocess.run([*install, "--editable", ROOT, *requirements], check=True, env=outside_of_pytest())
            stamp.write_text(wanted)
    return own


def outside_of_pytest() -> dict[str, str]:
    """The variables of this process, without those by which another pytest would take itself for a part of this one."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
