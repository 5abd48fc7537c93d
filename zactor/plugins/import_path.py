"""Gives the processes of a topology the `sys.path` of the program that has launched it.

A script finds modules beside itself, in the current folder, and wherever pytest or its own code has pointed Python.
Its nodes must find the same modules, in the same order. `PYTHONPATH` cannot carry that path: the fork server would run
code of the user, and each subprocess of an actor would inherit the variable, also one of another Python.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Iterable

import msgspec

added: Counter[str] = Counter()
"""The entries that zactor itself has added to `sys.path`, for the files and the variables of single nodes."""


class ImportPath(msgspec.Struct, frozen=True):
    """The folders of a program's `sys.path`: those that Python searches before its standard library, and after it."""

    before: tuple[str, ...]
    after: tuple[str, ...]


def of_program() -> ImportPath:
    """Return the path of this program, as it would be if it had read no topology."""
    counts = Counter(sys.path) - added
    own = dict.fromkeys(os.path.abspath(each) for each in sys.path if isinstance(each, str) and each in counts)
    folders = [each for each in own if os.path.exists(each)]
    library = os.path.dirname(os.__file__)
    middle = folders.index(library) if library in folders else len(folders)
    return ImportPath(tuple(folders[:middle]), tuple(folders[middle + 1 :]))


def use(path: ImportPath, first: Iterable[str] = ()) -> None:
    """Import as the program of `path` does, from now on. Those of `first` that the program lacks stay ahead."""
    ahead = [each for each in map(os.path.abspath, first) if each not in path.before]
    sys.path[:] = dict.fromkeys([*ahead, *path.before, *sys.path, *path.after])
