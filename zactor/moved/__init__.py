"""Former names: a program that imports a module or a name of a release gets the thing itself, where it is today.

Stored data and recordings name classes by their module, so they need these names as well. A module that moves gets a
row in `modules.MOVED`. A name that goes to another module gets a row in `names.MOVED_NAMES`, and a name that changes
within its module gets a row in `names.RENAMED`. The modules themselves say nothing of their past: a finder of `import`
adds the old names when it loads them. `tests/compatibility` imports every former name.

An older process knows no row that was added later. So a module whose classes are written to disks by name goes into
`modules.STORED_NAMES`, and keeps its old `__name__`: a class of `zactor/stateful/workflows/messages.py` says that its
module is `zactor.workflows.messages`. The module's path is in `__spec__.name`.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType
from typing import Any

from zactor.moved.modules import MOVED as MOVED
from zactor.moved.modules import STORED_NAMES
from zactor.moved.names import MOVED_NAMES, RENAMED

_STORED_NAME_OF = {path: name for name, path in STORED_NAMES.items()}

_lent: dict[str, dict[str, tuple[str, str]]] = {}
"""For each module that lends names: the module of each name, and what the thing is called there."""


def install() -> None:
    """Let old names be imported. Call it again after another finder has put itself first, and loads our modules."""
    others = [each for each in sys.meta_path if not isinstance(each, _OldNamesFinder | _OldModulesFinder)]
    sys.meta_path[:] = [_OldNamesFinder(), *others, _OldModulesFinder()]


def lend_names(name: str, homes: dict[str, str]) -> None:
    """Let the module `name` give the names of other modules, each imported when it is first used.

    The public modules are made so: a program that imports one of them pays only for the names that it takes.
    """
    names = vars(sys.modules[name])
    places = {
        each.partition("=")[0]: (module, each.rpartition("=")[2])
        for module, several in homes.items()
        for each in several.split()
    }
    _lent[name] = places
    earlier = names.get("__getattr__")

    def find(attribute: str) -> Any:
        if attribute in places:
            module, today = places[attribute]
            return names.setdefault(attribute, getattr(_imported(module, f"{name}.{attribute}"), today))
        if f"{name}.{attribute}" in MOVED:
            return importlib.import_module(f"{name}.{attribute}")
        if earlier is None:
            raise AttributeError(f"module {names['__name__']!r} has no attribute {attribute!r}")
        return earlier(attribute)

    names["__getattr__"] = find


def drop_missing_names(name: str) -> None:
    """Take the names of a missing platform out of a module's `__all__`, so that `import *` works without it."""
    from zactor.seams.shipped import PLUGINS

    folders = sys.modules["zactor"].__path__
    missing = tuple(f"{each}." for each in PLUGINS if PathFinder.find_spec(each, folders) is None)
    if missing:
        public = sys.modules[name].__all__
        public[:] = [each for each in public if not _lent[name][each][0].startswith(missing)]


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


def _add_old_names(module: ModuleType, name: str) -> None:
    """Give a module that has just run the old names of its things, and of those that it has lost to other modules."""
    names = vars(module)
    for old, today in RENAMED.get(name, {}).items():
        if today in names:  # a row that is out of date fails a test, and must not fail each import
            names.setdefault(old, names[today])
    if name in MOVED_NAMES:
        lend_names(name, MOVED_NAMES[name])


class _OldNamesFinder:
    """Lets the other finders of `import` find a module that has old names, and wraps its loader."""

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Return None for a module without old names."""
        if name in MOVED and name.startswith("zactor."):  # else Python would run a file of a moved package again
            return _OldModulesFinder().find_spec(name)
        if name in MOVED or (name not in RENAMED and name not in MOVED_NAMES and name not in _STORED_NAME_OF):
            return None
        finders = list(sys.meta_path)
        for finder in finders[finders.index(self) + 1 :] if self in finders else ():
            spec = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                spec.loader = _OldNamesLoader(spec.loader)  # type: ignore[assignment]
                return spec
        return None


class _OldNamesLoader:
    """Loads a module with its real loader, and then adds its old names."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)  # such as `get_code`, for `python -m`

    def exec_module(self, module: ModuleType) -> None:
        """Run the module. From here on it knows only its real loader."""
        assert module.__spec__ is not None
        module.__spec__.loader = self._loader
        module.__loader__ = self._loader
        path = module.__spec__.name
        if path in _STORED_NAME_OF:
            self._run_as(_STORED_NAME_OF[path], module, path)
        else:
            self._loader.exec_module(module)
        _add_old_names(module, path)

    def _run_as(self, name: str, module: ModuleType, path: str) -> None:
        """Run the module under its stored name, and leave all as `import NAME` would."""
        module.__name__ = name
        sys.modules[name] = module  # dataclasses and type hints look for the module of a class there
        try:
            if isinstance(self._loader, SourceFileLoader):  # its `exec_module` refuses another name
                exec(self._loader.get_code(path) or "", vars(module))  # noqa: S102 - as import does
            else:
                self._loader.exec_module(module)
        except BaseException:
            sys.modules.pop(name, None)
            raise
        package, _, stem = name.rpartition(".")
        setattr(importlib.import_module(package), stem, module)


class _OldModulesFinder:
    """Finds and loads modules by their old names. Below `nodes` it comes last, since a user may have such a module."""

    def find_spec(self, name: str, _path: Any = None, _target: Any = None) -> ModuleSpec | None:
        """Say that an old name can be loaded."""
        return ModuleSpec(name, _OldModulesFinder()) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Load the module by its name of today, and remember its spec."""
        module = importlib.import_module(MOVED[spec.name])
        self._spec = module.__spec__
        if spec.name in MOVED_NAMES:
            lend_names(module.__name__, MOVED_NAMES[spec.name])
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's spec, which `import` has replaced by that of the old name."""
        assert module.__spec__ is not None
        old_name = module.__spec__.name
        module.__spec__ = self._spec
        if hasattr(module, "__path__"):
            lend_names(old_name, {})  # for `from OLD.PACKAGE import OLD_MODULE`

    def get_code(self, name: str) -> CodeType:
        """Return the program for `python -m OLD.NAME`."""
        return compile(f"import runpy; runpy.run_module({MOVED[name]!r}, run_name='__main__')", name, "exec")
