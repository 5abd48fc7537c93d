"""Notices that a stored `dict` lacks the keys that its `TypedDict` declares now. Pure.

A stored `dict` names no class, so only a declared type can say which keys the dict should have. But Python does not
enforce annotations, and unchanged code with a sloppy annotation must go on working. So the result of `keys_in` is
stored with a value, and `key_misfit` is called only when that result has changed.
"""

from __future__ import annotations

import typing
from collections.abc import Collection, Iterable, Mapping
from typing import Any, TypeAlias

from zactor.values.types.classes import field_names
from zactor.values.types.comparing import fits
from zactor.values.types.shapes import (
    Ref,
    arms_of,
    class_of,
    is_model,
    is_required_key,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    type_text,
)
from zactor.values.types.type_descriptions import TYPES_MAX, known_types_of

DeclaredKeys: TypeAlias = dict[str, dict[str, tuple[str, bool]]]
"""By the name of a `TypedDict`, and then by key: the text of the key's type, and whether the key is required."""

_KEEP_BOTH = "declare the old keys and the new ones as `NotRequired`, and handle both"


def keys_in(annotation: Any) -> DeclaredKeys:
    """Describe the keys of each `TypedDict` within a type. The search does not enter the fields of other classes."""
    found: DeclaredKeys = {}
    seen: list[Any] = []
    waiting = [annotation]
    while waiting and len(seen) < TYPES_MAX:
        try:
            kind = resolved(waiting.pop())
        except Exception:  # noqa: S112 - the value of an alias may be any expression
            continue
        if kind in seen or class_of(kind) in (Ref, typing.Literal):
            continue
        seen.append(kind)
        waiting += _arguments_of(kind)
        if is_typed_dict(class_of(kind)):
            found.setdefault(type_text(kind), {}).update(_own_keys(kind))
            waiting += known_types_of(kind).values()
    return found


def key_misfit(annotation: Any, value: Any, old: DeclaredKeys, *, may_have_more: bool = False) -> str:
    """Return why a value does not have the keys that its type declares, or "" if it has them.

    The text is the rest of a sentence about the value: "is stored without the key ...". A key whose declaration is the
    same in `old` is not checked. With `may_have_more`, an undeclared key counts only if a declared key is absent, since
    that looks like a rename.
    """
    if not keys_in(annotation):
        return ""
    return _KeyCheck(old, may_have_more=may_have_more).misfit(annotation, value)


def may_fit(annotation: Any, value: Any) -> bool:
    """Return whether a value has a type, as `fits` does; True if a part of the type exists only for type checkers."""
    try:
        return fits(annotation, value)
    except (NameError, TypeError, AttributeError):
        return True


class _KeyCheck:
    """Goes through a value and its type together. Each method returns the text for the first wrong key, or ""."""

    def __init__(self, old: DeclaredKeys, *, may_have_more: bool) -> None:
        self._old = old
        self._may_have_more = may_have_more

    def misfit(self, annotation: Any, value: Any) -> str:
        kind = resolved(annotation)
        own = class_of(kind)
        if len(arms := arms_of(kind)) > 1:
            fitting = [arm for arm in arms if may_fit(arm, value)]
            suitable = fitting or [arm for arm in arms if keys_in(arm)]
            found = [self.misfit(arm, value) for arm in suitable]
            return found[0] if found and all(found) else ""  # one type without a wrong key is enough
        if is_typed_dict(own):
            return self._of_dict(kind, value) if isinstance(value, dict) else ""
        if not (isinstance(own, type) and _arguments_of(kind)):  # the shape of a class has the keys in its fields
            return ""
        if field_names(own) is not None:
            return self._first((part, getattr(value, name, None)) for name, part in known_types_of(kind).items())
        if isinstance(value, Mapping):
            _, item_type = pair_types(kind)
            return self._first((item_type, each) for each in value.values())
        if isinstance(value, Collection) and not isinstance(value, str | bytes):
            return self._first(zip(item_types(kind, len(value)), value, strict=False))
        return ""

    def _first(self, parts: Iterable[tuple[Any, Any]]) -> str:
        return next(filter(None, (self.misfit(part, each) for part, each in parts)), "")

    def _of_dict(self, kind: Any, value: dict[Any, Any]) -> str:
        types = known_types_of(kind)
        old = self._old.get(type_text(kind))
        undeclared = [name for name in value if name not in types]
        lost = [name for name in undeclared if old is None or name in old]  # any other was undeclared before, too
        for name, (text, is_required) in _own_keys(kind).items():
            old_text, was_required = (old or {}).get(name, ("", False))
            if name in value:
                if text != old_text and not may_fit(types[name], value[name]):
                    stored = type(value[name]).__name__.replace("NoneType", "None")
                    both = f"{stored} | {text}".replace("NoneType", "None")
                    return f"is stored with {stored} for the key {name!r}: let the type of that key be {both}"
            elif (is_required and not was_required) or (lost and self._may_have_more):
                return f"is stored without the key {name!r}: {_KEEP_BOTH}"
        if lost and not self._may_have_more:
            return f"is stored with the key {lost[0]!r}, which {type_text(kind)} does not have any more: {_KEEP_BOTH}"
        return self._first((part, value[name]) for name, part in types.items() if name in value)


def _arguments_of(kind: Any) -> tuple[Any, ...]:
    """Return the arguments of a generic type. A pydantic model keeps its arguments in its own metadata."""
    return tuple(kind.__pydantic_generic_metadata__["args"]) if is_model(kind) else typing.get_args(kind)


def _own_keys(kind: Any) -> dict[str, tuple[str, bool]]:
    own = class_of(kind)
    return {name: (type_text(part), is_required_key(own, name, part)) for name, part in known_types_of(kind).items()}
