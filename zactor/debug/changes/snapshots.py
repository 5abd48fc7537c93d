"""Snapshots: copies of an actor's values that stay as they are, to be compared with the live values.

A replay compares all attributes after each input. `copy.deepcopy` and a walk in Python would take a thousand times as
long as the input. So the snapshot of a list, a dict or a set is again one, and shares all values that cannot change.
`differing.py` then has to compare little more than addresses.

Looking must not change the replay. So no code of the user runs here, and a snapshot holds no live object that can
change: a `Later` that it kept alive would fail its ask too late. `changes.py` makes and renews the snapshots.
"""

from __future__ import annotations

import datetime
import enum
import functools
import numbers
import sys
import types
import uuid
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable
from pathlib import PurePath
from typing import Any, NamedTuple, TypeAlias, TypeVar

import msgspec

from zactor.actor import Actor
from zactor.context import Later
from zactor.message import Ref, format_id
from zactor.recording.objects import Placeholder
from zactor.recording.values import ElidedBytes
from zactor.table import Table, current_rows, table_by_keys, value_in
from zactor.values.arrays.tensors import lacks_memory
from zactor.values.secrets.secret import BLANK, is_secret
from zactor.values.types.classes import made
from zactor.values.types.shapes import is_array_type, is_row, is_tensor

Result = TypeVar("Result")


class Field(str):
    """The name of an attribute in a `ValuePath`. Any other step is a key, an index or a slice."""

    __slots__ = ()


ValuePath: TypeAlias = tuple[Any, ...]
"""The steps from an actor to one of its values."""

ITEMS = ""
"""The name under which the fields of a container of another class than list, dict and set have its items."""

_FIXED = (
    *(str, bytes, numbers.Number, type(None), range, type, enum.Enum, Ref, uuid.UUID, PurePath),
    *(datetime.date, datetime.time, datetime.timedelta, datetime.tzinfo, msgspec.Raw),
)
_HANDLES = (
    *(Actor, ElidedBytes, functools.partial),
    *(types.FunctionType, types.MethodType, types.BuiltinFunctionType, types.ModuleType),
)
_HANDLE_MODULES = (
    *("zactor.kernel.", "zactor.context.", "zactor.storage.", "zactor.sim.asyncio_actor.", "zactor.sansio.loop."),
    *("logging.", "structlog."),
)
_CONTAINERS: tuple[Any, ...] = (list, tuple, deque, OrderedDict, dict, set, frozenset)


def by_class(function: Callable[[Any], Result]) -> Callable[[Any], Result]:
    """Cache a function of a class, at the speed of C."""
    return functools.cache(function)


class _Missing:
    def __repr__(self) -> str:
        return "nothing"


MISSING = _Missing()
"""Stands for an attribute, a key or an item that is not there."""


class ObjectCopy(NamedTuple):
    """The snapshot of an object: its class, the snapshots of its fields, and `reader_of` that class.

    `_differing.c` reads the three by their places.
    """

    kind: type
    fields: dict[str, Any]
    read: Any


class GrownList(NamedTuple):
    """The snapshot of a long list that has grown: the first `length` of `items`. Later snapshots append to `items`.

    With a copy for each input, the time of a replay would grow with the square of a log's length.
    """

    items: list[Any]
    length: int


def plain(snapshot: Any) -> Any:
    """Return the items of a `GrownList` as a list, for use until the next look. Return any other value as it is."""
    if type(snapshot) is not GrownList:
        return snapshot
    return snapshot.items if len(snapshot.items) == snapshot.length else snapshot.items[: snapshot.length]


class ArrayCopy:
    """The snapshot of an array of numpy, or of a tensor of torch. Bytes are compared, so NaN equals NaN."""

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, live: Any) -> None:
        self.array = live.detach().clone() if is_tensor(live) else live.copy()
        self.form = _form_of(live)
        self.content = _bytes_of(live)

    def __eq__(self, live: object) -> bool:
        return is_dense_array(live) and _form_of(live) == self.form and _bytes_of(live) == self.content


class HandleMark:
    """The snapshot of a value of which only the identity counts, such as a function or a `Later`.

    With `because`, the value may have a state of its own, which is not followed for that reason.
    """

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, live: object, because: str = "") -> None:
        self.number = id(live)
        self.text = _text_of_handle(live)
        self.because = because

    def __eq__(self, live: object) -> bool:
        if isinstance(live, HandleMark):  # in an expression of the user
            return (live.number, live.text) == (self.number, self.text)
        return id(live) == self.number and _text_of_handle(live) == self.text

    def __repr__(self) -> str:
        return self.text


class AliasMark:
    """The snapshot of an object that is followed at another `path`. `live_at` returns the live value at a path."""

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, live: object, path: ValuePath, live_at: Callable[[ValuePath], object]) -> None:
        self.number = id(live)
        self.path = path
        self._live_at = live_at

    def __eq__(self, live: object) -> bool:
        return self._live_at(self.path) is live


COPIES = frozenset((list, dict, set, bytearray, GrownList, ObjectCopy, ArrayCopy, HandleMark, AliasMark))
"""The classes of all snapshots that are not the live value itself."""


# --- sorts of values
@by_class
def is_handle(kind: type) -> bool:
    """Return whether only the identity of a class's objects counts. A secret is such a handle, so it is never read."""
    return issubclass(kind, _HANDLES) or is_secret(kind) or f"{kind.__module__}.".startswith(_HANDLE_MODULES)


@by_class
def is_fixed(kind: type) -> bool:
    """Return whether the values of a class cannot change, and have no parts."""
    is_numpy_scalar = any(
        base.__module__ == "numpy" and base.__name__ in ("bool", "datetime64") for base in kind.__mro__
    )
    return (issubclass(kind, _FIXED) or is_numpy_scalar) and kind is not ElidedBytes


@by_class
def is_frozen(kind: type) -> bool:
    """Return whether the objects of a class never get other parts."""
    options = getattr(kind, "__struct_config__", None) or getattr(kind, "__dataclass_params__", None)
    return issubclass(kind, tuple | frozenset) or bool(options and options.frozen)


def is_dense_array(value: Any) -> bool:
    """Return whether a value is a tensor that can be read, or an array whose bytes are its content."""
    if is_tensor(value):
        return not lacks_memory(value)
    return is_array_type(type(value)) and not value.dtype.hasobject


def _form_of(array: Any) -> tuple[object, ...]:
    return type(array), array.dtype, tuple(array.shape)


def _bytes_of(array: Any) -> bytes:
    if is_tensor(array):  # numpy lacks some dtypes of torch, such as bfloat16
        flat = array.detach().cpu().resolve_conj().resolve_neg().contiguous().reshape(-1)
        array = flat.view(sys.modules["torch"].uint8).numpy()
    return array.tobytes()  # type: ignore[no-any-return]


def _text_of_handle(live: Any) -> str:
    kind = type(live)
    if kind is Later:
        return f"<Later of {format_id(live.mail.id)}>"
    if kind is ElidedBytes:
        return f"<{len(live)} bytes with the checksum {live.checksum:08x}>"
    if kind is Placeholder:
        return Placeholder.TEXT
    if kind in (types.FunctionType, types.MethodType):
        return f"<{live.__qualname__}>"
    return BLANK if is_handle(kind) and is_secret(kind) else f"<{kind.__name__}>"


# --- parts of values
@by_class
def reader_of(kind: Any) -> Callable[[Any], dict[str, Any]] | None:
    """Return a function that gives an object's fields by name; None for a class whose state is not in fields."""
    if kind is Table:
        return lambda table: {ITEMS: current_rows(table)}
    if issubclass(kind, msgspec.Struct):
        return msgspec.structs.asdict
    if is_row(kind):
        return lambda row: dict(zip(kind._fields, row, strict=True))
    if issubclass(kind, _CONTAINERS):
        return _container_fields
    if kind is types.SimpleNamespace:
        return vars
    if issubclass(kind, BaseException):  # without the traceback, which would keep frames alive
        return lambda error: {"args": error.args} | vars(error)
    if kind is Placeholder or hasattr(kind, "__del__"):  # a copy of the latter would free what the object owns
        return None
    try:
        object.__new__(kind)
    except TypeError:  # a class of C, such as a lock or a generator
        return None
    return own_reader_of(kind)


@by_class
def own_reader_of(kind: Any) -> Callable[[Any], dict[str, Any]]:
    """Return a function that gives what an object has in its `__dict__` and in its slots."""
    members = (each for base in kind.__mro__ for each in vars(base).values())
    slots = [each for each in members if isinstance(each, types.MemberDescriptorType)]
    return vars if kind.__dictoffset__ and not slots else functools.partial(_slot_fields, slots)


def _container_fields(live: Any) -> dict[str, Any]:
    base = _base_of(type(live))
    fields = dict(getattr(live, "__dict__", ()))
    if isinstance(live, deque) and live.maxlen is not None:
        fields["maxlen"] = live.maxlen
    if isinstance(live, defaultdict):
        fields["default_factory"] = live.default_factory
    if issubclass(base, dict):
        return fields | {ITEMS: dict(base.items(live))}
    return fields | {ITEMS: (set if base in (set, frozenset) else list)(base.__iter__(live))}


def _slot_fields(slots: list[types.MemberDescriptorType], live: Any) -> dict[str, Any]:
    fields = dict(vars(live)) if type(live).__dictoffset__ else {}
    for slot in slots:
        try:
            fields[slot.__name__] = slot.__get__(live)
        except AttributeError:  # it has no value yet
            continue
    return fields


@by_class
def _base_of(kind: type) -> Any:
    return next(base for base in _CONTAINERS if issubclass(kind, base))


def fields_of(value: Any) -> dict[str, Any]:
    """Return the fields of a live object or of its snapshot; none for other values."""
    kind = type(value)
    if kind is ObjectCopy:
        return value.fields  # type: ignore[no-any-return]
    read = None if kind in COPIES or is_fixed(kind) or is_handle(kind) else reader_of(kind)
    return {} if read is None else read(value)


def part_at(value: Any, path: ValuePath) -> Any:
    """Return the part of a live value or of a snapshot, or `MISSING`. No `defaultdict` gets a key by this."""
    for step in path:
        if type(step) is Field:
            value = fields_of(value).get(step, MISSING)
            continue
        value = plain(value.fields.get(ITEMS) if type(value) is ObjectCopy else value)
        try:
            if type(value) is Table:
                value = value_in(current_rows(value)[step])
            elif isinstance(value, dict):
                value = dict.get(value, step, MISSING)
            elif isinstance(value, list | tuple | deque):
                value = _base_of(type(value)).__getitem__(value, step)
            else:
                value = value[step] if is_dense_array(value) else MISSING
        except (LookupError, TypeError):
            return MISSING
    return value


# --- back to values
class Restorer:
    """Makes new values from the parts of one snapshot, `whole`, so that code of the user can run on them."""

    def __init__(self, whole: dict[str, Any]) -> None:
        self._whole = whole
        self._objects: dict[int, Any] = {}  # by the identity of their snapshots

    def restored(self, snapshot: Any) -> Any:
        """Return a value like the one of which a snapshot was made. A handle stays its mark."""
        kind = type(snapshot)
        if kind is list or kind is GrownList:
            return [self.restored(each) if type(each) in COPIES else each for each in plain(snapshot)]
        if kind is dict:
            return {key: self.restored(each) if type(each) in COPIES else each for key, each in snapshot.items()}
        if kind is set or kind is bytearray:
            return snapshot.copy()
        if kind is ArrayCopy:
            return ArrayCopy(snapshot.array).array
        if kind is AliasMark:
            return self.restored(part_at(self._whole, snapshot.path))
        if kind is ObjectCopy and id(snapshot) not in self._objects:
            self._objects[id(snapshot)] = self._object(snapshot)
        return self._objects[id(snapshot)] if kind is ObjectCopy else snapshot

    def _object(self, snapshot: ObjectCopy) -> Any:
        kind: Any = snapshot.kind
        if kind is Table:
            return table_by_keys(dict(snapshot.fields[ITEMS]))
        if issubclass(kind, msgspec.Struct) or is_row(kind):
            return made(kind, self.restored(snapshot.fields))
        if issubclass(kind, tuple | frozenset):
            return _base_of(kind).__new__(kind, self.restored(snapshot.fields[ITEMS]))
        base: Any = next((each for each in (*_CONTAINERS, types.SimpleNamespace) if issubclass(kind, each)), object)
        value = kind.__new__(kind) if issubclass(kind, BaseException) else base.__new__(kind)
        self._objects[id(snapshot)] = value  # before its fields, which may lead back to it
        for name, each in self.restored(snapshot.fields).items():
            if name == "maxlen" and base is deque:
                deque.__init__(value, maxlen=each)
            elif name == ITEMS:
                (base.extend if base in (list, deque) else base.update)(value, each)
            else:
                base.__setattr__(value, name, each)
        return value
