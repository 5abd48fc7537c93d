"""Converts Python values to their recorded form (`freeze`) and back (`thaw`).

A replay needs the exact types, but msgpack does not tell a tuple from a list, or a struct from a dict. So such a
value is written as an extension type with a tag. In a ring, long bytes are kept only as their length and checksum.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import enum
import functools
import struct
from collections import Counter, OrderedDict, deque, namedtuple
from collections.abc import Callable, Collection
from typing import Any

import msgspec

from zactor.errors import Failure
from zactor.kernel.tap import digest_of
from zactor.message import MESSAGE_SIZE_MAX, Keyed, Message, Ref, encode
from zactor.recording.objects import NotRecordable as NotRecordable
from zactor.recording.objects import Placeholder, attributes_of, error_of, find_class, with_attributes
from zactor.seams import Seam
from zactor.stored_names import stored_name_of
from zactor.system.checksum import crc32c
from zactor.values.arrays.array_pieces import StandInBytes
from zactor.values.secrets.error_texts import IS_MASKED, failure_of, shown_error, wire_form
from zactor.values.secrets.secret import MARK, Secret
from zactor.values.storing import stored
from zactor.values.storing.times import has_text
from zactor.values.types import classes, models
from zactor.values.types.shapes import byte_fields, is_model, is_struct, is_tensor, names_of
from zactor.values.wire import codec
from zactor.world import Append, Call, InThread, Iterate

PIECE_BYTES = 64 << 10
"""In a ring, longer pieces of bulk and of disk reads are kept as their length and checksum."""

PIECE_BYTES_MAX = 1 << 32
"""No longer piece is ever recorded, so a greater length in a file is damage."""

LIMIT_LINKS: Seam[type[Ref[Any]]] = Seam("limit_links")
"""The class of a link to a limit, for a recording that holds such a link."""

Payload = list[Any]


class ElidedBytes(StandInBytes):
    """A stand-in for bytes of which only length and checksum were recorded. The content is all zeros."""

    checksum: int

    @classmethod
    def of(cls, length: int, checksum: int) -> ElidedBytes:
        """Make `length` zeros that carry the checksum of the original bytes."""
        zeros = cls(length)
        zeros.checksum = checksum
        return zeros


class ElidedPiece(msgspec.Struct, frozen=True):
    """A stand-in for a long piece of bulk of which only length and checksum were recorded. It takes no memory."""

    length: int
    checksum: int

    def __len__(self) -> int:
        return self.length


# Our msgpack extension types.
VALUE = 1  # a tagged value
PIECE = 2  # the length and checksum of bytes
UNKEPT = 3  # the reason why a value is missing
LONG_PIECE = 9  # the length and checksum of a long piece of bulk

PIECE_FORMAT = struct.Struct("<QI")


def keep(value: bytes, full: bool) -> Any:
    """Return bytes in their recorded form: unchanged if short or if `full` is true, else as length and checksum.

    Long bytes that have only zeros after their first `PIECE_BYTES` lose nothing: their beginning is kept, too.
    """
    if full or len(value) <= PIECE_BYTES:
        return value
    about = PIECE_FORMAT.pack(len(value), recent_checksum_of(value))
    # A short journal that is padded with zeros is kept. Its file changes, so a replay could not read it again.
    is_short = value[-1] == value[PIECE_BYTES] == 0 and value[PIECE_BYTES:] == bytes(len(value) - PIECE_BYTES)
    return msgspec.msgpack.Ext(PIECE, about + bytes(value[:PIECE_BYTES]).rstrip(b"\0") if is_short else about)


def unkept(problem: Exception) -> Any:
    """Return the recorded stand-in for a value that cannot be kept. The stand-in has the text of `problem`."""
    return msgspec.msgpack.Ext(UNKEPT, str(problem).encode()[:1000])


class LostValue(msgspec.Struct, frozen=True):
    """The decoded stand-in for a value that is missing from a recording, with the reason."""

    because: str


FUNCTIONS = (Call, InThread, Iterate)
"""The operations that call a user's function, and so may hold values of any type."""


def operation_digest(number: int, operation: Any) -> int:
    """Return the digest by which a replay compares an operation. Long bytes count by checksum, functions by name."""
    kind = operation.__class__
    try:
        if kind is Append and len(operation.data) <= PIECE_BYTES:  # the usual operation, digested without encoding
            return crc32c(operation.data, _seed_of(operation.file)) ^ number & 0xFFFFFFFF
        if kind in FUNCTIONS:
            function = operation.function
            name = getattr(function, "__qualname__", type(function).__qualname__)  # `functools.partial` has none
            keywords = getattr(operation, "keywords", {}).items()
            values: Any = operation.values
            if not _NEVER_LARGE.issuperset(map(type, values)):
                values = tuple(map(_without_large_bulk, values))
            return digest_of((number, kind.__name__, name, values, *keywords))
        data = getattr(operation, "data", b"")
        if len(data) > PIECE_BYTES:
            fields = (operation.file, getattr(operation, "offset", 0))
            return digest_of((number, kind.__name__, fields, len(data), recent_checksum_of(data)))
    except TypeError:  # the actor writes something other than bytes, which the disk refuses
        pass
    return digest_of((number, kind.__name__, operation))


_NEVER_LARGE = frozenset((type(None), bool, int, float, str))


def _without_large_bulk(value: Any) -> Any:
    """Return an argument for a digest. Large `Bulk` counts by its length, since encoding it takes seconds."""
    if isinstance(value, bytes):
        return len(value) if len(value) > MESSAGE_SIZE_MAX else value
    if isinstance(value, Message):
        size = sum(len(getattr(value, name)) for name in byte_fields(value.__class__))
        return (value.wire, size) if size > MESSAGE_SIZE_MAX else value
    return value


@functools.lru_cache(1024)
def _seed_of(file: str) -> int:
    """The start value for the checksum of data that is appended to a file: so the file's name counts, too."""
    return crc32c(file.encode("utf-8", "surrogatepass"))


RECENT = 16
"""How many checksums are cached: about as many pieces as arrive in one turn."""

recent: dict[int, tuple[bytes, int]] = {}
"""The cached checksums, by the id of their bytes. A recorder clears the cache after each pass, to free them."""


def checksum_of(value: bytes | memoryview) -> int:
    """Return the CRC32C of bytes, or of the original of `ElidedBytes`."""
    return value.checksum if isinstance(value, ElidedBytes) else crc32c(value)


def recent_checksum_of(value: bytes) -> int:
    """Return `checksum_of(value)`, cached: within one pass, a piece often arrives, is stored and is sent on."""
    found = recent.get(id(value))
    if found is not None:  # the cache holds the bytes, so no other object can have their id
        return found[1]
    checksum = checksum_of(value)
    if len(recent) >= RECENT:
        recent.clear()
    recent[id(value)] = value, checksum
    return checksum


def freeze(value: Any, full: bool = True, items_max: int = 1 << 62, *, may_share: bool = False) -> Any:
    """Return a value in its recorded form, with tags for the types that msgpack does not tell apart.

    Raises `NotRecordable` for an unsupported type, for more than `items_max` items, and for a mutable part that is
    held in two places. With `may_share`, such a part is written twice.
    """
    if value is None or (value.__class__ is str and value.isascii()):
        return value
    if value.__class__ is dict and not value:
        return _EMPTY
    return _Freezer(full, items_max, may_share).freeze(value)


BYTES = {bytes}

ATTRIBUTE_ITEMS_MAX = 10_000
"""The most values in an attribute of an exception. An attribute may lead to all objects of a library."""

_OF_MODELS = ["__dict__", "__pydantic_fields_set__", "__pydantic_extra__", "__pydantic_private__"]


class _Freezer:
    def __init__(self, full: bool, items_max: int, may_share: bool) -> None:
        self._may_share = may_share
        # off after a failure: else each level of nested objects would try its parts twice
        self._takes_attributes = True
        self._is_in_error = False  # exceptions may name each other
        self._full = full
        self._left = items_max
        self._seen: dict[int, None] = {}  # ordered, so that `_object` can take back what a failed attempt has added

    def freeze(self, value: Any) -> Any:
        kind = value.__class__
        if kind in (float, bool) or value is None:
            return value
        if kind is str:
            return value if value.isascii() else _text(value)
        if kind is int:
            return codec.widened(value)
        if kind is bytes:
            return keep(value, self._full)
        if kind is ElidedBytes:
            return keep(value, False)
        if kind is Ref:
            return _tagged("ref", value.name, value.drop)
        if kind is Keyed:
            return _tagged("keyed", value.name, value.drop)
        if isinstance(value, Ref) and value._is_limit:
            return _tagged("limit", value.name, value.drop)
        if isinstance(value, BaseException):
            return self._error(value)
        if kind is bytearray:
            return _tagged("bytearray", bytes(value))
        if kind in (dict, OrderedDict, Counter):
            return _tagged(kind.__name__, self._items(value, value.items()))
        if kind in (list, tuple, set, frozenset, deque):
            items = self._items(value, value)
            return items if kind is list else _tagged(kind.__name__, items, getattr(value, "maxlen", None))
        if kind is datetime.datetime and (zone := getattr(value.tzinfo, "key", None)):
            return _tagged("zoned", value.replace(tzinfo=None).isoformat(), zone, value.fold)
        if kind in stored.EXACT_CLASSES or (kind in (datetime.datetime, datetime.time) and has_text(value)):
            return codec.exactly(value)
        if isinstance(value, enum.Enum):  # before tuples, since a member may be a named tuple
            return _tagged("enum", *stored_name_of(kind), [self.freeze(value.value)])
        if isinstance(value, tuple) and hasattr(kind, "_fields"):
            return _tagged("row", *stored_name_of(kind), self._items((), value), value._fields)  # type: ignore[attr-defined]
        is_generic = classes.generic_of(kind) is not kind or getattr(kind, "__pydantic_root_model__", False)
        if self._takes_attributes and (dataclasses.is_dataclass(kind) or is_model(kind)) and not is_generic:
            with contextlib.suppress(NotRecordable):  # else its class makes the rest from its fields
                return self._object(value)
        if is_struct(kind):
            fields = [getattr(value, name) for name, _ in names_of(kind)]
            return _tagged("struct", *stored_name_of(kind), self._items(value, fields))
        # otherwise the parts may be shared, unnoticed
        if self._may_share or is_model(kind) or (kind.__hash__ is not None and not is_tensor(value)):
            with contextlib.suppress(stored.Unkeepable):
                return _tagged("stored", stored.dumps(value))
        raise NotRecordable(f"a {kind.__name__}")

    def _items(self, holder: Any, items: Collection[Any]) -> list[Any]:
        is_mutable = holder.__class__ not in (tuple, frozenset)
        if is_mutable and not self._may_share and id(holder) in self._seen:
            raise NotRecordable(
                f"cannot record a value that refers to the same {type(holder).__name__} object twice: a replay would "
                "get two separate copies"
            )
        self._seen[id(holder)] = None
        self._left -= len(items)
        if self._left < 0:
            raise NotRecordable("cannot record the value: it contains too many items")
        if holder.__class__ is list and {*map(type, items)} == BYTES and max(map(len, items)) <= PIECE_BYTES:
            return holder  # a list of short frames needs no conversion, and such lists are long
        if isinstance(holder, dict):
            return [[self.freeze(key), self.freeze(item)] for key, item in items]
        return [self.freeze(item) for item in items]

    def _object(self, value: Any) -> Any:
        """Freeze a dataclass or a pydantic model with all attributes, including attributes that are not fields."""
        kind = value.__class__
        seen = len(self._seen)
        names = _OF_MODELS if is_model(kind) else [*dict(names_of(kind)) | getattr(value, "__dict__", {})]
        attributes = {name: getattr(value, name) for name in names if hasattr(value, name)}
        try:
            items = self._items(value, attributes.values())
        except NotRecordable:
            self._takes_attributes = False
            while len(self._seen) > seen:
                self._seen.popitem()
            raise
        return _tagged("object", *stored_name_of(kind), items, list(attributes))

    def _attribute(self, value: Any) -> Any:
        if self._is_in_error:
            return unkept(NotRecordable("the attributes of a nested exception are not recorded"))
        inner = _Freezer(False, ATTRIBUTE_ITEMS_MAX, may_share=True)
        inner._is_in_error = True
        try:
            return _without_secrets(inner.freeze(value))
        except (NotRecordable, RecursionError) as problem:
            return unkept(problem)

    def _error(self, error: BaseException) -> Any:
        """Freeze an exception with its shown text. A part that may have what the text hides is left out."""
        kind = stored_name_of(type(error))
        if isinstance(error, Failure):
            wire, text, detail = wire_form(error)
            return _tagged("error", *kind, [], detail, wire, text)
        text = str(error)
        shown = shown_error(text)
        attributes = {name: self._attribute(item) for name, item in attributes_of(error).items() if item is not error}
        try:
            fields = [_without_secrets(self.freeze(item)) for item in error.args]
        except NotRecordable:
            fields = [_text(shown)]
        if shown != text:  # a redactor has seen only the text, so any other text may have the same content
            fields = [each if each.__class__ is int else _text(shown) for each in fields]
            left_out = unkept(NotRecordable("the text of its exception was masked"))
            attributes = {name: each if each.__class__ in _NO_TEXTS else left_out for name, each in attributes.items()}
            attributes[IS_MASKED] = True
        return _tagged("raised", *kind, fields, attributes, _text(shown))


_NO_TEXTS = (type(None), bool, int, float)


def _without_secrets(frozen: Any) -> Any:
    """Return a frozen part of an exception. Raises `NotRecordable` if it has a secret that was revealed."""
    content = encode(frozen).decode(errors="replace").replace(MARK, "")  # the tape blanks marked secrets
    if Secret.masked(content) != content:
        raise NotRecordable("it contains a secret")
    return frozen


def _text(value: str) -> Any:
    """Return a string in its recorded form. A string with a lone surrogate is tagged, since UTF-8 cannot hold it."""
    try:
        value.encode()
    except UnicodeEncodeError:
        return _tagged("str", value.encode("utf-8", "surrogatepass"))
    return value


def _tagged(*parts: Any) -> msgspec.msgpack.Ext:
    return msgspec.msgpack.Ext(VALUE, encode(parts))


_EMPTY = _tagged("dict", [])
"""The frozen form of an empty dict, made once: most actors have no settings."""


def extension(code: int, content: Any) -> Any:
    """Decode one of our msgpack extension types. A tagged value stays tagged until `thaw`."""
    if code in (PIECE, LONG_PIECE):
        length, checksum = PIECE_FORMAT.unpack_from(content)
        if length > PIECE_BYTES_MAX:
            raise ValueError(f"a recorded value has an invalid length: {length} bytes")
        if code == LONG_PIECE:
            return ElidedPiece(length, checksum)
        beginning = bytes(content[PIECE_FORMAT.size :])
        return beginning.ljust(length, b"\0") if beginning else ElidedBytes.of(length, checksum)
    if code == UNKEPT:
        return LostValue(bytes(content).decode(errors="replace"))
    if code != VALUE:
        return codec.extension(code, content)
    return _Tagged(decode_entries(bytes(content)))


class _Tagged(list[Any]):
    """A decoded tag with its parts, from which `thaw` makes the value."""


decode_entries: Callable[[bytes], Payload] = msgspec.msgpack.Decoder(list[Any], ext_hook=extension).decode

_PLAIN: dict[str, Callable[..., Any]] = {
    "int": int,  # only read
    "str": lambda encoded: encoded.decode("utf-8", "surrogatepass"),
    "ref": lambda name, drop: Ref(name, drop=drop),
    "limit": lambda name, drop: LIMIT_LINKS.get(f"The recorded link to the limit {name}")(name, drop=drop),
    "keyed": lambda name, drop: Keyed(name, drop=drop),
    "bytearray": bytearray,
    "tuple": lambda items, _: tuple(map(thaw, items)),
    "set": lambda items, _: set(map(thaw, items)),
    "frozenset": lambda items, _: frozenset(map(thaw, items)),
    "deque": lambda items, length: deque(map(thaw, items), length),
    "dict": lambda pairs: {thaw(key): thaw(item) for key, item in pairs},
    "OrderedDict": lambda pairs: OrderedDict(_PLAIN["dict"](pairs)),
    "Counter": lambda pairs: Counter(_PLAIN["dict"](pairs)),
}


def thaw(value: Any) -> Any:
    """Rebuild the value that `freeze` recorded. Raises `NotRecordable` if a class of the value no longer exists."""
    if value.__class__ is list:
        return [thaw(item) for item in value]
    if value.__class__ is LostValue:
        return Placeholder(value.because)
    if value.__class__ is not _Tagged:
        return value
    tag, *parts = value
    if tag in _PLAIN:
        return _PLAIN[tag](*parts)
    if tag == "stored":
        try:
            return stored.loads(*parts)
        except ValueError as problem:
            raise NotRecordable(str(problem)) from None
    if tag == "zoned":
        return _zoned(*parts)
    module, name, frozen, *more = parts
    items = [thaw(item) for item in frozen]
    if tag == "row":
        return _row(module, name, items, *more)
    return _instance(tag, find_class(module, name), items, more)


def _instance(tag: str, kind: Any, items: list[Any], more: list[Any]) -> Any:
    """Rebuild a value of a class that the recording names. The class is never called unless it fits the tag."""
    if tag == "error" and issubclass(kind, BaseException):
        return _error(kind, items, *more)
    if tag == "raised" and issubclass(kind, BaseException):
        return error_of(kind, items, thaw(more[1]), {name: thaw(item) for name, item in more[0].items()})
    if tag == "enum" and issubclass(kind, enum.Enum):
        return kind(items[0])
    if tag == "model" and is_model(kind):
        return models.from_stored_dump(kind, items[0])  # only read
    if tag == "object" and (is_model(kind) or hasattr(kind, "__dataclass_fields__")):
        return with_attributes(object.__new__(kind), dict(zip(more[0], items, strict=True)))
    if tag == "struct" and is_struct(kind):
        names = [name for name, _ in names_of(kind)][: len(items)]  # fields that were appended since get their defaults
        fields = dict(zip(names, items, strict=True))
        if hasattr(kind, "_from_stored_fields"):
            return classes.made(kind, fields)
        return classes.with_attributes(kind(**fields), fields)  # undo any change by `__post_init__`
    raise NotRecordable(
        f"cannot rebuild a recorded value: the definition of its class {kind.__qualname__} has changed too much (for "
        "example, from a dataclass to a plain class); replay with the code that made the recording"
    )


def _zoned(text: str, zone: str, fold: int) -> datetime.datetime:
    import zoneinfo  # only replays need it

    return datetime.datetime.fromisoformat(text).replace(tzinfo=zoneinfo.ZoneInfo(zone), fold=fold)


def _row(module: str, name: str, items: list[Any], fields: list[str]) -> Any:
    """Rebuild a named tuple. Database drivers create a class for each query, so the class may not be importable."""
    with contextlib.suppress(TypeError):
        return tuple.__new__(find_class(module, name), items)
    return namedtuple(name.rpartition(".")[2], fields, rename=True)(*items)  # noqa: PYI024


def _error(kind: Any, items: list[Any], detail: str, wire: str, text: str) -> BaseException:
    if wire:
        return failure_of(wire, text, detail)
    try:
        error: BaseException = kind(*items)
    except Exception:  # the constructor's arguments differ from `args`
        error = kind.__new__(kind)
        error.args = tuple(items)
    return error
