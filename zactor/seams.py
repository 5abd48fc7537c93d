"""A `Seam` is a typed question of the core that a plugin answers, such as "how does a class become durable?".

The core declares the seam beside the code that asks, with a protocol or the type of a function:

    DURABLE_CLASSES: Seam[MakeDurable] = Seam("durable_classes")

A plugin names its provider in a table, as it does with `COMMANDS`, and marks the provider for the type checker:

    SEAMS = {"durable_classes": "zactor.stateful.durable.kinds:make_durable"}

The first question imports the plugin. So the core asks only when it has met something that needs the plugin, such as a
class with `durable=True`. A process with plain actors then never loads the platform.

The public modules offer the names of the platform, too. `lend_names` lets them import each name on its first use.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import PathFinder
from types import ModuleType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:
    from zactor.errors import UserError

PLUGINS = ("zactor.stateful",)
"""The shipped packages with a table `SEAMS`. Each may be missing, and is imported only when a seam is asked."""

T = TypeVar("T")

_lent: dict[str, dict[str, str]] = {}
"""For each public module: the module of each name."""


class Seam(Generic[T]):
    """An extension point with one provider, of the type `T`."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._provider: T | None = None

    def provider(self, provider: T) -> T:
        """Return the argument. A plugin passes its provider through here, so that the type checker compares it."""
        return provider

    def find(self) -> T | None:
        """Return the provider, or None if its plugin is not installed. Any other error of its import is raised."""
        if self._provider is None:
            self._provider = self._load()
        return self._provider

    def get(self, needed_by: str) -> T:
        """Return the provider. Raises `UserError` if there is none, with `needed_by` as the subject of the text."""
        provider = self.find()
        if provider is None:
            raise missing_platform(needed_by)
        return provider

    def _load(self) -> T | None:
        for plugin in filter(None, map(_installed, PLUGINS)):
            module, _, attribute = vars(plugin).get("SEAMS", {}).get(self.name, "").partition(":")
            if module and (found := _installed(module)) is not None:
                provider: T = getattr(found, attribute)
                return provider
        return None


def missing_platform(needed_by: str) -> UserError:
    """Return the error for something that needs the platform, in an installation without the platform."""
    from zactor.errors import UserError  # `import zactor` loads no other module than this one

    missing = "zactor's platform (zactor/stateful and nodes/entities), and this installation lacks it"
    return UserError(f"{needed_by} needs {missing}; install the whole package zactor")


def _installed(module: str) -> ModuleType | None:
    """Import a module. Return None if that module or a package above it is missing."""
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as problem:
        if f"{module}.".startswith(f"{problem.name}."):
            return None
        raise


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
        from zactor.system.support import require_unix

        require_unix()
        if isinstance(problem, ModuleNotFoundError) and problem.name in PLUGINS:
            raise ModuleNotFoundError(str(missing_platform(wanted)), name=problem.name) from None
        raise
