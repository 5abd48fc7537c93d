"""Finds all modules of zactor and of its kinds, and their classes that can be stored."""

from __future__ import annotations

import dataclasses
import enum
import functools
import importlib
import pkgutil
from collections.abc import Iterator
from types import ModuleType

import msgspec

import nodes
import zactor

STORABLE = (BaseException, enum.Enum, msgspec.Struct, zactor.Actor)  # a recording names the class of each actor
STANDARD = (str, int, float, bytes, bytearray, tuple, list, set, frozenset, dict)


@functools.cache
def own_modules() -> list[ModuleType]:
    return [
        importlib.import_module(found.name)
        for package in (zactor, nodes)
        for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
        if "-" not in found.name  # compiled files
        if found.name != "zactor.launchers.backup.sftp"  # it needs paramiko, and has no class that can be stored
    ]


def classes_in(holder: ModuleType | type, module: str, prefix: str = "") -> Iterator[type]:
    for name, each in list(vars(holder).items()):
        if isinstance(each, type) and (each.__module__, each.__qualname__) == (module, f"{prefix}{name}"):
            yield each
            yield from classes_in(each, module, f"{each.__qualname__}.")


def storable_classes() -> list[type]:
    return [
        kind
        for module in own_modules()
        for kind in classes_in(module, module.__name__)
        if issubclass(kind, STORABLE + STANDARD) or dataclasses.is_dataclass(kind) or hasattr(kind, "model_fields")
    ]
