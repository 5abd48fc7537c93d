"""Decides which thread reads a plain input of `map`, unless the caller says so.

No thread is right for all inputs. The caller's thread cannot yield answers while the input blocks in it. Another thread
breaks a cursor of sqlite3, and leaves a transaction of Django. So the caller's thread is the default, and an input gets
its own only if it visibly waits for others and uses nothing that is tied to a thread. To find out, this module looks at
the objects that the input refers to, a few steps deep. It calls none of them.
"""

from __future__ import annotations

import asyncio
import builtins
import dis
import gc
import io
import os
import signal
import sys
import threading
import time
import types
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

OBJECTS_MAX = 2000
DEPTH_MAX = 8
PARTS_MAX = 50
"""Bounds of the search: all objects, the steps from the input, and the parts of one object."""

_EXAMPLES: tuple[Iterable[Any], ...] = ([], (), range(0), set(), {}, {}.values(), deque())
_COLLECTIONS = tuple({type(iter(each)) for each in _EXAMPLES})

_WAITING_TYPES = (threading.Barrier, threading.Condition, threading.Event, threading.Semaphore, threading.Thread)
_WAITING_FUNCTIONS = (time.sleep, input, os.read, os.waitpid, os.popen)
_WAITING_NAMES = frozenset(("accept", "acquire", "poll", "recv", "sleep", "subscribe", "wait"))
"""Methods that wait in any library, if the user's own code calls them."""

_WAITING_MODULES = (
    "_queue.", "_socket.", "concurrent.futures.", "http.client.", "multiprocessing.", "queue.", "select.", "selectors.",
    "socket.", "subprocess.", "urllib.request.",
    "boto3.", "botocore.", "grpc.", "httpx.", "kafka.", "redis.", "requests.", "urllib3.", "websockets.sync.", "zmq.",
    "zactor.clients.streams.",
)  # fmt: skip

_TIED_FUNCTIONS = (threading.current_thread, threading.get_ident, signal.signal, signal.alarm, asyncio.get_running_loop)
_TIED_METHODS = frozenset(("fetchone", "rollback"))
"""Any cursor or connection of a database has one (PEP 249). The body of the caller's loop may use it, too."""

_TIED_MODULES = (
    "_asyncio.", "_sqlite3.", "asyncio.", "sqlite3.", "tkinter.",
    "asgiref.", "django.", "greenlet.", "peewee.", "pika.", "playwright.", "sqlalchemy.", "torch.",
    "zactor.clients.aio.",
)  # fmt: skip

_IMPORT = dis.opmap["IMPORT_NAME"]


def is_collection(messages: Iterator[Any]) -> bool:
    """Return whether an iterator of messages goes over a list or the like, and so never blocks."""
    return isinstance(messages, _COLLECTIONS)


def waits_for_others(messages: Iterator[Any]) -> bool:
    """Return whether an iterator of messages may block, and can run in another thread.

    This is judged by the objects that it refers to: one must wait, and none may be tied to the caller's thread.
    """
    if is_collection(messages):
        return False
    search = _InputSearch(messages)
    search.run()
    return search.waits and not search.is_tied


class _InputSearch:
    """Visits the objects that an iterator would use, the nearest first, to find any that block or need their thread.

    Of a module, and of a user's class, only those members count whose names the visited code has.
    """

    def __init__(self, messages: Iterator[Any]) -> None:
        self.waits = False
        self.is_tied = False
        self._seen: dict[int, Any] = {id(messages): messages}  # keeps each object alive, so no id is used twice
        self._due: deque[tuple[Any, int]] = deque([(messages, 0)])
        self._names = dict.fromkeys(("__call__", "__getitem__", "__init__", "__iter__", "__next__"))
        self._namespaces: list[Mapping[str, Any]] = []  # code that is visited later may name more of their members

    def run(self) -> None:
        """Visit the objects, and set `waits` if any may block. Stop at one that works only in the caller's thread."""
        while self._due and not self.is_tied:
            value, depth = self._due.popleft()
            if _is_tied(value):
                self.is_tied = True
            elif _waits(value):
                self.waits = True
            elif depth < DEPTH_MAX:
                self._plan(self._parts_of(value), depth + 1)

    def _plan(self, parts: list[Any], depth: int) -> None:
        for part in parts:
            is_scalar = issubclass(type(part), str | bytes | int | float | types.CodeType)
            if not is_scalar and id(part) not in self._seen and len(self._seen) < OBJECTS_MAX:
                self._seen[id(part)] = part
                self._due.append((part, depth))

    def _parts_of(self, value: Any) -> list[Any]:
        kind = type(value)  # not by `isinstance`, which would wake up a lazy object
        if kind is types.GeneratorType:
            return [] if value.gi_frame is None else self._used_by_frame(value.gi_frame)
        if issubclass(kind, types.ModuleType):
            return self._named_members(vars(value)) if kind is types.ModuleType else []
        module = _module_of(value)
        if module.startswith(("zactor.", "logging")):
            return []
        if issubclass(kind, type):
            return [*self._named_members(vars(value)), *value.__bases__] if _is_users(module) else []
        if kind is types.FunctionType:
            if _is_standard(module):  # it has locks and events for its own use
                return []
            cells = [part for cell in value.__closure__ or () for part in gc.get_referents(cell)]
            return [*cells, *(value.__defaults__ or ()), *self._used_by_code(value.__code__, value.__globals__)]
        return [kind, getattr(kind, "__next__", None), *gc.get_referents(value)[:PARTS_MAX]]

    def _used_by_frame(self, frame: types.FrameType) -> list[Any]:
        module = frame.f_globals.get("__name__", "")
        if module == "zactor.clients.blocking_map":  # the answers of another `map`, which reads its own input
            self.waits = True
            self.is_tied = frame.f_locals["in_thread"] is False
            return [frame.f_locals["messages"]]  # this name and "in_thread" are parameters of `blocking_map`
        if f"{module}.".startswith(_WAITING_MODULES):
            self.waits = True
            return []
        if module.startswith("zactor."):
            return []
        return [*frame.f_locals.values(), *self._used_by_code(frame.f_code, frame.f_globals)]

    def _used_by_code(self, code: types.CodeType, module: dict[str, Any]) -> list[Any]:
        """Return the globals, the imported modules and the members that some code names, with its inner functions."""
        if _is_users(module.get("__name__", "")) and not _WAITING_NAMES.isdisjoint(code.co_names):
            self.waits = True
        used = [module.get(name, vars(builtins).get(name)) for name in code.co_names]
        used += [members[name] for members in self._namespaces for name in code.co_names if name in members]
        self._names.update(dict.fromkeys(code.co_names))
        for name in _imported_by(code):
            self.waits = self.waits or f"{name}.".startswith(_WAITING_MODULES)
            used.append(sys.modules.get(name))
        for inner in code.co_consts:
            if isinstance(inner, types.CodeType):
                used += self._used_by_code(inner, module)
        return used

    def _named_members(self, members: Mapping[str, Any]) -> list[Any]:
        self._namespaces.append(members)
        return [members[name] for name in self._names if name in members]


def _imported_by(code: types.CodeType) -> list[str]:
    if _IMPORT not in code.co_code[::2]:  # each second byte is an opcode; this spares most code the disassembly
        return []
    return [each.argval for each in dis.get_instructions(code) if each.opcode == _IMPORT]


def _is_standard(module: str) -> bool:
    return module.partition(".")[0] in sys.stdlib_module_names


def _is_users(module: str) -> bool:
    """Return whether a module is neither Python's nor an installed library."""
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return not _is_standard(module) and "-packages/" not in file


def _module_of(value: Any) -> str:
    """Return the module of a class or a function, or that of the class of any other value."""
    kind = type(value)
    owner = value if issubclass(kind, type | types.FunctionType | types.BuiltinFunctionType) else kind
    return str(getattr(owner, "__module__", ""))


def _classes_of(value: Any) -> tuple[type, ...]:
    """Return a class with its bases, or those of the class of any other value."""
    kind: type = value if issubclass(type(value), type) else type(value)
    return kind.__mro__


def _is_from(modules: tuple[str, ...], value: Any) -> bool:
    return any(f"{_module_of(each)}.".startswith(modules) for each in (value, *_classes_of(value)))


def _is_tied(value: Any) -> bool:
    if any(value is function for function in _TIED_FUNCTIONS):
        return True
    if _is_from(_TIED_MODULES, value):
        return type(value) is not types.BuiltinFunctionType  # `sqlite3.connect`: the input opens its own connection
    if issubclass(type(value), threading.local):
        return True
    return any(name in vars(kind) for kind in type(value).__mro__ for name in _TIED_METHODS)


def _waits(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, io.TextIOWrapper | io.BufferedReader | io.BufferedRWPair | io.FileIO):
        try:
            return bool(value.readable() and not value.seekable())  # a pipe or a terminal
        except ValueError:  # it is closed or detached
            return False
    if kind.__module__ == "zactor.clients.blocking":
        return hasattr(kind, "__next__")  # a subscription or a watch
    if issubclass(kind, _WAITING_TYPES) or _is_from(_WAITING_MODULES, value):
        return True
    return any(value is function for function in _WAITING_FUNCTIONS)
