"""Shares the name `nodes` between the kinds that ship with zactor and a user's package or folder of that name.

Python imports only the first `nodes` on its path. If that is zactor's, a missing name is taken from the other `nodes`,
whose code runs only then. If it is the other `nodes`, zactor's packages are added to it when `zactor` is imported.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

NAME = "nodes"
FOLDER = os.path.join(__file__.rsplit(os.sep, 4)[0], NAME)

_merged: set[str] = set()
"""The files of other `nodes` whose code has run."""


def install() -> None:
    """Install an import hook that finds the modules of both zactor's package `nodes` and a user's package `nodes`."""
    sys.meta_path.insert(0, _Finder())
    if NAME in sys.modules:
        vars(sys.modules[NAME]).setdefault("__path__", [])


def folders() -> Sequence[str]:
    """Return the folders of zactor's own package `nodes`, without those of a user's package of that name."""
    return sys.modules[NAME].__path__ if _is_ours_imported() else [FOLDER]


def is_shared(name: str, folder: str) -> bool:
    """Return whether a name such as `nodes.mine` means a module in this folder of a user."""
    top, _, rest = name.partition(".")
    if top != NAME or os.path.isdir(os.path.join(FOLDER, rest.partition(".")[0])):
        return False
    home = _home(f"{NAME}.{rest.partition('.')[0]}")
    return home is not None and os.path.dirname(home) == folder


def prepare(name: str) -> None:
    """Run the `__init__.py` of the user's package `nodes` that has the module `name`, such as `nodes.mine`, once."""
    if _is_ours_imported() and (home := _home(name)) is not None:
        _merge(home)


def attribute(name: str) -> Any:
    """Look up in a user's `nodes` a name that zactor's `nodes` lacks. This runs that code. Raises `AttributeError`."""
    names = vars(sys.modules[NAME])
    is_probe = name.startswith("__") and name not in ("__all__", "__version__")  # tools try these on every module
    if not is_probe and not os.path.isdir(os.path.join(FOLDER, name)):
        home = _home(f"{NAME}.{name}")
        for file in _others() if home is None else [home]:
            _merge(file)
            if name in names:
                return names[name]
    raise AttributeError(f"module {NAME!r} has no attribute {name!r}")


class _Finder:
    """Finds `nodes.MODULE` in zactor's or in a user's package `nodes`, whichever Python has not imported."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: Any = None) -> ModuleSpec | None:
        """Find a module in the other package `nodes`. Return None for each module that Python finds by itself."""
        if name == NAME:
            spec = PathFinder.find_spec(name)
            if spec is None or spec.submodule_search_locations is not None:
                return None
            spec.submodule_search_locations = []  # a file nodes.py: only a package can have our modules
            return spec
        if name.rpartition(".")[0] != NAME or PathFinder.find_spec(name, path) is not None:
            return None
        if not _is_ours_imported():
            return PathFinder.find_spec(name, [FOLDER])
        if (home := _home(name)) is None:
            return None
        _merge(home)
        if name in sys.modules and target is None:  # its __init__.py has just imported it
            return ModuleSpec(name, _Imported(sys.modules.pop(name)))  # type: ignore[arg-type]
        return PathFinder.find_spec(name, [os.path.dirname(home)])


class _Imported:
    """A loader for a module whose code has already run."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def create_module(self, _spec: ModuleSpec) -> None:
        """Let Python make an empty module."""

    def exec_module(self, empty: ModuleType) -> None:
        """Put the real module in the place of the empty module."""
        sys.modules[empty.__name__] = self._module


def _is_ours_imported() -> bool:
    return getattr(sys.modules.get(NAME), "__dict__", {}).get("_shipped") is sys.modules[__name__]


def _others() -> Iterator[str]:
    """Yield the file of each user's `nodes` on `sys.path`: `nodes.py`, or an `__init__.py`, which need not exist."""
    for entry in map(os.path.abspath, sys.path):
        folder = os.path.join(entry, NAME)
        if os.path.isdir(folder) and not os.path.isfile(os.path.join(entry, "zactor", "__init__.py")):
            yield os.path.join(folder, "__init__.py")
        if os.path.isfile(f"{folder}.py"):
            yield f"{folder}.py"


def _home(name: str) -> str | None:
    """Return the `__init__.py` of the first user's folder `nodes` that has a module such as `nodes.mine`."""
    for file in _others():
        folder = os.path.dirname(file)
        path = os.path.join(folder, name.rpartition(".")[2])
        if file.endswith("__init__.py") and (os.path.isdir(path) or PathFinder.find_spec(name, [folder])):
            return file
    return None


def _merge(path: str) -> None:
    """Run the code of a user's `nodes` in the namespace of zactor's package `nodes`, once."""
    if path in _merged or not os.path.isfile(path):
        return
    _merged.add(path)
    names = vars(sys.modules[NAME])
    names["__file__"] = path  # its code may look for files beside it
    try:
        source = SourceFileLoader(NAME, path).get_data(path)  # which knows the kept code
        exec(compile(source, path, "exec", dont_inherit=True), names)  # noqa: S102 - as import does
    except BaseException:
        _merged.discard(path)
        raise
