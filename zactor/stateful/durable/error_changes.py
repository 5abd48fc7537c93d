"""Fits a stored exception to the present classes. `stored_errors.py` describes the stored form. Pure.

If a renamed class came back as a base class, a replay would take another `except` branch. So a class with a stored
shape must still be found by name, or the new code is refused. A class without a shape was not found at the time of
storing either, and still becomes the nearest base. The values in an exception follow `zactor.values.changes`.
"""

from __future__ import annotations

import contextlib

from zactor.errors import Failure, plugin_name
from zactor.stateful.durable.stored_errors import StoredError
from zactor.values.changes import Migration, ShapeMismatch, classes_named_in
from zactor.values.classes import class_named, is_shipped, without_imports
from zactor.values.stored import ValueWriter, loads, refuse


class _InnerError:
    """A stored exception within an argument or an attribute of another one."""

    def __init__(self, content: bytes) -> None:
        self.content = content


def classes_of_error(content: bytes) -> set[type]:
    """Return the classes that a stored exception needs, also for inner exceptions and for values."""
    stored = StoredError.read(content)
    found = classes_named_in(content)
    with without_imports():
        kind = class_named(*stored.classes[0])
    if kind is not None and kind.__module__ != "builtins":
        found.add(kind)
    for part in filter(None, (*stored.arguments, *stored.attributes.values())):
        loads(part, lambda inner: found.update(classes_of_error(inner)), for_people=True)
    return found


def migrated_error(content: bytes, migration: Migration) -> bytes:
    """Return a stored exception with the present names. Raises ValueError if the class is gone, or a value is lost."""
    stored = StoredError.read(content)
    module, name = stored.classes[0]
    kind = _present_class(module, name, stored.wire)
    if kind is None and (module, name) in migration.old_classes():
        raise _lost(module, name)
    if kind is not None and (kind.__module__, kind.__qualname__) != (module, name):
        classes = [(each.__module__, each.__qualname__) for each in kind.__mro__ if issubclass(each, BaseException)]
        stored = stored._replace(classes=classes, wire=kind.wire if issubclass(kind, Failure) else "")
    arguments = [_migrated_part(each, migration) for each in stored.arguments]
    attributes = {name: _migrated_part(each, migration) for name, each in stored.attributes.items()}
    return stored._replace(arguments=arguments, attributes=attributes).encoded()


def classes_of_failure(wire: str, error: bytes) -> set[type]:
    """Return the classes that the failure of an ask needs. `error` is the whole stored exception, or b""."""
    found = classes_of_error(error) if error else set()
    kind = Failure.by_wire.get(wire)
    if kind is not None and not is_shipped(kind) and class_named(kind.__module__, kind.__qualname__) is kind:
        found.add(kind)
    return found


def migrated_wire(wire: str, migration: Migration) -> str:
    """Return the present wire name of a failure. Raises ValueError if the class is gone."""
    for module, name in migration.old_classes():
        _, _, stem = module.rpartition(".")
        if wire in (f"{plugin_name(module)}.{name}", f"{stem}.{name}"):
            kind = _present_class(module, name, wire)
            if kind is None or not issubclass(kind, Failure):
                raise _lost(module, name)
            return kind.wire
    return wire


def _lost(module: str, name: str) -> ShapeMismatch:
    hint = f"keep that name there, as in {name} = NewName, or by an import"
    return ShapeMismatch(f"the exception {name} is stored, and {module} has no such class any more: {hint}")


def _present_class(module: str, name: str, wire: str) -> type[BaseException] | None:
    """Return the class of an exception. A failure that has moved within a package is found by wire name."""
    kind: type | None = None
    with contextlib.suppress(Exception):  # the module does not import
        kind = class_named(module, name)
    moved = Failure.by_wire.get(wire)
    if kind is None and moved is not None and moved.wire == wire:
        kind = class_named(moved.__module__, moved.__qualname__)
    return kind if kind is not None and issubclass(kind, BaseException) else None


def _migrated_part(part: bytes, migration: Migration) -> bytes:
    if not part:
        return part

    def content_of(inner: object) -> bytes:
        return migrated_error(inner.content, migration) if isinstance(inner, _InnerError) else refuse(inner)

    return ValueWriter(content_of).dumps(migration.read(part, _InnerError))
