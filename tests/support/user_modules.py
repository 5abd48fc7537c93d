"""Removes the modules of users' files from the process of pytest, so that the next test file can use their names.

A topology imports `./shop.py` as `shop`, and adds its folder to `sys.path`. A process can have only one `shop`, and
many tests and examples have such a file. `tests/conftest.py` lets each test file begin without those of the others.

A module that a test file imports while it is collected stays, so its name is taken in every run of all tests.
"""

from __future__ import annotations

import contextlib
import os
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

from zactor.sim.guards import shared_variables

ROOT = Path(__file__).parents[2]

_OWN_PACKAGES = ("zactor", "nodes", "tests")
_STANDARD_LIBRARY = tuple(sysconfig.get_path(name) + os.sep for name in ("stdlib", "platstdlib"))
_LIBRARY_FOLDERS = {"site-packages", "dist-packages", "dataframes"}  # the group of pandas, which cannot load twice


@contextlib.contextmanager
def unwatched_tests() -> Iterator[None]:
    """`zactor sim` fails for variables that change in a user's files. In this block, our tests are no such files."""
    is_users = shared_variables._is_users
    folder = f"{ROOT}/tests/"
    shared_variables._is_users = lambda file: is_users(file) and not file.startswith(folder)
    try:
        yield
    finally:
        shared_variables._is_users = is_users


@contextlib.contextmanager
def restored_path() -> Iterator[None]:
    """Remove the folders that are added to `sys.path` in this block: each file in them would hold its name."""
    before = list(sys.path)
    try:
        yield
    finally:
        sys.path[:] = before


@contextlib.contextmanager
def forgotten_afterwards() -> Iterator[None]:
    """Remove the modules of users' files that are imported in this block, and their folders from `sys.path`."""
    before = set(sys.modules)
    with restored_path():
        try:
            yield
        finally:
            for name in [name for name in sys.modules.keys() - before if _is_of_user(name)]:
                _forget(name)


def _forget(name: str) -> None:
    """Remove a module, also from a package that stays: `from package import module` would find it there."""
    module = sys.modules.pop(name)
    package, _, last = name.rpartition(".")
    names = getattr(sys.modules.get(package), "__dict__", {})
    if names.get(last) is module:
        del names[last]


def _is_of_user(name: str) -> bool:
    """Whether a module comes from a file or folder that belongs neither to a library nor to a package of zactor."""
    top = name.partition(".")[0]
    places = _places_of(name)
    for place in places:
        is_library = place.startswith(_STANDARD_LIBRARY) or not _LIBRARY_FOLDERS.isdisjoint(place.split(os.sep))
        is_own = top in _OWN_PACKAGES and Path(place).resolve().is_relative_to(ROOT.resolve() / top)
        if is_library or is_own:
            return False
    return top not in sys.stdlib_module_names and bool(places)


def _places_of(name: str) -> list[str]:
    """The file of a module, or the folders of a package without `__init__.py`. A lazy module stays lazy."""
    try:
        names = object.__getattribute__(sys.modules[name], "__dict__")
        places = [names["__file__"]] if names.get("__file__") else list(names.get("__path__", ()))
    except (AttributeError, KeyError):  # it is no module, or its package has gone
        return []
    return [place for place in places if isinstance(place, str) and os.path.isabs(place)]
