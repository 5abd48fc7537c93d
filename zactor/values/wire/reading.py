"""Reads values of declared types from msgpack. This is the reverse of `packing.py`.

msgspec's decoder in C reads nearly all values. But that decoder refuses an extension wherever it knows the type, and
the sender uses an extension for each value that the plain form would change. So `read` tries the decoder in C first. If
the decoder meets an extension, `ValueReader.part` splits the value into its parts in Python, and tries the decoder on
each part.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import enum
import functools
from collections.abc import Callable, Collection, Mapping, MutableSet
from collections.abc import Set as AbstractSet
from pathlib import PurePath
from typing import Any

import msgspec
from msgspec import Raw, ValidationError

from zactor.stored_names import stored_name_of
from zactor.values.arrays import arrays
from zactor.values.secrets.secret import is_secret
from zactor.values.storing import stored
from zactor.values.storing.members import labelled_member
from zactor.values.storing.renames import former_names_of, matched_names
from zactor.values.types import classes, models
from zactor.values.types.classes import base_of, class_named, field_names, is_shipped, with_subclasses, without_imports
from zactor.values.types.comparing import fits
from zactor.values.types.fields import tag_of
from zactor.values.types.given_fields import FRAMES_MAX, given_dump, types_checksum
from zactor.values.types.shapes import (
    Ref,
    arms_of,
    cached_by_type,
    class_of,
    is_array_like,
    is_model,
    is_row,
    is_struct,
    is_typed_dict,
    item_types,
    names_of,
    pair_types,
    resolved,
    types_of,
)
from zactor.values.types.type_descriptions import types_in
from zactor.values.wire.plain import Decode, decode_any, extension, simple_of, unchanged

DECLARED = 7
"""The extension for a value that the plain form of its declared type would change. It holds the stored form."""

LOOSE = 8
"""The extension for an object whose declared type is `Any`. It holds the stored form."""

OBJECTS = (DECLARED, LOOSE)

_EXTENSIONS = frozenset((0xC7, 0xC8, 0xC9, *range(0xD4, 0xD9)))
_ARRAYS = frozenset((0xDC, 0xDD, *range(0x90, 0xA0)))
_MAPS = frozenset((0xDE, 0xDF, *range(0x80, 0x90)))
"""The bytes with which an extension, an array and a map begin in msgpack."""

_items = msgspec.msgpack.Decoder(list[Raw]).decode
_by_name = msgspec.msgpack.Decoder(dict[str, Raw]).decode


def value_of(kind: Any, plain: Any, inner: Callable[[Any, Any], Any] | None = None) -> Any:
    """Convert a plain value that was sent to a type that msgspec does not know. Raises ValueError.

    This is the decoder's `dec_hook`. `inner` is the hook for the value's parts, and by default this function.
    """
    if plain.__class__ is kind:
        return plain
    own = class_of(kind)
    if own is Ref and plain.__class__ is str:
        return simple_of(kind, plain)
    if isinstance(own, type) and isinstance(plain, own):
        return plain
    if plain is msgspec.UNSET:  # the decoder in C would refuse it as the result; these words send `read` to `by_parts`
        raise ValueError(f"Expected `{getattr(own, '__name__', own)}`, got `ext`")
    if is_model(own):
        return _as_model(own, plain) if is_model(plain.__class__) else models.from_dump(own, plain)
    if arrays.is_array_type(own):
        return arrays.from_plain(kind, plain)
    if is_secret(own) and hasattr(own, "get_secret_value"):
        return models.adapter_of(kind).validate_python(plain)
    if _is_derived(own):
        return _derived(kind, plain, inner or value_of)
    return simple_of(kind, plain)


def _as_model(kind: Any, model: Any) -> Any:
    """Rebuild a model as the declared class, such as a `Page` as a `Page[Item]`. Raises ValueError."""
    if not fits(kind, model):
        raise ValueError(f"expected a {kind.__name__}, found a {type(model).__name__}")
    return classes.made(kind, classes.fields_in(model), model.__pydantic_fields_set__)


def _is_derived(kind: Any) -> bool:
    return isinstance(kind, type) and base_of(kind) not in (None, PurePath)


def _derived(kind: Any, plain: Any, inner: Callable[[Any, Any], Any]) -> Any:
    """Convert a plain value to a subclass of a standard type. The subclass's constructor checks the value."""
    own = class_of(kind)
    if issubclass(own, Mapping):
        base: Any = dict[pair_types(kind)]  # type: ignore[misc]
    else:
        base = list if issubclass(own, collections.deque) else base_of(own)
        base = base[item_types(kind, 1)] if base in (list, set, frozenset) else base
    value = msgspec.convert(plain, base, str_keys=True, dec_hook=inner)
    if issubclass(own, collections.defaultdict):
        return classes.derived(own, collections.defaultdict(None, value))
    return own(value) if isinstance(value, Collection | int | float) else classes.derived(own, value)


def concrete(kind: Any) -> Any:
    """Return the class that msgspec makes for a collection's type, such as `list` for `Sequence[int]`; else None."""
    own = class_of(kind)
    if own in (list, tuple, set, frozenset, dict):
        return own
    if getattr(own, "__module__", "") != "collections.abc" or not issubclass(own, Collection):
        return None
    if issubclass(own, Mapping):
        return dict
    return set if own in (AbstractSet, MutableSet) else list


@cached_by_type
def reader_of(kind: Any) -> ValueReader:
    """Return the `ValueReader` for a type."""
    return ValueReader(kind)


class ValueReader:
    """Decodes values of one declared type. `decode` is the fast path, and `by_parts` also reads every extension."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._decoders: list[tuple[Any, Decode | None]] = []
        self._found: dict[tuple[str, str], type] = {}
        self._given_models: dict[tuple[str, str, int], Any] = {}
        self.decode: Decode = self.in_c(kind) or self.by_parts

    def in_c(self, kind: Any) -> Decode | None:
        """Return msgspec's decoder for a type, or None if msgspec refuses the type, such as an ambiguous union."""
        for known, decode in self._decoders:
            if known is kind or known == kind:
                return decode
        try:
            decode = msgspec.msgpack.Decoder(kind, dec_hook=value_of, ext_hook=self._extension).decode
        except TypeError:
            decode = None
        self._decoders.append((kind, decode))
        return decode

    def find(self, module: str, name: str) -> type | None:
        """Return the class that a sender has named, or None.

        The declared classes and their subclasses are searched before a module is imported, since sender and receiver
        may import one file under different names.
        """

        if (found := self._found.get((module, name))) is not None:
            return found

        def is_meant(kind: type) -> bool:
            own_module, own_name = stored_name_of(kind)
            return own_name == name and _may_be_same_file(own_module, module)

        named = list(filter(is_meant, self.declared))
        if not named and "<locals>" not in name:
            with without_imports():
                known = class_named(module, name)
            if known is not None and not self.declared.keys().isdisjoint(known.__mro__):
                return known
            below = (each for own in self.declared for each in reversed(with_subclasses(own)))
            named = list(filter(is_meant, below))
        if not named:
            return class_named(module, name)
        found = min(named, key=lambda each: each.__module__ != module)  # the exact module first
        if found in self.declared and len(self._found) < FRAMES_MAX:  # a subclass may be defined anew
            self._found[module, name] = found
        return found

    @functools.cached_property
    def declared(self) -> dict[type, None]:
        """The classes within the reader's type, in their order, without the built-in and the abstract classes."""
        found = [own for own in map(class_of, types_in(self._kind)) if isinstance(own, type)]
        found += [classes.generic_of(own) for own in found]
        return {own: None for own in found if own.__module__ not in ("builtins", "typing", "collections.abc")}

    def _extension(self, code: int, content: memoryview) -> Any:
        if code not in OBJECTS:
            return extension(code, content, self._extension)
        stored_form = bytes(content)
        if code == LOOSE:
            return stored.loads(stored_form, unchanged, make=self._object_of_any_class)
        if b"\xa5types" in stored_form:
            with contextlib.suppress(Exception):  # `of_stored` has another way, or the better error
                return self._given_part(decode_any(stored_form))
        return self.of_stored(stored_form)

    def _given_part(self, part: Any) -> Any:
        """Rebuild a decoded part as `of_stored` does, but several times as fast for models whose types still fit."""
        match part:
            case [_, module, name, fields, [_, ["types", "given", "set", *_], [checksum, _, [_, is_set], *_]]]:
                kind = self._given_models.get((module, name, checksum)) or self._given_model(module, name, checksum)
                if fields.__class__ is list:
                    _, names, items = fields
                    fields = dict(zip(names, self._given_parts(items), strict=True))
                if kind and tuple(fields) == field_names(kind) and stored.FieldDump not in map(type, fields.values()):
                    return classes.model_of(kind, fields, is_set)
            case [tag, items] if tag.data == b"list":
                return self._given_parts(items)
        return stored.unpacked(part, unchanged, self._object)

    def _given_parts(self, parts: list[Any]) -> list[Any]:
        return [self._given_part(each) if each.__class__ is list else each for each in parts]

    def _given_model(self, module: str, name: str, checksum: int) -> Any:
        """Return and remember the declared model that a sender has named, or None if it is unusual or differs."""
        kind = self.find(module, name)
        if kind not in self.declared or models.usual_fields(kind) is None or checksum != types_checksum(kind):
            return None
        if len(self._given_models) < FRAMES_MAX:
            self._given_models[module, name, checksum] = kind
        return kind

    def extension_or_fields(self, code: int, content: memoryview) -> Any:
        """Decode an extension for a program that may lack its classes. An object of such a class becomes a dict."""
        if code == LOOSE:
            return stored.loads(bytes(content), unchanged, make=self._object_or_fields)
        return self._extension(code, content)

    def loose(self, content: bytes) -> Any:
        """Decode a stored value for a program that may lack its classes. An object of such a class becomes a dict."""
        return stored.loads(content, unchanged, make=functools.partial(self._object_or_fields, is_stored=True))

    def of_stored(self, content: bytes) -> Any:
        """Decode a value in the stored form, with the classes that `find` returns. Raises ValueError."""
        try:
            return stored.loads(content, unchanged, make=self._object)
        except ValueError:
            with contextlib.suppress(ValueError):
                if (dump := stored.loads(content, unchanged, make=self._part_of_dump)).__class__ is models.GivenDump:
                    return dump  # `value_of` makes the declared model of it
            raise

    def _part_of_dump(self, each: stored.StoredObject) -> Any:
        """Read an object within a model whose classes have changed: see `given_fields.py`."""
        more = each.more or {}
        if "types" in more:
            dump = given_dump(each.fields, more)
            return dump["root"] if dump.keys() == {"root"} else dump
        is_numbered = "member" in more and not isinstance(each.fields["value"], str)  # only its class knows its meaning
        return self._object(each) if is_numbered else self._object_or_fields(each)

    def _object(self, each: stored.StoredObject, *, is_stored: bool = False) -> Any:
        """Make an object that was sent. Raises `Ambiguous` if the sender's class may have a field by another name."""
        kind: Any = stored.class_for(each, self.find)
        if issubclass(kind, enum.Enum):
            label = each.fields.get("label")
            value = each.fields["value"]
            return kind(value) if label is None else labelled_member(kind, value, label, is_stored=is_stored)
        if each.more and "types" in each.more:
            if self.declared and kind not in self.declared:
                raise ValueError(f"a {kind.__name__} was sent, which the receiver's class does not declare")
            if each.more.pop("types") != types_checksum(kind):
                _check_types(kind, each.fields)
        names = field_names(kind)
        if names is None or (is_model(kind) and each.more is None) or tuple(each.fields) == names:
            return stored.object_of(each, kind)
        written = {name: (each.more or {}).get("was", {}).get(name) for name in each.fields}
        sources = matched_names(written, {name: former_names_of(kind).get(name) for name in names})
        left = [name for name, was in written.items() if name not in sources.values() and was != ""]
        models.check_names(kind, sorted(left), [name for name in names if name not in sources])
        return stored.object_of(each, kind, {old: new for new, old in sources.items() if old != new})

    def _object_of_any_class(self, each: stored.StoredObject) -> Any:
        if self.find(each.module, each.name) is None:
            raise ValueError(
                f"a place of the type Any has a {each.name} of {each.module}, which the receiver cannot import; "
                "define that class in a module that the receiver imports, or send a dict"
            )
        return self._object(each)

    def _object_or_fields(self, each: stored.StoredObject, *, is_stored: bool = False) -> Any:
        """Make an object that was sent, or return its fields if this process cannot import the object's class."""
        try:
            stored.class_for(each, self.find)
        except (LookupError, ImportError):
            return stored.fields_for_people(each)
        return self._object(each, is_stored=is_stored)

    def by_parts(self, body: bytes | Raw) -> Any:
        """Decode a value that may have extensions anywhere. Raises `msgspec.MsgspecError` and ValueError."""
        return self.part(self._kind, body)

    def part(self, annotation: Any, body: bytes | Raw) -> Any:
        """Decode one part of a value, which has the type `annotation`. The part may be or contain an extension."""
        problem = ValidationError(f"Expected `{annotation}`")
        if (decode := self.in_c(annotation)) is not None:
            try:
                return decode(body)
            except ValidationError as found:
                if not is_beyond_c(found):
                    raise
                problem = found
        first = memoryview(body)[0]
        kind = resolved(annotation)
        if decode is None and self.in_c(kind) is not None:  # msgspec does not know the alias of `typing_extensions`
            return self.part(kind, body)
        if first not in _ARRAYS and first not in _MAPS:
            value = self.in_c(Any)(body)  # type: ignore[misc]
            # A long number or a standard type. The decoder in C has not checked it against the declared limits.
            if first in _EXTENSIONS and getattr(msgspec.msgpack.decode(body), "code", None) not in OBJECTS:
                return value if decode is None else _converted(value, annotation)
            if fits(kind, value):
                return value
            raise problem
        if len(arms := arms_of(kind)) == 1:
            return self._collection(kind, body, problem)
        for arm in arms:
            with contextlib.suppress(ValidationError):
                return self.part(arm, body)
        raise problem

    def _collection(self, kind: Any, body: bytes | Raw, problem: ValidationError) -> Any:
        """Decode an array or a map item by item. Raises `problem` if the type has another form."""
        own = class_of(kind)
        if is_struct(own) or is_row(own) or is_typed_dict(own):
            return self._with_fields(kind, body, problem)
        container = concrete(kind)
        if container is dict:
            key, item = pair_types(kind)
            pairs = self.in_c(dict[key, Raw])  # type: ignore[valid-type]
            if pairs is not None:
                return {each: self.part(item, other) for each, other in pairs(body).items()}
        elif container is not None:
            items = _items(body)
            types = item_types(kind, len(items))
            if len(types) == len(items):
                return container(map(self.part, types, items))
        raise problem

    def _with_fields(self, kind: Any, body: bytes | Raw, problem: ValidationError) -> Any:
        own = class_of(kind)
        types = types_of(kind)
        keys = dict(names_of(own)) or {name: name for name in types}  # the names on the wire, by attribute
        tag = tag_of(own)
        if is_row(own) or is_array_like(own):
            order = keys.values() if tag is None else (tag.field, *keys.values())
            parts = dict(zip(order, _items(body), strict=False))
        else:
            parts = _by_name(body)
        if tag is not None and tag.field in parts and msgspec.msgpack.decode(parts[tag.field]) != tag.value:
            raise problem
        fields = {name: self.part(types[name], parts[key]) for name, key in keys.items() if key in parts}
        return classes.made_as_by_msgspec(own, fields) if dataclasses.is_dataclass(own) else own(**fields)


def _check_types(kind: Any, fields: dict[str, Any]) -> None:
    """Raise ValueError if a field that another version of a model has sent needs a conversion."""
    for name, declared in types_of(kind).items():
        written = name if name in fields else former_names_of(kind).get(name, "")
        if written not in fields:
            continue
        usual = float if declared is float else concrete(declared)
        if not fits(declared, fields[written]) or usual not in (None, type(fields[written])):
            raise ValueError(f"{kind.__name__}.{name} was sent with another type; let the receiver take both")


def _converted(value: Any, annotation: Any) -> Any:
    """Check the value of an extension against the limits of its declared type, and convert it if it has another type.

    msgspec knows no subclasses: it refuses a `datetime` for a `date`, and makes a list of each `Sequence`.
    """
    try:
        converted = msgspec.convert(value, annotation, builtin_types=(bytes,), dec_hook=value_of)
    except ValidationError as problem:
        if ", got `" in str(problem) and fits(annotation, value):  # no limit has refused it
            return value
        raise
    return value if _is_instance(value, resolved(annotation)) and fits(annotation, value) else converted


def _is_instance(value: Any, kind: Any) -> bool:
    classes_of_arms = (class_of(resolved(arm)) for arm in arms_of(kind))
    return any(concrete(own) is not None and isinstance(value, own) for own in classes_of_arms)


def is_beyond_c(problem: ValidationError) -> bool:
    """Return whether the decoder in C has failed at a value that may be valid: an extension, or `True` for a number."""
    text = str(problem)  # the error has only a text, so this and `read` rely on msgspec's wording
    return "got `ext`" in text or ("got `bool`" in text and ("int" in text or "float" in text))


def read(decode: Decode, kind: Any, body: bytes | Raw) -> Any:
    """Decode a value with `decode`, the decoder for `kind`. If that decoder meets an extension, decode part by part."""
    try:
        return decode(body)
    except ValidationError as problem:
        if not is_beyond_c(problem) or (is_shipped(kind) and "got `ext`" not in str(problem)):
            raise
    if is_shipped(kind):  # such a value has no extensions but long numbers, and `convert` checks the fields' limits
        return msgspec.convert(decode_any(body), kind, builtin_types=(bytes,), dec_hook=value_of)
    return reader_of(kind).by_parts(body)


def _may_be_same_file(one: str, other: str) -> bool:
    """Return whether two names of modules may mean the same file."""
    return "__main__" in (one, other) or one.rpartition(".")[2] == other.rpartition(".")[2]
