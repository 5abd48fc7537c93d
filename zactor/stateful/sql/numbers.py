"""Exact numbers in SQLite, which has only floats and whole numbers of 64 bits.

A `Decimal` as text with a collation would sort rightly. But to SQLite each text is greater than each number, so
`having sum(amount) > 100` would hold for all rows. So each exact number has a float as its *stand-in*, and stand-ins
have the order of their numbers. Then every comparison, join, group, `min` and `max` of SQLite is exact as it is.

- A *short* number has at most 15 digits. Its stand-in is the nearest float, which gives the digits back.
- *Long* numbers may share their nearest float. They are sorted with all other numbers of the query, and get the next
  free floats. If none is free, the query fails. A sum may be a new long number: then the statement runs again.
"""

from __future__ import annotations

import decimal
import math
import sqlite3
from collections.abc import Iterable
from decimal import Decimal
from typing import TypeAlias

from zactor.errors import Refused

SqlValue: TypeAlias = int | float | str | bytes | None

SHORT_INT = 10**15
"""Whole numbers below this size are short."""

INT64 = range(-(1 << 63), 1 << 63)

EXACT = decimal.Context(prec=10_000, Emax=decimal.MAX_EMAX, Emin=decimal.MIN_EMIN, traps=[decimal.Inexact])
"""The context of sums. A sum with more digits fails."""

_FIX = "insert into numbers values (?, ?, ?, null) on conflict do update set fixed = excluded.fixed where fixed is null"
_FLOAT_MAX = 1e308  # leaves free floats for the numbers beyond
_INVERTED = str.maketrans("0123456789", "9876543210")


def short_float(number: Decimal) -> float | None:
    """Return the stand-in of a short number, and None for a long number."""
    near = float(number)
    if -SHORT_INT < near < SHORT_INT:
        return near if Decimal(f"{near:.15g}") == number else None
    return None if number.is_finite() else near


def sort_key(number: Decimal) -> str:
    """Return a text that sorts as a finite number does, and is equal for equal numbers."""
    if not number:
        return "1"
    digits, _, _ = f"{number.copy_abs():e}".partition("e")
    size = f"{number.adjusted() + 5 * 10**18:019}{digits.replace('.', '').rstrip('0')}"
    return f"2{size}" if number > 0 else f"0{size.translate(_INVERTED)}~"


class StandIns:
    """Assigns the stand-ins of one query. `is_stale` says that a new number has appeared since the last `arrange`."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self.has_long = False
        self.is_stale = False
        self._is_arranged = False
        self._database = database
        database.execute("create table numbers(sort_key primary key, number, fixed, stand_in) without rowid")

    def of(self, number: Decimal) -> int | float:
        """Return the stand-in of a number. While `is_stale`, the result is only an approximation."""
        short = short_float(number)
        if short is not None:
            return self.fix(short)
        self.has_long = True
        key = sort_key(number)
        found = self._database.execute("select stand_in from numbers where sort_key = ?", (key,)).fetchone()
        if found is None:
            self._database.execute("insert into numbers values (?, ?, null, null)", (key, str(number)))
            self.is_stale = True
            whole = number.to_integral_value()
            if whole.copy_abs() < SHORT_INT // 1000:  # a count may be compared with this number
                self.fix(int(whole))
        stand_in: int | float | None = found and found[0]
        return float(number) if stand_in is None else stand_in

    def fix(self, plain: float) -> int | float:
        """Note and return a number that is its own stand-in.

        Long numbers must get stand-ins on the correct side of it.
        """
        if self.has_long and math.isfinite(plain):
            # A float counts with its shortest digits, but beyond 2**53 SQLite compares it with an int by all digits.
            number = Decimal(repr(plain) if abs(plain) < 1 << 53 else plain)
            if self._database.execute(_FIX, (sort_key(number), str(number), plain)).rowcount:
                self.is_stale = True
        return plain

    def long_number(self, stand_in: float) -> Decimal | None:
        """Return the long number that has this stand-in, or None."""
        if not self._is_arranged:
            return None
        for (text,) in self._database.execute("select number from numbers where stand_in = ?", (stand_in,)).fetchall():
            if short_float(Decimal(text)) is None:
                return Decimal(text)
        return None

    def are_floats(self) -> bool:
        """Return whether every stand-in fits into a column of floats. A long number that equals an int may not fit."""
        sql = "select 1 from numbers where fixed != cast(fixed as real) limit 1"
        return not self._database.execute(sql).fetchall()

    def arrange(self, plain: Iterable[int | float]) -> None:
        """Assign stand-ins to all long numbers, in the right order among the numbers `plain`. Raises `Refused`."""
        for each in plain:
            self.fix(each)
        database = self._database
        # Upwards, each number takes the next free float. Downwards, it gives way to the fixed numbers above it.
        places: list[int | float] = []
        below: int | float = -math.inf
        for text, fixed in database.execute("select number, fixed from numbers order by sort_key"):
            below = max(_preferred_stand_in(text), _next_float(below, math.inf)) if fixed is None else fixed
            places.append(below)
        database.execute("create table arranged(sort_key primary key, number, fixed, stand_in) without rowid")
        above: int | float = math.inf
        text_above = ""
        for key, text, fixed in database.execute("select sort_key, number, fixed from numbers order by sort_key desc"):
            place = places.pop()
            if fixed is None:
                place = min(place, _next_float(above, -math.inf))
            elif place >= above and text_above:
                hint = "select fewer columns, and compare the numbers in Python"
                raise Refused(
                    f"the numbers {text:.60} and {text_above:.60} are too close for SQLite to tell apart; {hint}"
                )
            database.execute("insert into arranged values (?, ?, ?, ?)", (key, text, fixed, place))
            above = place
            text_above = text if fixed is None else ""
        database.execute("drop table numbers")
        database.execute("alter table arranged rename to numbers")
        database.execute("create index by_stand_in on numbers(stand_in)")
        self.is_stale = False
        self._is_arranged = True


def _preferred_stand_in(text: str) -> float:
    """Return the preferred stand-in of a long number: the nearest float that is not the stand-in of a short number.

    Arithmetic may yield a short number, which must not be mistaken for the long number.
    """
    near = max(-_FLOAT_MAX, min(_FLOAT_MAX, float(text)))
    short = f"{near:.15g}"
    if abs(near) > SHORT_INT or float(short) != near or Decimal(text) == Decimal(short):
        return near
    return math.nextafter(near, math.inf if Decimal(text) > Decimal(short) else -math.inf)


def _next_float(number: float, towards: float) -> float:
    near = float(number)
    is_beyond = near > number if towards > 0 else near < number
    return near if is_beyond else math.nextafter(near, towards)
