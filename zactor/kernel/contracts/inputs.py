"""Turns the body of a caller's request into a message. Each error has the path of the wrong field.

Input from outside is validated here, at the edge, and the validators of models run only this once.
`zactor.values.input.converting` has the rules for each type.
"""

from __future__ import annotations

import decimal
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec

from zactor.kernel.contracts.model import BodyFormat
from zactor.values.arrays import arrays
from zactor.values.input import words
from zactor.values.input.converting import Converter, FieldPath, WrongValueError, problem_in
from zactor.values.secrets.secret import parts_in
from zactor.values.types.classes import constant_defaults_of, field_names
from zactor.values.types.comparing import same
from zactor.values.types.shapes import cached_by_type
from zactor.values.types.type_descriptions import describe_type

TEXT_LENGTH_MAX = 300
"""The most characters of an error's reason, and of one step in its path. Both may repeat the caller's input."""

_FINITE = frozenset((type(None), bool, int, str, bytes))


class WrongField(Exception):
    """A field of a caller's input is wrong, missing or unknown. `path` has the keys and indexes of that field."""

    def __init__(self, path: FieldPath, because: str) -> None:
        super().__init__(because[:TEXT_LENGTH_MAX])
        self.path = tuple(step[:TEXT_LENGTH_MAX] if isinstance(step, str) else step for step in path)

    @classmethod
    def of(cls, error: msgspec.ValidationError) -> WrongField:
        """Convert an error of msgspec."""
        return cls(*problem_in(error))


def accepted(kind: Any, content: bytes, form: BodyFormat) -> Any:
    """Decode and validate a request's body, and return the message. The caller has checked the body's size and depth.

    Raises `WrongField`, and any other exception that a user's validator raises.
    """
    has_decimals = form == "json" and _has_decimals(kind)
    decode: Callable[[bytes], Any] = msgspec.msgpack.decode
    if form != "msgpack":
        decode = words.decoder(Any) if has_decimals else msgspec.json.decode
    try:
        plain = decode(content)
    except msgspec.ValidationError as error:  # a number beyond all limits
        raise WrongField.of(error) from None
    converter = Converter(
        is_written=False, has_decimals=has_decimals, has_bytes=form == "msgpack", has_whole_floats=True
    )
    try:
        message = converter.value(kind, plain)
    except WrongValueError as problem:
        raise WrongField(problem.path, str(problem)) from None
    check_finite(message)
    return message


def check_finite(value: Any, path: FieldPath = ()) -> None:
    """Raise `WrongField` for NaN or an infinity within a caller's message. The default of a field may be such a number.

    The converted message is checked, since many forms of input lead to these numbers: "inf", 1e999, msgpack's floats.
    """
    if not _is_finite(value):
        raise WrongField(path, "expected a finite number, found NaN or an infinity")
    for step, part in _parts_of(value):
        if part.__class__ not in _FINITE and (part.__class__ is not float or not math.isfinite(part)):
            check_finite(part, (*path, step))


def _is_finite(value: Any) -> bool:
    if isinstance(value, decimal.Decimal):
        return value.is_finite()
    if arrays.is_array(value) and "float" in str(value.dtype):
        return bool((abs(value) < math.inf).all())
    return not isinstance(value, float) or math.isfinite(value)


def _parts_of(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the keys, items or fields of a value, each after its step in a path. Infinite defaults are left out."""
    kind: type = value.__class__
    if field_names(kind) is not None:
        defaults = _infinite_defaults(kind)
        fields = [(name, getattr(value, name, None)) for name in field_names(kind) or ()]
        fields += (getattr(value, "__pydantic_extra__", None) or {}).items()
        return [(name, item) for name, item in fields if name not in defaults or not same(item, defaults[name])]
    if isinstance(value, Mapping):
        return [(str(key), part) for key, item in value.items() for part in (key, item)]
    return enumerate(value) if isinstance(value, list | tuple | set | frozenset | deque) else ()


@cached_by_type
def _infinite_defaults(kind: Any) -> dict[str, Any]:
    return {name: each for name, each in constant_defaults_of(kind).items() if not all(map(_is_finite, parts_in(each)))}


@cached_by_type
def _has_decimals(kind: Any) -> bool:
    return any(each.own is decimal.Decimal for each in describe_type(kind).walk())
