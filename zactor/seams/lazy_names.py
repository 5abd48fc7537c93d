"""Lets a public module import each of its names when that name is first used."""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import PathFinder
from types import ModuleType
from typing import Any

_lent: dict[str, dict[str, str]] = {}
"""For each public module: the module of each name."""


def lend_names(name: str, homes: dict[str, str]) -> None:
    """Let the module `name` give the names of other modules, each imported when it is first used.

    The public modules are made so: a program that imports one of them pays only for the names that it takes.
    """
    names = vars(sys.modules[name])
    places = _lent[name] = {each: module for module, several in homes.items() for each in several.split()}

    def find(attribute: str) -> Any:
        if attribute not in places:
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")
        return names.setdefault(attribute, getattr(_imported(places[attribute], f"{name}.{attribute}"), attribute))

    names["__getattr__"] = find


def drop_missing_names(name: str) -> None:
    """Take the names of a missing platform out of a module's `__all__`, so that `import *` works without it."""
    from zactor.seams.shipped import PLUGINS

    folders = sys.modules["zactor"].__path__
    missing = tuple(f"{each}." for each in PLUGINS if PathFinder.find_spec(each, folders) is None)
    if missing:
        public = sys.modules[name].__all__
        public[:] = [each for each in public if not _lent[name][each].startswith(missing)]


def _imported(module: str, wanted: str) -> ModuleType:
    """Import the module of the name `wanted`. The error names a missing platform, or on Windows WSL."""
    try:
        return importlib.import_module(module)
    except (ImportError, AttributeError) as problem:
        from zactor.seams import seam, shipped
        from zactor.system.support import require_unix

        require_unix()
        if isinstance(problem, ModuleNotFoundError) and problem.name in shipped.PLUGINS:
            raise ModuleNotFoundError(str(seam.missing_platform(wanted)), name=problem.name) from None
        raise
