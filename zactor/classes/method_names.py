"""The names of an actor's `@method`s: an override keeps its message, and a name that is taken is refused.

The name of a handler with `@on` is free. That of a `@method` is also an attribute that callers and `self` use.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection
from types import CodeType
from typing import Any

from zactor.classes.callables import is_async, is_marked, is_method, layers_of, place_of
from zactor.classes.method_messages import MessageMethod, MessageOptions, overridden_method
from zactor.classes.methods import OWN_MODULES, classes_of
from zactor.introspection.bytecode import calls_with, code_of, uses_of
from zactor.values.hints import written_annotations


def bind_overrides(kind: type) -> None:
    """Make a `@method` of each plain method that overrides one, so that `Subclass.add` is the message, too."""
    for name in _method_names(kind):
        member = inspect.getattr_static(kind, name)
        overridden = overridden_method(kind, name)
        if type(member) is MessageMethod or overridden is None or not is_method(member) or is_marked(member):
            continue
        layers = layers_of(member, name)
        if any(type(each) is MessageMethod for each in layers):
            continue  # `handlers.py` refuses a decorator above `@method`
        may_wait = any(map(is_async, layers))
        interleave = overridden.interleave and may_wait
        concurrency = overridden.concurrency if may_wait else None
        bound = MessageMethod(member, MessageOptions(), interleave=interleave, concurrency=concurrency)
        bound.__set_name__(kind, name)
        setattr(kind, name, bound)


def check_method_names(kind: type, yielding: Collection[str]) -> None:
    """Raise TypeError for a `@method` with the name of a setting, an attribute, or a method of `Actor`.

    The methods of `Actor` in `yielding` leave their names to users.
    """
    names = _method_names(kind)
    if not names:
        return
    own = classes_of(kind)
    _check_calls_by_class(own, names)
    ours = [base for base in kind.__mro__ if base.__module__ in OWN_MODULES]
    assigned = _assignments(own, names)
    for name, member in names.items():
        holder = next((base for base in ours if name in vars(base) or name in written_annotations(base)), None)
        if holder is not None and name not in yielding:
            taken = f"{holder.__name__}.{name} is zactor's own"
        elif any(name in written_annotations(base) for base in own):
            taken = "a setting or a link has that name"
        elif name in assigned:
            taken = f"line {assigned[name]} assigns self.{name}"
        else:
            continue
        where = f"{place_of(member.function)}: {kind.__name__}.{name}"
        raise TypeError(f"{where} has @method, but {taken}; choose another name for one of them")


def _method_names(kind: type) -> dict[str, MessageMethod]:
    members = (each for owner in classes_of(kind) for each in vars(owner).items())
    return {name: member for name, member in members if type(member) is MessageMethod}


def _assignments(classes: list[type], names: dict[str, Any]) -> dict[str, int | None]:
    """Return a line for each of these names that a method assigns as an attribute of `self`."""
    uses = (use for code in _codes_of(classes) for use in uses_of(names.keys(), code, code.co_varnames[0]))
    return {use.name: use.line for use in uses if use.is_assigned}


def _check_calls_by_class(classes: list[type], names: dict[str, Any]) -> None:
    """Raise TypeError for `Base.reset(self)`, which would make a message and run nothing."""
    members = ((owner, name, inspect.getattr_static(owner, name, None)) for owner in classes for name in names)
    pairs = {(owner.__name__, name) for owner, name, member in members if type(member) is MessageMethod}
    for code in _codes_of(classes):
        for owner, name, line in calls_with(code.co_varnames[0], pairs, code):
            what = f"{owner}.{name}(...) makes a message, and does not run the method"
            raise TypeError(f"{code.co_filename}:{line}: {what}; write super().{name}(...) or self.{name}(...)")


def _codes_of(classes: list[type]) -> list[CodeType]:
    codes = (code_of(member) for owner in classes for member in vars(owner).values())
    return [code for code in codes if code is not None and code.co_argcount]
