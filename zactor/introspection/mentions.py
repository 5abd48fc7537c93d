"""Answers "does the code of this class mention a name?", from the names that its compiled functions hold."""

from __future__ import annotations

import inspect
import sys
from types import CodeType

from zactor.introspection.members import function_in


def code_names(kind: type, names: frozenset[str]) -> bool:
    """Return whether a method of a class, or a function of the class's module, has one of these names in its code.

    A use in another module, or by `getattr`, is not seen.
    """
    own = [base for base in kind.__mro__ if not base.__module__.startswith("zactor.")]
    holders = (*own, *filter(None, (sys.modules.get(base.__module__) for base in own)))
    members = (function_in(each) for holder in holders for each in vars(holder).values())
    functions = (inspect.unwrap(each) for each in members if inspect.isfunction(each))
    return any(not names.isdisjoint(names_in(each.__code__)) for each in functions if inspect.isfunction(each))


def names_in(code: CodeType) -> set[str]:
    """Return the names of the attributes and globals in some code, with those in its inner functions."""
    inner = (names_in(each) for each in code.co_consts if isinstance(each, CodeType))
    return set(code.co_names).union(*inner)
