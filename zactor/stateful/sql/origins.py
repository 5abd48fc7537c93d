"""Restores the Python types in a result, where SQLite returns a float for a Decimal, and a text for a time.

The columns that an expression mentions decide the type. A wrong guess changes only the type of a value, never the rows.
"""

from __future__ import annotations

import contextlib
import math
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal

from zactor.errors import UserError
from zactor.stateful.sql.cells import SqlColumn, ValueSort
from zactor.stateful.sql.numbers import EXACT, SHORT_INT, SqlValue, StandIns
from zactor.stateful.sql.statement import SqlToken, token_at

_KEEPS_A_VALUE = ("min", "max", "coalesce", "ifnull", "nullif", "lag", "lead", "first_value", "last_value")


class JsonText(str):
    """A nested value as JSON. Programs get a text, and `--json` writes the nested value itself."""

    __slots__ = ()


class ValueOrigins:
    """Restores the values of one result column, by the stored columns that its expression mentions.

    `columns` has all loaded columns and parameters, by name.
    """

    def __init__(self, tokens: Sequence[SqlToken], columns: Mapping[str, list[SqlColumn]], stand_ins: StandIns) -> None:
        self._stand_ins = stand_ins
        own = [column for token in tokens for column in columns.get(token.name or token.text, ())]
        if not own and _has_star(tokens):
            own = [column for each in columns.values() for column in each]
        inner = [column.inner for column in own if column.inner is not None]
        self._columns = list(dict.fromkeys((*own, *inner)))
        self._places = max((column.places for column in self._columns), default=0)
        sorts = {sort for column in own for sort in column.sorts}
        if any(token.name == "key" for token in tokens):
            sorts.add("text")
        # `_only` is the one sort of all values, or None if the expression mixes sorts or computes.
        self._only = next(iter(sorts)) if len(sorts) == 1 and _keeps_values(tokens) else None
        self._sorts = sorts.union(*(_sorts_at(tokens, column) for column in inner))
        is_exact = "float" not in self._sorts and all(token.text != "/" and token.name != "real" for token in tokens)
        self._is_sum = is_exact and any(token.name == "sum" for token in tokens)

    def restored(self, value: SqlValue) -> object:
        """Return a value of the result with its original Python type."""
        if isinstance(value, float):
            return self._number(value)
        if isinstance(value, int):
            if abs(value) >= SHORT_INT and "decimal" in self._sorts and "wide int" not in self._sorts:
                return Decimal(value)
            return bool(value) if self._only == "bool" and value in (0, 1) else value
        if not isinstance(value, str) or self._only in (None, "text"):
            return value
        with contextlib.suppress(ValueError):  # the text is from a column of the same name
            if self._only == "date":
                return date.fromisoformat(value)
            if self._only in ("utc", "naive"):
                return datetime.fromisoformat(value).replace(tzinfo=UTC if self._only == "utc" else None)
        return JsonText(value) if self._only == "json" else value

    def _number(self, value: float) -> object:
        long = self._stand_ins.long_number(value)
        if "decimal" not in self._sorts:
            if long is None:
                return value
            if "float" in self._sorts and "big int" not in self._sorts:
                return float(long)
            return int(long) if long == long.to_integral_value() else long
        if long is not None:
            return long
        for column in self._columns:
            if value in column.spellings:
                return column.spellings[value]
        # Arithmetic on Decimals has 15 right digits. But a stored float has all of its digits.
        number = Decimal(repr(value) if "float" in self._sorts or self._only else f"{value:.15g}")
        if self._is_sum and float(f"{value:.15g}") != value and number.adjusted() + self._places >= 15:
            raise UserError(
                f"the sum {number} is rounded, since arithmetic has only 15 digits; round each term, as in "
                "sum(round(a * b, 2)), or write total() for an approximate sum"
            )
        if math.isinf(value) or abs(value) >= SHORT_INT:
            return number
        return EXACT.add(number, Decimal((0, (0,), -min(self._places, 100))))  # adds 0.00, which pads the places


def _has_star(tokens: Sequence[SqlToken]) -> bool:
    """Return whether an expression has a `*` that stands for all columns, and is no multiplication."""
    stars = (index for index, token in enumerate(tokens) if token.text == "*")
    return any(token_at(tokens, index + 1).keyword in ("", ",", "from") for index in stars)


def _keeps_values(tokens: Sequence[SqlToken]) -> bool:
    """Return whether an expression only chooses among stored values."""
    for index, token in enumerate(tokens):
        is_call = bool(token.name) and token_at(tokens, index + 1).text == "("
        if is_call and token.name not in (*_KEEPS_A_VALUE, "over") and token.sort == "word":
            return False
        if not token.name and token.sort != "parameter" and token.text not in "(),.":
            return False
    return True


def _sorts_at(tokens: Sequence[SqlToken], inner: SqlColumn) -> set[ValueSort]:
    """Return the sorts of the values within JSON. The fields that the paths name tell floats from Decimals."""
    fields = [field for token in tokens if token.sort == "text" for field in re.findall(r"\w+", token.content)]
    named = {sort for field in fields for sort in inner.sorts_by_field.get(field, ())}
    if not named:
        return inner.sorts
    return (inner.sorts - {"float", "decimal"}) | named
