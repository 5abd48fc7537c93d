"""Finds a database, a socket or a writable file that a user's module holds open, as after `DB = connect(...)`.

To use such an object raises no audit event, so the guard of `effects.py` could not stop the call. The search follows
references from a module to its variables and to the user's other modules. It enters no module of a library.
"""

from __future__ import annotations

import fcntl
import linecache
import logging
import os
import re
import stat
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from zactor.errors import is_own_file
from zactor.sim.guards.effects import LOGGERS, EffectGuard
from zactor.sim.guards.escapes import is_users_file
from zactor.system.files import open_handles, path_of
from zactor.system.introspection.heap import objects_of, parts_of
from zactor.topology.plugins import registry

_NOT_ENTERED = (*LOGGERS, "asyncio.", "_pytest.", "zactor.testing.")
"""The objects of these modules hold logs, the sockets that wake a loop, and all that a test uses."""


def held_open(guard: EffectGuard, roots: Iterable[type | ModuleType]) -> str:
    """Return the text of an escape if the user's modules that the roots reach hold something open; or ""."""
    for value, file, name in _reached(list(roots)):
        try:
            what, path = _resource_of(value)
        except Exception:  # noqa: S112 - it is closed, or has no descriptor
            continue
        if what and not (path and guard.allows(path)):
            assignment = re.compile(rf"\b{re.escape(name)}\b[^=(]*=")
            line = next(
                (number for number, text in enumerate(linecache.getlines(file), 1) if assignment.search(text)), 1
            )
            return guard.refusal(f"{file}:{line}: the variable {name}", f"{what} since its import", is_file=bool(path))
    return ""


def modules_in(folder: str) -> list[ModuleType]:
    """Return the modules in a folder that the registry has imported, such as those of state machines."""
    modules = (sys.modules[name] for name in sorted(registry.imported_modules & sys.modules.keys()))
    return [each for each in modules if _file_of(each).startswith(folder + os.sep) and is_users_file(_file_of(each))]


def _file_of(module: object) -> str:
    return (vars(module).get("__file__") or "") if type(module) is ModuleType else ""


def _reached(roots: list[type | ModuleType]) -> Iterator[tuple[Any, str, str]]:
    """Yield each object that may be open, with the file and the name of the nearest variable that leads to it."""
    packages = {each.__module__.partition(".")[0] for each in roots if isinstance(each, type)}  # they may be installed

    def is_entered(module: object) -> bool:
        file = _file_of(module)
        is_users = bool(file) and (is_users_file(file) or vars(module)["__name__"].partition(".")[0] in packages)
        return is_users and not is_own_file(file)

    waiting: list[tuple[Any, str, str]] = [(each, "", "") for each in roots]
    seen: set[int] = set()
    while waiting:
        value, file, name = waiting.pop()
        kind = type(value)
        if id(value) in seen or kind is FrameType or f"{kind.__module__}.".startswith(_NOT_ENTERED):
            continue
        seen.add(id(value))
        parts: list[Any] = []
        if issubclass(kind, ModuleType | type):
            module = value if issubclass(kind, ModuleType) else sys.modules.get(str(value.__module__))
            # Of a test's module, only those variables count that the code of its actors names.
            if is_entered(module) and "@pytest_ar" not in vars(value):
                variables = [(key, part) for key, part in vars(value).items() if not key.startswith("__")]
                waiting += ((part, _file_of(module), key) for key, part in reversed(variables))
                parts = [module, *(() if value is module else value.__bases__)]
        elif kind is FunctionType:
            parts = [value.__defaults__, value.__kwdefaults__, value.__closure__, vars(value)]
            if is_entered(module := sys.modules.get(value.__module__)):
                names = _names_in(value.__code__)
                parts += (module, *map(sys.modules.get, names))  # it may import a module when it is called
                waiting += ((value.__globals__.get(key), _file_of(module), key) for key in names)
        else:
            if kind.__module__ != "builtins":
                yield value, file, name
            parts = parts_of(value)
        waiting += ((part, file, name) for part in parts if type(part) not in (str, int, float, bytes))


def _names_in(code: CodeType) -> list[str]:
    return [*code.co_names, *(name for each in code.co_consts if type(each) is CodeType for name in _names_in(each))]


def _resource_of(value: Any) -> tuple[str, str]:
    """Return the description of what an object can change, or "", and the path if that is a file."""
    kinds = {f"{each.__module__}.{each.__name__}" for each in type(value).__mro__}
    if "sqlite3.Connection" in kinds:
        cursor = value.cursor()
        cursor.row_factory = None
        paths = [os.fsdecode(row[2]) for row in cursor.execute("pragma database_list") if row[2]]
        written = [each for each in paths if any(path_of(fd) == each for fd in _writable_descriptors())]
        return (f"the database {written[0]!r}", written[0]) if written else ("", "")
    if not kinds.isdisjoint(("_dbm.dbm", "_gdbm.gdbm")):
        return "a database of dbm", ""
    if "multiprocessing.process.BaseProcess" in kinds and value.is_alive():
        return "another process", ""
    if not hasattr(type(value), "fileno") or (descriptor := value.fileno()) <= 2:
        return "", ""
    found = os.fstat(descriptor)
    if stat.S_ISSOCK(found.st_mode) or "zmq.sugar.socket.Socket" in kinds:
        return "a socket", ""
    if stat.S_ISREG(found.st_mode) and found.st_nlink and descriptor in {*_writable_descriptors()} - {*_of_logs()}:
        return f"the file {path_of(descriptor)!r}", path_of(descriptor)
    return "", ""


def _writable_descriptors() -> Iterator[int]:
    for descriptor in open_handles():
        with suppress(OSError):  # that of the listing itself
            if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE:
                yield descriptor


def _of_logs() -> Iterator[int]:
    """Yield the descriptors of the files that the objects of logging libraries write."""
    for each in objects_of((object,)):
        if issubclass(type(each), logging.Handler) or f"{type(each).__module__}.".startswith(LOGGERS):
            for value in getattr(each, "__dict__", {}).values():
                with suppress(Exception):  # most attributes are no files
                    yield type(value).fileno(value)
