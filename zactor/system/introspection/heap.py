"""Asks Python's garbage collector which objects exist, what they refer to, and which mapping a view shows."""

from __future__ import annotations

import gc
from types import MappingProxyType
from typing import Any


def objects_of(classes: tuple[type, ...]) -> list[Any]:
    """Return all objects of these classes and their subclasses. Objects from before `gc.freeze` are not seen."""
    objects = gc.get_objects()
    kinds = {kind for kind in set(map(type, objects)) if issubclass(kind, classes)}
    return [each for each in objects if type(each) in kinds]


def parts_of(value: object) -> list[Any]:
    """Return the objects to which a value refers directly, without running any of its code."""
    return gc.get_referents(value)


def mapping_behind(view: MappingProxyType[Any, Any]) -> Any:
    """Return the mapping that a read-only view shows, such as the attributes of a class of C."""
    (mapping,) = gc.get_referents(view)
    return mapping
