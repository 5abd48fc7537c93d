"""Reads the globals of users' modules, which may be `lazy` imports from Python 3.15 on.

Such a global is a placeholder until its first use. A run that has made its steps has used it, and a replay after a
crash has not. So whoever looks at the dict of a module would see two things for the same code.
"""

from __future__ import annotations

import types
from typing import Any

LAZY_IMPORT: Any = getattr(types, "LazyImportType", None)
"""The class of the placeholders, or None in an older Python. A hot path compares with it before it calls."""


def imported(value: Any) -> Any:
    """Return a value from the dict of a module. If it is a lazy import, make that import now."""
    if type(value) is not LAZY_IMPORT:
        return value
    try:
        return value.resolve()
    except Exception:  # the user's code gets this error where it uses the name
        return value


def imported_submodule(package: object, name: str, default: Any) -> Any:
    """Return a module that `lazy import package.name` has promised, which no dict shows before its first use."""
    if LAZY_IMPORT is None or type(package) is not types.ModuleType or "__getattr__" in vars(package):
        return default
    try:
        return getattr(package, name, default)
    except Exception:  # as in `imported`
        return default
