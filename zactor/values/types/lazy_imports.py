"""Reads the globals of users' modules, which may be `lazy` imports from Python 3.15 on.

Such a global is a placeholder until its first use. A workflow that has made its steps has used the global, but a replay
after a crash has not. So code that reads the dict of a module would see two different objects for the same source.
"""

from __future__ import annotations

import types
from typing import Any

LAZY_IMPORT: Any = getattr(types, "LazyImportType", None)
"""The class of the placeholders, or None in an older Python. A hot path compares with it before calling `imported`."""


def imported(value: Any) -> Any:
    """Return the real object for a value from a module's dict: a lazy import is carried out, any other value stays."""
    if type(value) is not LAZY_IMPORT:
        return value
    try:
        return value.resolve()
    except Exception:  # the user's code gets this error where it uses the name
        return value


def imported_submodule(package: object, name: str, default: Any) -> Any:
    """Return the module of `lazy import package.name`, which no dict shows before its first use; else `default`."""
    if LAZY_IMPORT is None or type(package) is not types.ModuleType or "__getattr__" in vars(package):
        return default
    try:
        return getattr(package, name, default)
    except Exception:  # as in `imported`
        return default
