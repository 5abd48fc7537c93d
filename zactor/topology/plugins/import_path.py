"""Gives the processes of a topology the `sys.path` of the program that has launched it.

A script finds modules beside itself, in the current folder, and wherever pytest or its own code has pointed Python.
Its nodes must find the same modules, in the same order. `PYTHONPATH` cannot carry that path: the fork server would run
code of the user, and each subprocess of an actor would inherit the variable, also one of another Python.

There is one exception. A test in `tests/` launches a topology in `shop/`, and both folders have a `helpers.py`. A node
then keeps the module beside its own file, as it does under `zactor up`. No order of `sys.path` can say that, since the
script's folder goes before the installed modules, and those go before the node's folder. So a finder does it.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from importlib.machinery import ModuleSpec, PathFinder

import msgspec

added: Counter[str] = Counter()
"""The entries that zactor itself has added to `sys.path`, for the files and the variables of single nodes."""


class ImportPath(msgspec.Struct, frozen=True):
    """The folders of a program's `sys.path`: those that Python searches before its standard library, and after it."""

    before: tuple[str, ...]
    after: tuple[str, ...]
    own: tuple[str, ...] = ()
    """The folders of the files of one process. No folder of the program hides a module in these."""


class _OwnModuleFinder:
    """Finds a module in the folders of a process's own files, unless the process would find an installed one."""

    def __init__(self, own: Sequence[str], installed: Sequence[str]) -> None:
        self._own = own
        self._installed = installed

    def find_spec(self, name: str, path: object = None, _target: object = None) -> ModuleSpec | None:
        if path is not None:  # the module is within a package
            return None
        own = PathFinder.find_spec(name, self._own)
        if own is None or own.origin is None:  # a folder without `__init__.py` has no origin, and hides nothing
            return None
        installed = PathFinder.find_spec(name, self._installed)
        return own if installed is None or installed.origin is None else None


def of_program() -> ImportPath:
    """Return the path of this program, as it would be if it had read no topology."""
    counts = Counter(sys.path) - added
    own = dict.fromkeys(os.path.abspath(each) for each in sys.path if isinstance(each, str) and each in counts)
    folders = [each for each in own if os.path.exists(each)]
    library = os.path.dirname(os.__file__)
    middle = folders.index(library) if library in folders else len(folders)
    return ImportPath(tuple(folders[:middle]), tuple(folders[middle + 1 :]))


def is_of_program_alone(file: str) -> bool:
    """Return whether this program finds a top-level module's file in a folder that a new Python would not search."""
    folder = os.path.dirname(file.removesuffix(f"{os.sep}__init__.py"))
    inherited = map(os.path.abspath, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    return folder in of_program().before and folder not in inherited


def use(path: ImportPath, first: Iterable[str] = ()) -> None:
    """Import as the program of `path` does, from now on. Those of `first` that the program lacks stay ahead."""
    ahead = [each for each in map(os.path.abspath, first) if each not in path.before]
    if path.own:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _OwnModuleFinder(path.own, tuple(sys.path)))
    sys.path[:] = dict.fromkeys([*ahead, *path.before, *sys.path, *path.after])
