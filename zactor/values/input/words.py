"""Converts values to and from the texts that people write: command-line arguments, YAML and JSON.

A text is first read as a *plain* value: texts, numbers, lists and mappings, as YAML and JSON have them. The declared
type alone then decides what the plain value means: `typed` asks `converting.py` for that.

`plain`, `written` and `to_json` go the other way.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import math
import types
import typing
from collections import deque
from collections.abc import Callable, Mapping
from decimal import Decimal
from pathlib import PurePath
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.units import Duration, Nanoseconds, parse_duration, parse_size
from zactor.values.arrays import arrays
from zactor.values.input.converting import Converter, FieldPath, unit_in, with_parts
from zactor.values.input.converting import WrongValueError as WrongValueError
from zactor.values.input.converting import digits_kept as digits_kept
from zactor.values.input.converting import floats as floats
from zactor.values.secrets.secret import BLANK, hidden, holds_secret
from zactor.values.storing import stored
from zactor.values.storing.times import has_text
from zactor.values.texts.text import readable
from zactor.values.types import rules
from zactor.values.types.classes import class_named, field_names
from zactor.values.types.comparing import fits, same
from zactor.values.types.shapes import Ref, arms_of, bare, is_struct, names_of, unit_of
from zactor.values.wire.codec import plain_of
from zactor.values.wire.reading import reader_of

_STORED_KEY = "zactor.value"  # `topology/secrets.py` has the same text
"""A mapping with only this key holds a setting in the stored form, in hexadecimal digits: see `for_topology`."""

_QUANTITIES: dict[Callable[[object], int], str] = {parse_size: "size", parse_duration: "duration"}


# --- from a plain value
def typed(plain: Any, annotation: Any, *, is_code: bool = False) -> Any:
    """Convert a plain value from YAML, JSON or a command line to a declared type. Raises `WrongValueError`.

    `is_code` is as in `Converter`.
    """
    if isinstance(plain, dict) and list(plain) == [_STORED_KEY]:
        return _from_stored_form(plain[_STORED_KEY], annotation)
    return Converter(is_code=is_code, whole=annotation).value(annotation, plain)


def for_topology(value: Any, annotation: Any = None) -> Any:
    """Convert a setting that Python code gives to JSON's types, so that `typed` makes the same value again.

    The result is the plain form if that form brings the value back. Else the result holds the stored form, so that a
    model is not validated a second time. Raises `UserError` for a value that has neither form.
    """
    shown = plain(value)
    if value is None or isinstance(value, str | int | float):
        return shown
    kind = annotation if annotation is not None and fits(annotation, value) else type(value)
    with contextlib.suppress(Exception):  # the user's validators may raise anything
        again = _decode_word(msgspec.json.encode(shown, enc_hook=plain_of))
        if same(typed(again, kind, is_code=True), value):
            return shown
    if not _has_objects(value):
        return shown
    try:
        return {_STORED_KEY: stored.ValueWriter(find=class_named).dumps(value).hex()}
    except stored.Unkeepable as problem:
        raise UserError(f"this setting cannot be written into a topology: {problem}") from None


def _has_objects(value: Any) -> bool:
    """Return whether a value has a part that JSON may not bring back: a struct, model, array or unusual time.

    Dataclasses and pydantic's secrets count, too. Tuples and sets do not: without an annotation they become lists.
    """
    if isinstance(value, Mapping | list | tuple | set | frozenset):
        return any(map(_has_objects, value.values() if isinstance(value, Mapping) else value))
    if isinstance(value, datetime.datetime | datetime.time) and not has_text(value):
        return True
    if arrays.is_tensor(value):
        return bool(value.ndim)  # a single number stays a number, as in a message
    return arrays.is_array(value) or field_names(value.__class__) is not None or hasattr(value, "get_secret_value")


def _from_stored_form(digits: Any, annotation: Any) -> Any:
    try:
        value = reader_of(annotation).of_stored(bytes.fromhex(digits))
    except (ValueError, TypeError) as problem:
        raise WrongValueError(
            (), f"this setting was given as a Python object, and zactor cannot rebuild that object: {problem}"
        ) from None
    if not fits(annotation, value):
        raise WrongValueError((), f"expected {type_name(annotation)}, found a {type(value).__name__}")
    return value


def number(text: str) -> float | Decimal:
    """Parse a number whose type is not known yet: as a float, or as a `Decimal` if a float loses digits (`12.10`)."""
    real = float(text)
    if text[-1] == "0" and text[-2:] != ".0" and "." in text and "e" not in text.lower():
        return Decimal(text)
    return real if math.isfinite(real) and Decimal(text) == Decimal(repr(real)) else Decimal(text)


# --- from command-line arguments
def read(text: str, annotation: Any) -> Any:
    """Parse a command-line argument for a declared type, and return the plain value that `typed` takes.

    An argument for a text, a quantity, a date and the like is taken as it is. Any other argument is read as JSON.
    Raises `WrongValueError` if that fails.
    """
    arms = [arm for arm in arms_of(annotation) if arm is not type(None)]
    if len(arms) < len(arms_of(annotation)) and text == "null":
        return None
    kinds = [bare(arm) for arm in arms]
    if bytes in kinds:
        return text.encode("utf-8", "surrogateescape")  # the bytes that the system gave
    if str in kinds or unit_of(annotation) is not None:
        return text
    for arm in arms if Any not in kinds else ():
        with contextlib.suppress(WrongValueError):
            typed(text, rules.without_rules(arm) if rules.has_rules(arm) else arm)  # validators run later, and once
            return text  # the type is written as a text: a date, a decimal, a literal, a path or a ref
    try:
        return _decode_word(text)
    except (msgspec.MsgspecError, ValueError):
        if Any in kinds or any(typing.get_origin(kind) is typing.Literal for kind in kinds):
            return text  # `typed` says which words there are
        expected = " | ".join(type_name(arm) for arm in arms)
        raise WrongValueError((), f"{text!r} is not a valid {expected}") from None


def decoder(kind: Any) -> Callable[[bytes | str], Any]:
    """Return a JSON decoder for a type. A number without a declared type keeps its digits: see `number`."""
    decode: Callable[[bytes | str], Any] = msgspec.json.Decoder(kind, float_hook=number).decode
    return decode


_decode_word = decoder(Any)


# --- for people
def type_name(annotation: Any) -> str:
    """Return the name of a type as people write it: `size`, `int`, `str | None`, `tuple[Item, ...]`."""
    if annotation is None or annotation is type(None):
        return "None"
    if annotation is Ellipsis:
        return "..."
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if origin is typing.Annotated:
        unit = unit_of(annotation)
        if unit is None or arguments[0] is str:
            return type_name(arguments[0])
        return _QUANTITIES.get(unit.parse, "quantity")
    if origin in (typing.Union, types.UnionType):
        return " | ".join(type_name(arm) for arm in arguments)
    if origin is typing.Literal:
        return " | ".join(written(value, None) for value in arguments)
    name = getattr(origin or annotation, "__name__", str(annotation))
    if arrays.is_array_type(annotation):
        return name
    return f"{name}[{', '.join(type_name(part) for part in arguments)}]" if arguments else name


def written(value: Any, annotation: Any) -> str:
    """Return a value as a topology writes it: `10GiB`, `60s`, `"Hello"`, `null`."""
    shown = with_parts(annotation, plain(value), _quantity)
    return shown if isinstance(value, int) and isinstance(shown, str) else to_json(shown)


def _quantity(kind: Any, value: Any, _path: FieldPath) -> Any:
    unit = unit_in(kind)
    return unit.format(value) if unit is not None and type(value) in (int, Nanoseconds) else value


_AS_THEY_ARE = frozenset((type(None), bool, int))


def plain(value: Any, *, by_name: bool = True) -> Any:
    """Convert a value for JSON: structs become dicts, bad Unicode is escaped, and NaN and infinities become words.

    With `by_name`, a struct has its fields under the names of its attributes. Else a struct has its form on the wire,
    in which a message is an array. A value of any other class is left to the encoder.
    """
    if isinstance(value, str):
        return value if value.isascii() else readable(value)
    if value.__class__ in _AS_THEY_ARE:
        return value
    if isinstance(value, float) and not math.isfinite(value):
        if math.isnan(value):
            return "NaN"
        return "Infinity" if value > 0 else "-Infinity"
    if isinstance(value, Mapping):
        keys = [key if key.__class__ is str and key.isascii() else _key(key) for key in value]
        if len(set(map(type, value))) > 1 and len(set(map(_key_text, keys))) < len(keys):
            keys = stored.keys_for_people(list(value), lambda key: _key_text(_key(key)))
        return dict(zip(keys, (plain(item, by_name=by_name) for item in value.values()), strict=True))
    if isinstance(value, list | tuple | set | frozenset | deque):
        return [plain(item, by_name=by_name) for item in value]
    if isinstance(value, Ref):
        return value.name
    if arrays.is_array(value):
        return plain(arrays.as_lists(value))
    if not is_struct(type(value)):
        return value
    fields = {
        own if by_name else name: plain(getattr(value, own), by_name=by_name) for own, name in names_of(value.__class__)
    }
    if dataclasses.is_dataclass(value):
        return fields
    config = value.__struct_config__
    tag = {} if config.tag_field is None else {config.tag_field: config.tag}  # the tag tells a reader the type
    if config.array_like and not by_name:
        return list((tag | fields).values())
    return tag | {name: item for name, item in fields.items() if item is not msgspec.UNSET}  # as msgspec writes it


def _key(key: Any) -> Any:
    """Return the key of a mapping in a form that JSON takes: a text, or a value that the encoder turns into a text."""
    return to_json(plain(key)) if isinstance(key, tuple | frozenset) or is_struct(type(key)) else plain(key)


def _key_text(key: Any) -> str:
    return key if isinstance(key, str) else to_json(key).strip('"')


def lenient(encode: Callable[[Any], bytes]) -> Callable[[Any], bytes]:
    """Wrap a JSON encoder, so that it accepts every text and every number.

    A text that is no valid Unicode is escaped by `readable`. NaN and the infinities, which JSON lacks, are written as
    the words "NaN", "Infinity" and "-Infinity".
    """

    def encode_readable(value: Any) -> bytes:
        try:
            line = encode(value)
        except UnicodeEncodeError:
            return encode(plain(value, by_name=False))
        if b"null" in line and line[:1] in b"[{n":  # the encoder writes NaN and the infinities as `null`
            return encode(plain(value, by_name=False))
        return line

    return encode_readable


def plain_or(text: Callable[[Any], str]) -> Callable[[Any], Any]:
    """Return an encoder's hook for values that JSON does not know. The hook blanks secrets.

    The hook converts a value to its plain form. A value without a plain form is converted by `text`.
    """

    def hook(value: Any) -> Any:
        if arrays.is_array(value):
            return plain(value)
        if isinstance(value, PurePath):
            return readable(str(value))
        try:
            return hidden(plain_of(value))
        except TypeError:
            return BLANK if holds_secret(value) else text(value)
        except ValueError:  # pydantic cannot dump the model, for example because of bytes that are no text
            return {name: plain(getattr(value, name)) for name in type(value).model_fields}

    return hook


encode = lenient(msgspec.json.encode)
"""Encode structs and plain values as JSON, for another process of zactor."""

_encode = lenient(msgspec.json.Encoder(enc_hook=plain_or(str)).encode)


def to_json(value: Any) -> str:
    """Return any value as JSON for people. Secrets are blanked, and a value of an unknown class is shown by `str`."""
    return _encode(value).decode()


def form_of(annotation: Any) -> str:
    """Describe how a value of a type is written, for an error: `a size such as 512B, ...`, or the type's name."""
    unit = unit_of(annotation)
    if unit is None and datetime.timedelta in map(bare, arms_of(annotation)):
        unit = unit_of(Duration)
    return type_name(annotation) if unit is None else unit.forms
