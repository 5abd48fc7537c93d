"""Finds the module name by which a receiver can import a subclass that the message's types do not declare.

A receiver has the declared classes. So the receiver can import from the folders of those classes, and from installed
packages. The sender refuses a subclass from any other place, since the receiver would fail only later, when it reads
the value.
"""

from __future__ import annotations

import functools
import os
import site
import sys
from collections.abc import Collection
from pathlib import Path

from zactor.values.wire.plain import Unkeepable


def module_for_receiver(kind: type, declared: Collection[type]) -> str:
    """Return the module name under which a receiver with the `declared` classes imports `kind`. Raises `Unkeepable`."""
    module = kind.__module__
    if module == "__main__" and all(each.__module__ != module for each in declared):
        raise Unkeepable(f"only this program knows {kind.__name__}: define it in a module that others import")
    base = next((each for each in kind.__mro__ if each in declared), kind)
    root = _root_of(module)
    roots = list(filter(None, (_root_of(each.__module__) for each in declared)))
    if base is kind or root is None or not roots or any(each.is_relative_to(root) for each in roots):
        return module
    for each in roots:
        if root.is_relative_to(each) and all(map(str.isidentifier, folders := root.relative_to(each).parts)):
            return ".".join((*folders, module))
    hint = f"move it into {roots[0]}, or into an installed package"
    raise Unkeepable(f"a receiver of a {base.__name__} cannot import {module}.{kind.__name__} from {root}: {hint}")


@functools.lru_cache(maxsize=4096)
def _root_of(module: str) -> Path | None:
    """Return the folder on `sys.path` that has a module; None if every process has that folder, or if it is unknown."""
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None:
        return None
    path = Path(file).resolve()
    depth = module.count(".")
    if path.stem == "__init__":
        depth += 1
    if depth >= len(path.parents) or (root := path.parents[depth]) not in _resolved(sys.path):
        return None
    return None if any(map(root.is_relative_to, _libraries())) or root in _added_folders() else root


def _libraries() -> list[Path]:
    return _resolved([*site.getsitepackages(), site.getusersitepackages(), os.path.dirname(os.__file__)])


def _added_folders() -> list[Path]:
    """Return the folders in `PYTHONPATH`, and the folders of packages that are installed as editable."""
    files = [file for folder in _libraries() for file in folder.glob("*.pth")]
    lines = [line for file in files for line in file.read_text(errors="replace").splitlines()]
    editable = [line for line in lines if line.startswith("/")]
    return _resolved([*editable, *filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))])


def _resolved(folders: Collection[str]) -> list[Path]:
    return [Path(folder).resolve() for folder in folders]
