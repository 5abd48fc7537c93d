"""Makes a folder for `PYTHONPATH` with which each Python, also a child, looks like one on another system.

    PYTHONPATH=$(python -m tests.system.pretence darwin FOLDER) zactor up configs/tour.yaml

The names that the system lacks come from typeshed, which mypy ships. `pretended.py` has what behaves differently.
"""

from __future__ import annotations

import ast
import functools
import importlib.util
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

TYPESHED = Path(importlib.util.find_spec("mypy").origin).parent / "typeshed/stdlib"

MODULES = "_socket errno fcntl grp mmap os pwd resource select selectors signal socket termios time tty"

SOMETIMES = {"os": {"preadv", "pwritev"}, "socket": {"MSG_NOSIGNAL"}}
"""Names of which typeshed's comments say that only some builds for macOS have them."""


def names_in(statements: list[ast.stmt], platform: str) -> Iterator[str]:
    """The names that a stub defines for a system, with this version of Python."""
    system = SimpleNamespace(platform=platform, version_info=sys.version_info)
    for each in statements:
        match each:
            case ast.If(test, body, orelse):
                yield from names_in(body if eval(ast.unparse(test), {"sys": system}) else orelse, platform)
            case (
                ast.FunctionDef(name)
                | ast.ClassDef(name)
                | ast.AnnAssign(ast.Name(name))
                | ast.Assign([ast.Name(name)])
            ):
                yield name
            case ast.ImportFrom(names=names):
                yield from (alias.name for alias in names if alias.asname == alias.name)


@functools.cache
def missing_names(platform: str) -> dict[str, list[str] | None]:
    """For each module, the names that Linux has and this system lacks; None if it lacks the whole module."""
    missing = {}
    for module in MODULES.split():
        stub = TYPESHED / module / "__init__.pyi" if (TYPESHED / module).is_dir() else TYPESHED / f"{module}.pyi"
        statements = ast.parse(stub.read_text()).body
        here = set(names_in(statements, "linux"))
        there = set(names_in(statements, platform)) - SOMETIMES.get(module, set())
        missing[module] = sorted(here - there) if there else None
    return missing


def pretend(platform: str, folder: Path) -> dict[str, str]:
    """Fill a folder, and return the variables under which Python pretends that system."""
    if platform == sys.platform:
        return {}
    folder.mkdir(parents=True, exist_ok=True)
    shutil.copy(Path(__file__).with_name("pretended.py"), folder)
    program = f"import pretended\npretended.become({platform!r}, {missing_names(platform)!r})\n"
    (folder / "sitecustomize.py").write_text(program)
    return {"PYTHONPATH": str(folder)}


if __name__ == "__main__":
    print(*pretend(sys.argv[1], Path(sys.argv[2]).absolute()).values())
