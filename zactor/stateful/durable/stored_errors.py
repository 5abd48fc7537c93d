"""Exceptions as bytes, from which every replay makes the same objects. Pure.

A workflow must take the same `except` branch in each replay, so storing an exception must never fail. Pickle does not
do: many exceptions hold a socket, or have an `__init__` that does not take `args`. So each part is encoded alone, and a
part that cannot be stored is left out.

An exception keeps the class, the `__cause__`, the members of a group, and all storable arguments and attributes. Size
and depth never change a class: the texts of a large exception are cut. `library_errors.py` adds the parts that callers
read from the errors of common libraries.

`StoredError` is the stored form.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import sys
import traceback
import weakref
from collections.abc import Iterator
from types import FunctionType, ModuleType
from typing import Any, NamedTuple, TypeAlias, cast

from zactor.errors import Failure, plugin_name
from zactor.stateful.durable.library_errors import from_library_part, library_part
from zactor.stored_names import stored_name_of
from zactor.values.secrets.secret import Secret
from zactor.values.storing.changes import Migration, ShapeMismatch, classes_named_in
from zactor.values.storing.stored import Unkeepable, ValueWriter, dumps, loads, refuse
from zactor.values.texts.text import readable
from zactor.values.types.classes import (
    attributes_in,
    class_named,
    field_names,
    is_found_by_name,
    is_shipped,
    without_imports,
)

TEXT_LENGTH_MAX = 10_000
"""The most characters that are kept of `str(error)`."""

DEPTH_MAX = 40
"""The most levels of exceptions within exceptions. Each level takes about twelve of Python's 1,000 frames.

A deeper group is flattened, and a longer chain of causes ends here.
"""

CUT = "…"
"""The end of a text that was cut."""

# The attributes that the stored form adds.
_LIBRARY = "$library"  # the parts that libraries make again, by attribute; "" is the exception itself
_CAUSE = "$cause"
_NAME = "$name"  # the name of a class that cannot be found by name
_GENERATED = "$generated"  # the `ClassPath` to such a class


class StoredError(NamedTuple):
    """The stored form of an exception. Each argument and attribute is encoded, and may hold further exceptions."""

    classes: list[tuple[str, str]]  # module and name, up the MRO; the first could be found by name when it was stored
    text: str
    arguments: list[bytes]  # b"" for one that could not be stored
    attributes: dict[str, bytes]
    wire: str  # of a `Failure`, and else ""

    @classmethod
    def read(cls, content: bytes) -> StoredError:
        """Decode the form, but none of its parts. Raises ValueError."""
        return cls(*loads(content))

    def encoded(self) -> bytes:
        """Return the bytes to store."""
        return dumps(tuple(self))


class _Room(NamedTuple):
    """Limits for one exception: the total bytes, the characters of each text, and the members of each group."""

    size: int
    text_length: int
    members: int = 1 << 30
    has_values: bool = True  # False: it keeps only classes and texts


_ROOMS = (
    _Room(256 << 10, 64 << 10),
    _Room(256 << 10, TEXT_LENGTH_MAX),
    _Room(800 << 10, 1_000),
    _Room(800 << 10, 100),
    _Room(800 << 10, 100, members=1_000),
    _Room(800 << 10, 100, members=0, has_values=False),
)
"""The first of these into which an exception fits is taken. An exception is a part of one row, which has 1 MiB."""


class _NoRoom(BaseException):
    """An exception does not fit. This is no `Exception`, or `_part` would swallow the signal."""


class LostClass(NamedTuple):
    """A class that would not be found again, and the base that comes back instead."""

    name: str
    base: str


def stored_error(error: BaseException, lost: list[LostClass] | None = None) -> bytes:
    """Encode any exception. Classes that will come back as a base class are appended to `lost`."""
    for room in _ROOMS:
        writer = _ErrorWriter(room)
        with contextlib.suppress(_NoRoom):
            content = writer.write(error)
            if lost is not None:
                lost += writer.lost
            return content
    return stored_error(RuntimeError(f"{type(error).__name__}: {_text_of(error)}"))  # groups of thousands of classes


class _ErrorWriter:
    """Encodes one exception with all inner exceptions. Raises `_NoRoom`."""

    def __init__(self, room: _Room) -> None:
        self._room = room
        self._within: list[BaseException] = []  # the exceptions that are being written, the outermost first
        self.lost: dict[LostClass, None] = {}
        self._left = room.size
        self._found: dict[type, list[type]] = {}

    def write(self, error: BaseException) -> bytes:
        left = self._left
        self._within.append(error)
        try:
            classes, attributes = self._classes(error)
            arguments = self._arguments(error)
            attributes |= self._attributes(error)
            if error.__cause__ is not None:
                attributes[_CAUSE] = self._part(error.__cause__)
        finally:
            self._within.pop()
        text = _cut(_text_of(error), min(self._room.text_length, TEXT_LENGTH_MAX))
        wire = error.wire if isinstance(error, Failure) and _is_found_by_wire(type(error)) else ""
        storable = {name: each for name, each in attributes.items() if each}
        content = StoredError(classes, text, arguments, storable, wire).encoded()
        self._left = left - len(content)  # from `left`, since `content` includes the inner exceptions
        if self._left < 0:
            raise _NoRoom
        return content

    def _classes(self, error: BaseException) -> tuple[list[tuple[str, str]], dict[str, bytes]]:
        """Return the classes that can be found by name, and the attributes that describe a class that cannot."""
        kind = type(error)
        if "_has_stored_text" in vars(kind):
            (kind,) = kind.__bases__  # the class that `_with_stored_text` has wrapped
        if kind not in self._found:
            self._found[kind] = list(_named_classes(kind))
        found = self._found[kind]
        names = [stored_name_of(each) for each in found]
        if found[0] is kind:
            return names, {}
        attributes = {_NAME: dumps(kind.__name__)}
        if path := path_to(error):
            attributes[_GENERATED] = dumps(path)
        elif not _is_found_by_wire(kind):
            self.lost[LostClass(kind.__qualname__, found[0].__qualname__)] = None
        return names, attributes

    def _arguments(self, error: BaseException) -> list[bytes]:
        values: Any = error.args
        if isinstance(error, BaseExceptionGroup):
            values = error.message, self._members(error)
        elif isinstance(error, OSError):
            _, values, *_ = cast("tuple[Any, ...]", OSError.__reduce__(error))  # with `filename`
        elif not self._room.has_values:
            values = (_text_of(error),)
        values = [Secret.masked(each) if each.__class__ is str else each for each in values]
        return [self._part(each) or self._part(_text_of(each)) for each in values]

    def _members(self, group: BaseExceptionGroup[Any]) -> list[BaseException]:
        """Return the members to store. Beyond the limit, keep one of each class, so each `except*` still matches."""
        members = list(group.exceptions if len(self._within) < DEPTH_MAX else _leaves_of(group))
        members = [each for each in members if not self._is_within(each)] or [RuntimeError(group.message)]
        kept = members[: self._room.members]
        classes = set(map(type, kept))
        others = {type(each): each for each in members[len(kept) :] if type(each) not in classes}
        return [*kept, *others.values()]

    def _attributes(self, error: BaseException) -> dict[str, bytes]:
        kind: type = type(error)
        fields = field_names(kind) or ()  # it may be a dataclass
        values = {name: getattr(error, name) for name in fields if hasattr(error, name)} | attributes_in(error)
        if isinstance(error, ImportError):
            values |= {"name": error.name, "path": error.path}
        if not self._room.has_values:
            values = {}
        size = self._room.text_length
        tried = {name: library_part(value, size) for name, value in {"": error, **values}.items()}
        parts = {name: part for name, part in tried.items() if part}
        attributes = {name: self._part(value) for name, value in values.items() if name not in parts}
        if parts:
            with contextlib.suppress(Unkeepable):
                attributes[_LIBRARY] = dumps(parts)
        return attributes

    def _part(self, value: object) -> bytes:
        """Encode an argument or an attribute. Return b"" for a value that cannot be stored."""
        try:
            return dumps(_with_cut_texts(value, self._room.text_length), self._inner)
        except Exception:
            return b""

    def _inner(self, value: Any) -> bytes:
        if not isinstance(value, BaseException) or self._is_within(value):
            refuse(value)
        if len(self._within) >= DEPTH_MAX and not self._is_member(value):
            refuse(value)
        return self.write(value)

    def _is_within(self, error: BaseException) -> bool:
        return any(each is error for each in self._within)

    def _is_member(self, error: BaseException) -> bool:
        """Return whether an exception may be one of the leaves of the group that is being written."""
        return isinstance(self._within[-1], BaseExceptionGroup) and not isinstance(error, BaseExceptionGroup)


def _named_classes(kind: type) -> Iterator[type]:
    """Yield each class of the MRO that can be found by name, up to the first built-in class."""
    for each in kind.__mro__:
        if issubclass(each, BaseException) and is_found_by_name(each):
            yield each
            if each.__module__ == "builtins":
                return


def _is_found_by_wire(kind: type) -> bool:
    return issubclass(kind, Failure) and issubclass(kind, Failure.by_wire.get(kind.wire, type(None)))


def _leaves_of(group: BaseExceptionGroup[Any]) -> Iterator[BaseException]:
    waiting: list[BaseException] = [group]
    while waiting:
        each = waiting.pop()
        if isinstance(each, BaseExceptionGroup):
            waiting += reversed(each.exceptions)
        else:
            yield each


def _with_cut_texts(value: Any, length: int) -> object:
    kind = value.__class__
    if kind is str:
        return _cut(readable(value), length)
    if kind is bytes:
        return value[:length]
    if kind is list or kind is tuple:
        return kind(_with_cut_texts(each, length) for each in value)
    if kind is dict:
        return {key: _with_cut_texts(each, length) for key, each in value.items()}
    return value


def _cut(text: str, length: int) -> str:
    return text if len(text) <= length else text[:length] + CUT


def _text_of(value: object) -> str:
    try:
        return readable(Secret.masked(str(value)))
    except Exception:
        return type(value).__name__


# --- reading
def error_from(content: bytes) -> BaseException:
    """Return a new exception like the encoded one. If the class is gone, the nearest base stands in."""
    stored = StoredError.read(content)
    made = _library_parts(stored.attributes.pop(_LIBRARY, b""))
    attributes = {}
    for name, part in stored.attributes.items():
        with contextlib.suppress(ValueError):  # its class is gone
            attributes[name] = _read_part(part)
    attributes.pop(_NAME, None)  # only `error_text` reads it
    cause = attributes.pop(_CAUSE, None)
    path = attributes.pop(_GENERATED, ())
    error: BaseException | None = made.pop("", None)
    if error is None:
        own = Failure.by_wire.get(stored.wire) or (path and class_at(path)) or class_named(*stored.classes[0])
        error = _error_of(own, stored, attributes | made)
    if cause is not None:
        error.__cause__ = cause
    return error


def error_text(content: bytes) -> str:
    """Return the name and the text of an encoded exception, without importing the class."""
    stored = StoredError.read(content)
    if _NAME in stored.attributes:
        name = loads(stored.attributes[_NAME])
    else:
        _, qualified_name = stored.classes[0]
        _, _, name = qualified_name.rpartition(".")
    return f"{name}: {stored.text}" if stored.text else str(name)


def _library_parts(content: bytes) -> dict[str, Any]:
    made = {}
    for name, part in loads(content).items() if content else ():
        with contextlib.suppress(Exception):  # the library is gone or has changed
            made[name] = from_library_part(part)
    return made


def _error_of(own: Any, stored: StoredError, attributes: dict[str, Any]) -> BaseException:
    """Make an exception of the class `own`, or else of the nearest stored base, which gets only the text."""
    text = stored.text
    own_values: tuple[Any, ...] = (text,)
    with contextlib.suppress(ValueError):
        if own is not None and all(stored.arguments):
            own_values = tuple(map(_read_part, stored.arguments))
    for kind in (own, *(class_named(*each) for each in stored.classes)):
        values = own_values if kind is own else (text,)
        with contextlib.suppress(Exception):  # the class is gone or has changed: its base comes next
            error = _made(kind, values, attributes)
            if _has_text(error, text):
                return error
            if not isinstance(error, Failure):  # its text is made of something that is not stored
                error = _made(_with_stored_text(kind), values, attributes)
            vars(error)["_stored_text"] = text
            return error
    return RuntimeError(text)


def _has_text(error: BaseException, text: str) -> bool:
    own = _text_of(error)
    return own[:TEXT_LENGTH_MAX] == text or (text.endswith(CUT) and own[:50] == text[:50])


def _made(kind: Any, values: tuple[Any, ...], attributes: dict[str, object]) -> BaseException:
    """Make an exception without the class's own `__init__`, whose parameters may differ from `args`."""
    base = next(each for each in kind.__mro__ if each.__module__ == "builtins" and issubclass(each, BaseException))
    try:
        error: BaseException = base.__new__(kind, *values)
    except TypeError:  # a class of an extension module makes its objects itself
        error = kind.__new__(kind, *values)
    base.__init__(error, *values)
    for name, value in attributes.items():
        if inspect.ismemberdescriptor(getattr(kind, name, None)):
            with contextlib.suppress(AttributeError, TypeError):  # only its library can set it
                object.__setattr__(error, name, value)
        else:
            vars(error)[name] = value
    return error


@functools.lru_cache(256)
def _with_stored_text(kind: type) -> type:
    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__, "_has_stored_text": True}
    return type(kind.__name__, (kind,), names | {"__str__": lambda error: error._stored_text})


def _read_part(content: bytes) -> Any:
    return loads(content, error_from)


# --- exception classes that a library or a factory has made, and that no module has by name
# A stored exception names the class by module and name. But boto3 makes classes for each session and service, and
# programs keep classes in tables such as `ERRORS[404]`. A new class of the same name would not match the user's
# `except`. So `path_to` says where the class is held, and `class_at` follows that path, also in another process.
ClassPath: TypeAlias = tuple[Any, ...]
"""The name of a module, and the attributes and keys that lead from there to a class."""

PATH_LENGTH_MAX = 3
"""Attributes and keys of a path, as in `api.errors[404]`."""

HOLDERS_MAX = 5_000
"""Objects that one search looks into. The search runs in a turn, once for each class."""

_BOTOCORE = "botocore.errorfactory"

_paths: weakref.WeakKeyDictionary[type, ClassPath] = weakref.WeakKeyDictionary()
_of_botocore: weakref.WeakKeyDictionary[type, ClassPath] = weakref.WeakKeyDictionary()  # made by `_botocore_class`


def path_to(error: BaseException) -> ClassPath:
    """Return where the class of an exception is held, or () if no module in the traceback holds the class."""
    kind = type(error)
    if kind in _of_botocore:
        return _of_botocore[kind]
    if kind not in _paths:
        _paths[kind] = _botocore_path(kind) if kind.__module__ == _BOTOCORE else _search(error)
    return _paths[kind]


def class_at(path: ClassPath) -> type | None:
    """Return the class at the end of a path, or None if the path leads to no exception class."""
    with contextlib.suppress(Exception):  # the code has changed, or has not made the class yet
        if path[0] == _BOTOCORE:
            return _botocore_class(path)
        found: Any = sys.modules[path[0]]
        for key in path[1:]:
            found = dict(_held_by(found))[key]
        if isinstance(found, type) and issubclass(found, BaseException):
            return found
    return None


def _search(error: BaseException) -> ClassPath:
    """Look for the class in the defining module and in the modules of the traceback, the shortest paths first."""
    kind = type(error)
    names = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    holders: list[tuple[ClassPath, Any]] = [
        ((name,), sys.modules[name])
        for name in dict.fromkeys((kind.__module__, *reversed(names)))
        if name in sys.modules and name.partition(".")[0] not in ("zactor", *sys.stdlib_module_names)
    ]
    for path, holder in holders:  # which grows meanwhile
        for key, value in _held_by(holder):
            if value is kind:
                return *path, key
            may_hold = isinstance(value, dict | list | tuple) or type(value).__dictoffset__
            is_near = len(path) < PATH_LENGTH_MAX and len(holders) < HOLDERS_MAX
            if is_near and may_hold and not isinstance(value, ModuleType | FunctionType):
                holders.append(((*path, key), value))
    return ()


def _held_by(holder: object) -> Iterator[tuple[str | int, object]]:
    """Yield the items or the attributes of an object, without running the object's code."""
    if isinstance(holder, list | tuple):
        yield from enumerate(holder[:HOLDERS_MAX])
        return
    try:
        items = dict.copy(holder) if isinstance(holder, dict) else dict(object.__getattribute__(holder, "__dict__"))
    except (AttributeError, TypeError):
        return
    for key, value in items.items():
        if isinstance(key, int):
            yield int(key), value
        elif key.__class__ is str and key[:2] != "__":
            yield key, value


# --- boto3
def _services() -> list[type]:
    """Return the classes behind `client.exceptions`: one for each service and session, named like `S3Exceptions`."""
    base: type = __import__(_BOTOCORE, fromlist=["*"]).BaseClientExceptions
    return base.__subclasses__()


def _botocore_path(kind: type) -> ClassPath:
    for service in _services():
        if vars(service).get(kind.__name__) is kind:
            return _BOTOCORE, service.__name__, kind.__name__
    return ()


def _botocore_class(path: ClassPath) -> type:
    """Return a class that derives from the class of each session, so that the `except` of any session matches."""
    _, service, name = path
    _follow_new_sessions()
    twins = tuple(vars(each)[name] for each in _services() if each.__name__ == service and name in vars(each))
    kind = type(name, twins or (sys.modules[_BOTOCORE].ClientError,), {"__module__": _BOTOCORE})
    _of_botocore[kind] = path
    return kind


@functools.cache
def _follow_new_sessions() -> None:
    """Let the classes of `_botocore_class` also derive from the classes that botocore makes later.

    After a restart, `except s3.exceptions.NoSuchKey` makes that class only when the exception is there already.
    """

    def adopt(service: type) -> None:
        for kind, (_, its_service, name) in list(_of_botocore.items()):
            if its_service == service.__name__ and name in vars(service):
                kind.__bases__ = (vars(service)[name], *kind.__bases__)

    __import__(_BOTOCORE, fromlist=["*"]).BaseClientExceptions.__init_subclass__ = classmethod(adopt)


# --- fitting a stored exception to the present classes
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
    """Return a stored exception with the present names. Raises ValueError if the class is gone, or a value is lost.

    If a renamed class came back as a base class, a replay would take another `except` branch. So a class with a stored
    shape must still be found by name, or the new code is refused. A class without a shape was not found at the time of
    storing either, and still becomes the nearest base. The values in an exception follow
    `zactor.values.storing.changes`.
    """
    stored = StoredError.read(content)
    module, name = stored.classes[0]
    kind = _present_class(module, name, stored.wire)
    if kind is None and (module, name) in migration.old_classes():
        raise _lost(module, name)
    if kind is not None and stored_name_of(kind) != (module, name):
        classes = [stored_name_of(each) for each in kind.__mro__ if issubclass(each, BaseException)]
        stored = stored._replace(classes=classes, wire=kind.wire if issubclass(kind, Failure) else "")
    arguments = [_migrated_part(each, migration) for each in stored.arguments]
    attributes = {name: _migrated_part(each, migration) for name, each in stored.attributes.items()}
    return stored._replace(arguments=arguments, attributes=attributes).encoded()


def classes_of_failure(wire: str, error: bytes) -> set[type]:
    """Return the classes that the failure of an ask needs. `error` is the whole stored exception, or b""."""
    found = classes_of_error(error) if error else set()
    kind = Failure.by_wire.get(wire)
    if kind is not None and not is_shipped(kind) and is_found_by_name(kind):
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
        kind = class_named(*stored_name_of(moved))
    return kind if kind is not None and issubclass(kind, BaseException) else None


def _migrated_part(part: bytes, migration: Migration) -> bytes:
    if not part:
        return part

    def content_of(inner: object) -> bytes:
        return migrated_error(inner.content, migration) if isinstance(inner, _InnerError) else refuse(inner)

    return ValueWriter(content_of).dumps(migration.read(part, _InnerError))
