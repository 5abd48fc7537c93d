"""Converts Python values to SQLite values (*cells*). A `SqlColumn` remembers enough to convert results back."""

from __future__ import annotations

import base64
import contextlib
import enum
import functools
import math
import re
import uuid
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, Literal, TypeAlias

import msgspec

from zactor.stateful.sql.functions import NUMBER
from zactor.stateful.sql.numbers import INT64, SHORT_INT, SqlValue, short_float
from zactor.values.arrays import arrays
from zactor.values.secrets.secret import BLANK, MARK, hidden, is_secret
from zactor.values.texts.text import readable
from zactor.values.types.shapes import Ref

SPELLINGS_MAX = 20_000
"""The most Decimals of a column whose trailing zeros are remembered. Further Decimals get the column's places."""

LONG_MARK = b"\xff\x00zactor: a long number\x00"
"""The prefix of the cell of a long number, until the number has a stand-in (see `numbers.py`)."""

ValueSort: TypeAlias = Literal[
    "text", "bytes", "bool", "int", "wide int", "big int", "float", "decimal", "nan", "json", "utc", "naive", "date"
]
"""A wide int has 64 bits and is no short number. A big int has more bits. `utc` and `naive` are datetimes."""

_MOMENT = re.compile(r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)? ?(?:Z|[-+]\d\d(?::?\d\d)?)?)?")
_ANY_DAY = date(2000, 1, 2)

_to_json = msgspec.json.Encoder().encode


def text_of_moment(moment: datetime) -> str:
    """Return a datetime in UTC and in the form of SQLite's `datetime()`. Such texts sort as their times do."""
    local = moment.replace(tzinfo=None)
    try:
        return (local - (moment.utcoffset() or timedelta())).isoformat(" ")
    except OverflowError:  # `datetime.max` or `datetime.min` with a zone
        return local.isoformat(" ")


@functools.lru_cache(maxsize=256)
def moment_in(text: str) -> str | None:
    """Convert an ISO 8601 date or time to the form of `text_of_moment`. Return None for any other text."""
    with contextlib.suppress(ValueError):
        if _MOMENT.fullmatch(text):
            return text_of_moment(datetime.fromisoformat(text))
    return None


def compare_moments(left: str, right: str) -> int:
    """Compare two texts for the collation `moment`. A text that is a date or a time is normalized first."""
    left = moment_in(left) or left
    right = moment_in(right) or right
    if left == right:
        return 0
    return -1 if left < right else 1


class SqlColumn:
    """Converts the values of one column or parameter, and notes their sorts. `inner` does so for values within JSON."""

    def __init__(self) -> None:
        self.sorts: set[ValueSort] = set()
        self.spellings: dict[float, Decimal] = {}
        self.places = 0  # the most decimal places of a short number
        self.has_long = False
        self.has_words = False  # a text that is no number
        self.inner: SqlColumn | None = None
        self.json_numbers: dict[str, float] = {}  # the first numbers within JSON, by their texts
        self.sorts_by_field: dict[str, set[ValueSort]] = {}  # of the floats and Decimals within JSON
        self.classes_by_field: dict[str, set[type]] = {}  # of the plain values within JSON

    @property
    def affinity(self) -> str:
        """The column's type affinity in SQLite, by which `key = 17` and `cents > '100'` work as expected."""
        sorts = self.sorts - {"nan"}
        if sorts <= {"text", "json", "utc", "naive", "date"}:
            return "text"
        if sorts <= {"bool", "int", "wide int", "big int"}:
            return "integer"
        return "real" if sorts <= {"bool", "int", "big int", "float", "decimal"} else ""

    def cell(self, value: Any) -> SqlValue:
        """Convert a value. Raises TypeError."""
        kind = value.__class__
        # The usual values come first, without a further call: a scan spends most of its time here.
        if kind is str:
            self.sorts.add("text")
            self.has_words = self.has_words or not NUMBER.fullmatch(value)
            return hidden(value) if MARK in value else value  # type: ignore[no-any-return]
        if kind is int and -SHORT_INT < value < SHORT_INT:
            self.sorts.add("int")
            return value  # type: ignore[no-any-return]
        if value is None:
            return None
        convert = _CONVERSIONS.get(kind)
        return self._other(value) if convert is None else convert(self, value)

    def _bool(self, value: bool) -> SqlValue:
        self.sorts.add("bool")
        return value

    def _bytes(self, value: bytes) -> SqlValue:
        self.sorts.add("bytes")
        return bytes(value)

    def _large_int(self, value: int) -> SqlValue:
        if value in INT64:
            self.sorts.add("wide int")
            return value
        self.sorts.add("big int")
        return self._long(Decimal(value))

    def _float(self, value: float) -> SqlValue:
        self.sorts.add("nan" if math.isnan(value) else "float")
        return None if math.isnan(value) else float(value)

    def _decimal(self, value: Decimal) -> SqlValue:
        if value.is_nan():
            self.sorts.add("nan")
            return None
        self.sorts.add("decimal")
        if self.spellings.get(near := float(value)) == value:
            return near
        if short_float(value) is None:
            return self._long(value)
        if len(self.spellings) < SPELLINGS_MAX and isinstance(exponent := value.as_tuple().exponent, int):
            self.spellings[near] = value
            self.places = max(self.places, -exponent)
        return near

    def _long(self, value: Decimal) -> SqlValue:
        self.has_long = True
        return LONG_MARK + str(value).encode()

    def _datetime(self, value: datetime) -> SqlValue:
        self.sorts.add("naive" if value.tzinfo is None else "utc")
        if value.tzinfo is UTC:
            return value.isoformat(" ").removesuffix("+00:00")
        return text_of_moment(value)

    def _date(self, value: date) -> SqlValue:
        self.sorts.add("date")
        return value.isoformat()

    def _time(self, value: time) -> SqlValue:
        moment = datetime.combine(_ANY_DAY, value, None) - (value.utcoffset() or timedelta())
        return self.cell(moment.time().isoformat())

    def _json(self, value: object) -> SqlValue:
        self.sorts.add("json")
        self.inner = self.inner or SqlColumn()
        return _to_json(self.inner._within_json(value, "")).decode()

    def _within_json(self, value: object, field: str) -> object:
        if isinstance(value, dict):
            return {hidden(str(name)): self._within_json(item, str(name)) for name, item in value.items()}
        if isinstance(value, list | tuple | set | frozenset):
            return [self._within_json(item, field) for item in value]
        if isinstance(value, bytes | bytearray):
            return base64.b64encode(value).decode()
        if not isinstance(value, str | int) and arrays.is_array(value):
            return self._within_json(arrays.as_lists(value), field)
        cell = self.cell(value)
        if cell is not None and len(self.classes_by_field) < SPELLINGS_MAX:
            self.classes_by_field.setdefault(field, set()).add(value.__class__)
        if not isinstance(cell, float | bytes):
            return cell
        if len(self.sorts_by_field) < SPELLINGS_MAX:
            self.sorts_by_field.setdefault(field, set()).add("decimal" if isinstance(value, Decimal) else "float")
        if isinstance(cell, float) and math.isinf(cell):
            return msgspec.Raw("9e999" if cell > 0 else "-9e999")  # as SQLite writes it
        if isinstance(cell, float) and len(self.json_numbers) < SPELLINGS_MAX:
            self.json_numbers[str(value)] = cell
        if isinstance(value, Decimal):  # without a point, SQLite would divide it as a whole number
            return msgspec.Raw(f"{value}.0" if value.as_tuple().exponent == 0 else str(value))
        return msgspec.Raw(cell.removeprefix(LONG_MARK)) if isinstance(cell, bytes) else cell

    def _other(self, value: Any) -> SqlValue:
        if value is msgspec.UNSET:
            return None
        if isinstance(value, enum.Enum):
            return self.cell(value.value)
        if isinstance(value, Ref):
            return self.cell(value.name)
        if isinstance(value, uuid.UUID | PurePath | str | complex):
            return self.cell(readable(f"{value}"))
        if is_secret(value):
            return self.cell(BLANK)
        if hasattr(value, "tolist"):  # of numpy
            return self.cell(arrays.as_lists(value) if arrays.is_array(value) else value.tolist())
        if isinstance(value, int):
            return self.cell(int(value))
        for kind, convert in _CONVERSIONS.items():  # the first match wins, so `datetime` stands before `date`
            if isinstance(value, kind):
                return convert(self, value)
        raise TypeError(f"a {type(value).__name__} cannot be used as a value in SQL")


_CONVERSIONS: dict[type, Callable[[SqlColumn, Any], SqlValue]] = {
    bool: SqlColumn._bool,
    int: SqlColumn._large_int,
    float: SqlColumn._float,
    Decimal: SqlColumn._decimal,
    datetime: SqlColumn._datetime,
    date: SqlColumn._date,
    time: SqlColumn._time,
    timedelta: lambda column, value: column.cell(value.total_seconds()),
    **dict.fromkeys((bytes, bytearray, memoryview), SqlColumn._bytes),
    **dict.fromkeys((dict, list, tuple, set, frozenset), SqlColumn._json),
}
