"""Finds the function in a member of a class, for code that reads what the methods of an actor do."""

from __future__ import annotations

from typing import Any


class FunctionHolder:
    """The base of a descriptor that stands in a class's body in place of a function, as that of `@method` does."""

    function: Any


def function_in(member: Any) -> Any:
    """Return the function of a `FunctionHolder`. Any other member is returned unchanged."""
    # Not `isinstance`, which asks a proxy for its `__class__`.
    return member.function if issubclass(type(member), FunctionHolder) else member
