"""Finds the function in a member of a class, and the values in a closure."""

from __future__ import annotations

import contextlib
from typing import Any


class FunctionHolder:
    """The base of a descriptor that stands in a class's body in place of a function, as that of `@method` does."""

    function: Any


def function_in(member: Any) -> Any:
    """Return the function of a `FunctionHolder`. Any other member is returned unchanged."""
    # Not `isinstance`, which asks a proxy for its `__class__`.
    return member.function if issubclass(type(member), FunctionHolder) else member


def closure_of(function: Any) -> dict[str, Any]:
    """Return the variables in the closure of a function that have a value."""
    values = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # the variable has no value yet
            values[name] = cell.cell_contents
    return values
