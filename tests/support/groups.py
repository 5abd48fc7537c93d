"""Installs the dependency groups of slow tests beside the environment, where they move none of the pinned versions."""

from __future__ import annotations

import fcntl
import importlib
import subprocess
import sys
import tomllib
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).parents[2]


def requirements_of(group: str) -> list[str]:
    return list(tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"][group])


def installed_group(group: str, *, is_pinned: bool = True) -> Path:
    """Return the folder with the packages of a group. The first process of pytest installs them, and others wait.

    Without `is_pinned`, the group may have other versions than the environment: it is for other processes.
    """
    folder = Path(sys.prefix, group)
    stamp = folder / ".ready"
    wanted = requirements_of(group)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text().splitlines() != wanted:
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--upgrade"]
            pins = ["--constraint", ROOT / "bin" / "constraints.txt"] if is_pinned else []
            subprocess.run([*pip, "--target", folder, *pins, *wanted], check=True)
            stamp.write_text("\n".join(wanted))
    return folder


def imported_from(group: str, module: str) -> ModuleType:
    """Import a module of a group. The packages of the environment come first, so none is loaded twice."""
    folder = str(installed_group(group))
    if folder not in sys.path:
        sys.path.append(folder)
    return importlib.import_module(module)
