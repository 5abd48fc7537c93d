"""A copy of this checkout without the platform, and the choice of the tests that run in such a copy."""

from __future__ import annotations

import re
import shutil
import sys
import sysconfig
import venv
from pathlib import Path

ROOT = Path(__file__).parents[2]

PLATFORM = ("zactor/stateful", "nodes/entities")

HAS_PLATFORM = (ROOT / "zactor/stateful").exists()
"""A class with `durable=HAS_PLATFORM` lets its file be imported in the copy. Its tests have the mark `platform`."""

KEYED = {"durable": True, "keyed": True} if HAS_PLATFORM else {}
"""The same for a keyed class, as `class Cart(Actor, **KEYED)`."""

FOLDERS_WITH_PLATFORM = ("stateful", "nodes/entities", "bench", "compatibility", "docs", "growth", "mutate", "project")
"""The folders of `tests` that test the platform, the product as a whole, or the tools of this checkout."""

WHOLE_FILE = re.compile(r"^pytestmark = .*pytest\.mark\.platform", re.MULTILINE)
"""The line by which a file says that it cannot even be imported without the platform."""


def needs_platform(path: Path) -> bool:
    """Whether a folder or a file of tests is left out where the core stands alone."""
    if any(path.is_relative_to(ROOT / "tests" / folder) for folder in FOLDERS_WITH_PLATFORM):
        return True
    return path.match("test_*.py") and WHOLE_FILE.search(path.read_text()) is not None


def copy_core(folder: Path, *more: str) -> Path:
    """Copy the product without the platform, and the files or folders `more`. Return the Python of the copy.

    That Python has an environment of its own, so also a process that gets no variables finds only the copy.
    """
    for name in ("zactor", "nodes", *more):
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, folder / name, ignore=_left_out)
        else:
            shutil.copy2(ROOT / name, folder / name)
    environment = folder / ".venv"
    venv.create(environment, symlinks=True)
    libraries = Path(sysconfig.get_path("purelib"))
    own_libraries = environment / libraries.relative_to(sys.prefix)
    (own_libraries / "core.pth").write_text(f"{folder}\n{libraries}\n")  # the `.pth` files of `libraries` are not read
    python = environment / "bin" / "python"
    command = python.with_name("zactor")
    command.write_text(f"#!{python}\nfrom zactor.cli.main import command\n\ncommand()\n")
    command.chmod(0o755)
    return python


def _left_out(folder: str, names: list[str]) -> list[str]:
    """The platform, the state of topologies, and compiled tests, which know the path of their source."""
    within = Path(folder).relative_to(ROOT).as_posix()
    junk = (".zactor", "__pycache__") if within.startswith("tests") else (".zactor",)
    return [name for name in names if name in junk or f"{within}/{name}" in PLATFORM]
