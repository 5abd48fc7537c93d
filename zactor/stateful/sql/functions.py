"""The functions that keep numbers exact within a statement: sums, and numbers in JSON. See `numbers.py`.

A window function in Python can crash the interpreter when its first frame is empty. So SQLite itself makes a sum over a
window: one sum of whole numbers for each *limb* of nine digits. `$window_sum` joins the limbs.
"""

from __future__ import annotations

import functools
import re
import sqlite3
from decimal import Decimal
from typing import Any, NamedTuple

from zactor.errors import Refused, UserError
from zactor.stateful.sql.numbers import EXACT, INT64, SqlValue, StandIns

LIMB_DIGITS = 9
LIMBS_MAX = 100
"""The most limbs of a sum over a window. Each limb is an argument, and a function of SQLite takes at most 127."""

# The sorts of the terms of a sum. A sum has the highest sort among its terms.
_WHOLE = 0
_DECIMAL = 1
_ROUNDED = 2

NUMBER = re.compile(r"[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,9})?")


class _Term(NamedTuple):
    number: Decimal
    sort: int


class ExactFunctions:
    """Registers the SQL functions for exact numbers, for one query.

    `error` keeps the exception of a function that has failed, since SQLite discards the exception.
    """

    def __init__(self, database: sqlite3.Connection, helper: sqlite3.Connection, stand_ins: StandIns) -> None:
        self.limbs = [0]
        self.reads_json = False
        self.error: Exception | None = None
        self._needed_limbs = {0}
        self._has_floats = False  # within JSON
        self._database = database
        self._helper = helper
        self._stand_ins = stand_ins
        self.term = functools.lru_cache(maxsize=4096, typed=True)(self._term)
        aggregate: Any = functools.partial(_ExactSum, self)
        database.create_aggregate("$sum", 1, aggregate)
        database.create_function("$limb", 2, self._limb, deterministic=True)
        database.create_function("$sort", 1, self._sort, deterministic=True)
        database.create_function("$window_sum", -1, self._window_sum, deterministic=True)

    def read_json_exactly(self, *, has_floats: bool) -> None:
        """Replace `->>`, and add `$json_number` for `json_extract`.

        SQLite's own versions of both would round a number.
        """
        self._has_floats = has_floats
        self._database.create_function("->>", 2, self._extracted, deterministic=True)
        self._database.create_function("$json_number", -1, self._json_number, deterministic=True)
        self.reads_json = True

    def begin_pass(self) -> None:
        """Prepare for a run of the statement, with the stand-ins and limbs that are known by now."""
        self.term.cache_clear()
        self.limbs = sorted(self._needed_limbs)

    @property
    def lacks_limbs(self) -> bool:
        """Whether a term has had digits outside of `limbs`, so that the statement has to run again."""
        return len(self._needed_limbs) > len(self.limbs)

    def total(self, number: Decimal, sort: int) -> SqlValue:
        """Convert an exact sum to the value that SQLite gets: a float, an integer or a stand-in."""
        if sort == _ROUNDED:
            return float(number)
        if sort == _WHOLE and int(number) in INT64:
            return self._stand_ins.fix(int(number))
        return self._stand_ins.of(number)

    def _term(self, value: float | str | bytes) -> _Term:
        if isinstance(value, str) and NUMBER.fullmatch(value):
            return _Term(Decimal(value), _DECIMAL)
        if isinstance(value, str | bytes):
            self.error = UserError(
                f"sum got {value!r:.60}, which is not a number; exclude such rows with a `where` clause"
            )
            raise self.error
        if isinstance(value, int):
            return _Term(Decimal(value), _WHOLE)
        long = self._stand_ins.long_number(value)
        if long is not None:
            is_big_int = long.as_tuple().exponent == 0 and int(long) not in INT64
            return _Term(long, _WHOLE if is_big_int else _DECIMAL)
        return _Term(Decimal(repr(value)), _DECIMAL if float(f"{value:.15g}") == value else _ROUNDED)

    def _sort(self, value: SqlValue) -> int | None:
        """Return the sort of a term of a window, and note its limbs."""
        if value is None:
            return None
        number, sort = self.term(value)
        exponent = number.as_tuple().exponent
        if isinstance(exponent, int):
            self._needed_limbs.update(range(exponent // LIMB_DIGITS, number.adjusted() // LIMB_DIGITS + 1))
        if not number.is_finite() or len(self._needed_limbs) > LIMBS_MAX:
            self.error = Refused(
                f"`sum` as a window function cannot add {number:.6}: the value is not finite, or the values need "
                "too many digits for an exact sum; exclude such rows with a `where` clause"
            )
            raise self.error
        return sort

    def _limb(self, value: SqlValue, limb: int) -> int:
        number = Decimal(0) if value is None else self.term(value).number
        if not number.is_finite():  # `_sort` refuses it
            return 0
        return int(EXACT.remainder(EXACT.scaleb(number, -limb * LIMB_DIGITS), 10**LIMB_DIGITS))

    def _window_sum(self, sort: int | None, *sums: int) -> SqlValue:
        if sort is None:
            return None
        parts = (EXACT.scaleb(each, limb * LIMB_DIGITS) for limb, each in zip(self.limbs, sums, strict=True))
        total = functools.reduce(EXACT.add, parts).normalize(EXACT)
        return float(total) if self.lacks_limbs else self.total(Decimal(f"{total:f}"), sort)

    def _json_number(self, document: SqlValue, *paths: SqlValue) -> SqlValue:
        value = self._extracted(document, *paths) if len(paths) == 1 else None
        return value if isinstance(value, int | float) else None

    def _extracted(self, document: SqlValue, path: SqlValue) -> SqlValue:
        value: SqlValue
        try:
            value, text = self._helper.execute("select ? ->> ?, ? -> ?", (document, path) * 2).fetchone()
        except sqlite3.Error as problem:
            self.error = problem
            raise
        if isinstance(value, float):
            near = float(text)
            is_float = text.endswith("9e999") or (self._has_floats and Decimal(repr(near)) == Decimal(text))
            return self._stand_ins.fix(near) if is_float else self._stand_ins.of(Decimal(text))
        return self._stand_ins.fix(value) if isinstance(value, int) else value


class _ExactSum:
    def __init__(self, functions: ExactFunctions) -> None:
        self._functions = functions
        self._total = Decimal(0)
        self._sort: int | None = None

    def step(self, value: SqlValue) -> None:
        if value is not None:
            number, sort = self._functions.term(value)
            try:
                self._total = EXACT.add(self._total, number)
            except ArithmeticError:
                self._functions.error = Refused(f"a sum has more than {EXACT.prec:,} digits")
                raise
            self._sort = max(sort, self._sort or _WHOLE)

    def finalize(self) -> SqlValue:
        return None if self._sort is None else self._functions.total(self._total, self._sort)
