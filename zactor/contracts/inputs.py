"""Turns the body of a caller's request into a message. Each error has the path of the wrong field.

Input from outside is validated here, at the edge, and the validators of models run only this once.
`zactor.values.converting` has the rules for each type.
"""

from __future__ import annotations

import contextlib
import decimal
from collections.abc import Callable
from typing import Any

import msgspec

from zactor.contracts.model import BodyFormat
from zactor.errors import warn_user
from zactor.values import words
from zactor.values.converting import Converter, FieldPath, RereadValue, WrongValueError, problem_in
from zactor.values.given_fields import keep_given_fields
from zactor.values.shapes import cached_by_type
from zactor.values.type_descriptions import describe_type

TEXT_LENGTH_MAX = 300
"""The most characters of an error's reason, and of one step in its path. Both may repeat the caller's input."""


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
    reread: list[RereadValue] = []
    converter = Converter(is_written=False, has_decimals=has_decimals, reread=reread, has_whole_floats=True)
    try:
        message = converter.value(kind, plain)
    except WrongValueError as problem:
        raise WrongField(problem.path, str(problem)) from None
    for each in reread:  # Python shows each text once, so the text has nothing of the caller's input
        with contextlib.suppress(UserWarning):  # a filter that makes errors of warnings must refuse no request
            warn_user(f"{kind.__name__}.{each.path[0]}: {each.as_warning()}")
    keep_given_fields(message)
    return message


@cached_by_type
def _has_decimals(kind: Any) -> bool:
    return any(each.own is decimal.Decimal for each in describe_type(kind).walk())
