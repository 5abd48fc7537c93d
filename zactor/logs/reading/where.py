"""The conditions of `--where FIELD=VALUE`, for the fields of log events and of messages.

The user writes a value as it is shown: `17` matches the number and the text, and `true` matches True. `customer.id`
names a nested field. A list matches if any of its items matches.
"""

from __future__ import annotations

import contextlib
import datetime
import operator
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.units import parse_duration, parse_size
from zactor.values.texts.text import did_you_mean, word

FIELDS_SHOWN = 20
"""The most field names that an error lists."""

FLOAT_DIGITS = 16
"""JSON writes a float of so many digits with an exponent."""

_WORDS = {"true": True, "false": False, "null": None, "none": None}

_NOTHING = object()

_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_UNIT_NS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9}


class WhereCondition:
    """A parsed `--where FIELD=VALUE`. Raises `UserError` for a text of another form."""

    def __init__(self, written: str) -> None:
        # The first `=` decides, so `a<b=1` is about the field `a<b`.
        parts = re.split("([!<>]?=)" if "=" in written else "([<>])", written, maxsplit=1)
        field, sign, text = parts if len(parts) > 1 else ["", "", ""]
        self._sign: str = sign
        self._text: str = text
        self.field = field.strip()
        if not self.field or self.field[-1] in "!<>" or self._text[:1] == "=":
            raise UserError(f"--where takes FIELD=VALUE, such as order=17, found {word(written)}")
        self._texts = {self._text}
        self._json: Any = _NOTHING
        with contextlib.suppress(msgspec.MsgspecError, UnicodeError):
            self._json = msgspec.json.decode(self._text)
        if isinstance(self._json, str):  # the value was written with quotes, as a log shows it
            self._texts.add(self._json)
        self._word = _WORDS.get(self._text.lower(), _NOTHING)
        self._number: Any = _NOTHING
        with contextlib.suppress(InvalidOperation):
            number = Decimal(self._text)
            self._number = number if number.is_finite() else _NOTHING
        if self._number is _NOTHING and self._sign in _ORDERS:
            self._number = self._amount()
        elif self._number is _NOTHING:
            with contextlib.suppress(UserError):  # the value is a plain text
                self._number = self._amount()

    def _amount(self) -> Decimal:
        """Return a value such as `5ms` in the unit with which the field's name ends. Raises `UserError`."""
        unit = re.split("[_.]", self.field)[-1]
        if unit == "bytes":
            return Decimal(parse_size(self._text.strip()))
        if unit in _UNIT_NS:
            return Decimal(parse_duration(self._text.strip())) / _UNIT_NS[unit]
        raise UserError(f"--where {self}: give a number; a unit needs a field that ends in _ns, _us, _ms, _s or _bytes")

    def __str__(self) -> str:
        return f"{self.field}{self._sign}{self._text}"

    def written_words(self) -> list[str]:
        """Return texts that must occur in the JSON of any matching event. Lines without them need not be decoded."""
        is_whole_number = self._text.isdecimal() and self._text[0] != "0" and len(self._text) < FLOAT_DIGITS
        is_text = self._number is self._word is self._json is _NOTHING
        return [self.field, self._text] if self._sign == "=" and (is_whole_number or is_text) else [self.field]

    def holds(self, fields: Mapping[str, Any]) -> bool:
        """Return whether `fields` has the condition's field with a matching value."""
        value = fields.get(self.field, _NOTHING)
        if self._sign == "!=":
            values = list(_values_at(fields, self.field))
            return bool(values) and not any(map(self._fits, values))
        if value is not _NOTHING:
            return self._fits(value)
        return "." in self.field and any(map(self._fits, _values_at(fields, self.field)))

    def _fits(self, value: Any) -> bool:
        kind = value.__class__
        if self._sign in _ORDERS:
            if kind is list:
                return any(map(self._fits, value))
            with contextlib.suppress(InvalidOperation):  # the value is no number
                return bool(_ORDERS[self._sign](Decimal(str(value)), self._number))
            return False
        if kind is str:
            return value in self._texts
        if kind is int or kind is Decimal:
            return bool(value == self._number)
        if kind is bool or value is None:
            return value is self._word
        if kind is float:
            return self._number is not _NOTHING and value == float(self._number)
        if kind is list or kind is dict:
            return value == self._json or (kind is list and any(map(self._fits, value)))
        if isinstance(value, datetime.date | datetime.time):
            with contextlib.suppress(ValueError):
                return bool(value == kind.fromisoformat(self._text))
        if kind is bytes and repr(value) in self._texts:  # as a trace shows it
            return True
        return (value.decode(errors="replace") if kind is bytes else str(value)) in self._texts


def _values_at(value: Any, path: str) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _values_at(item, path)
    elif isinstance(value, Mapping):
        for key, item in value.items():
            if str(key) == path:
                yield item
            elif path.startswith(f"{key}."):
                yield from _values_at(item, path.removeprefix(f"{key}."))


def paths_in(value: Any, above: str = "") -> Iterator[str]:
    """Yield the names of all fields in a value, with dots for nested fields: `order`, `order.id`."""
    if isinstance(value, list):
        for item in value:
            yield from paths_in(item, above)
    elif isinstance(value, Mapping):
        for key, item in value.items():
            yield f"{above}{key}"
            if isinstance(item, list | dict):
                yield from paths_in(item, f"{above}{key}.")


def check_fields(conditions: Sequence[WhereCondition], known: Collection[str], owner: str) -> None:
    """Raise `UserError` if a condition's field is not `known`. `owner` begins the sentence: "no event has a"."""
    for each in conditions:
        if each.field not in known:
            names = sorted(known)
            listed = ", ".join(names[:FIELDS_SHOWN])
            if len(names) > FIELDS_SHOWN:
                listed += ", ..."
            hint = did_you_mean(each.field, names) or f" The fields are: {listed or 'none'}."
            raise UserError(f"--where {each}: {owner} field {word(each.field)}.{hint}")
