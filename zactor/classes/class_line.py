"""Checks the options in the `class` line of an actor, and refuses one that stands in the body of the class instead."""

from __future__ import annotations

import inspect
from collections.abc import Iterable
from typing import Any

from zactor.classes.methods import classes_of
from zactor.system.introspection.bytecode import code_of, uses_of
from zactor.values.types.class_options import option_in_body, unknown_option

DURABLE_OPTIONS = ("keyed", "version", "snapshot_bytes", "feed_items")
"""The options that a class may have beside `durable=True`."""


def refused_option(kind: type, options: Iterable[str]) -> TypeError | None:
    """Return the error for the first option that no `__init_subclass__` of a user's base names, if there is one."""
    hooks = [vars(base)["__init_subclass__"] for base in classes_of(kind) if "__init_subclass__" in vars(base)]
    taken = {name for hook in hooks for name in inspect.signature(getattr(hook, "__func__", hook)).parameters}
    name = next((name for name in options if name not in taken), None)
    return None if name is None else unknown_option(f"class {kind.__name__}", name, ("durable", *DURABLE_OPTIONS))


def check_body(kind: type, durability: Any) -> None:
    """Raise TypeError for `durable = True` and the like in the body of a class.

    A number or a setting with such a name is the user's own if a method uses it.
    `durability` has the options that the class really has, and is None for a plain class.
    """
    found = {name: inspect.getattr_static(kind, name, None) for name in ("durable", *DURABLE_OPTIONS)}
    if durability is None:
        idle = {name: True for name in ("durable", "keyed") if found[name] is True}
    else:
        idle = {"keyed": True} if found["keyed"] is True and not durability.is_keyed else {}
        for name in ("version", "snapshot_bytes", "feed_items"):
            if found[name].__class__ is int and found[name] != getattr(durability, name):
                idle[name] = found[name]
    for name, value in idle.items():
        is_setting = any(name in inspect.get_annotations(owner) for owner in classes_of(kind))
        if (value is True and not is_setting) or not _is_used(kind, name):
            base = kind.__bases__[0].__name__
            raise option_in_body(kind, name, value, base if name == "durable" else f"{base}, durable=True")


def _is_used(kind: type, name: str) -> bool:
    codes = (code_of(member) for owner in classes_of(kind) for member in vars(owner).values())
    methods = (code for code in codes if code is not None and code.co_argcount)
    return any(any(uses_of({name: None}.keys(), code, code.co_varnames[0])) for code in methods)
