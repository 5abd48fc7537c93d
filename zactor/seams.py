"""A `Seam` is a typed question of the core that a plugin answers, such as "how does a class become durable?".

The core declares the seam beside the code that asks, with a protocol or the type of a function:

    DURABLE_CLASSES: Seam[MakeDurable] = Seam("durable_classes")

A plugin names its provider in a table, as it does with `COMMANDS`, and marks the provider for the type checker:

    SEAMS = {"durable_classes": "zactor.stateful.durable.kinds:make_durable"}

The first question imports the plugin. So the core asks only when it has met something that needs the plugin, such as a
class with `durable=True`. A process with plain actors then never loads the platform.
"""

from __future__ import annotations

import importlib
from types import ModuleType
from typing import Generic, TypeVar

from zactor.errors import UserError
from zactor.seams import shipped

T = TypeVar("T")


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
        for plugin in filter(None, map(_installed, shipped.PLUGINS)):
            module, _, attribute = vars(plugin).get("SEAMS", {}).get(self.name, "").partition(":")
            if module and (found := _installed(module)) is not None:
                provider: T = getattr(found, attribute)
                return provider
        return None


def missing_platform(needed_by: str) -> UserError:
    """Return the error for something that needs the platform, in an installation without the platform."""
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
