"""Finds comparisons and arithmetic that SQLite answers without an error, but not as their writer means. Pure.

To SQLite each number is less than each text, and a time is a text. So `placed > unixepoch()` is true for all rows, and
`ended - started` subtracts the years. The scan has shown which values each column has, and that gives the types of
simple expressions. An expression of an unknown or mixed type gets no warning. Nothing here changes a result.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal, NamedTuple, TypeAlias

from zactor.clients.sql.cells import SqlColumn, moment_in
from zactor.clients.sql.functions import NUMBER
from zactor.clients.sql.numbers import SqlValue
from zactor.clients.sql.statement import SqlStatement, SqlToken, behind, token_at

_Tokens: TypeAlias = Sequence[SqlToken]
_Type: TypeAlias = Literal["number", "time", "text", ""]

DEPTH_MAX = 20
"""Levels of brackets and aliases that are followed."""

_ORDERINGS = frozenset(("<", ">", "<=", ">=", "between"))
_COMPARISONS = _ORDERINGS | {"=", "==", "!=", "<>", "is", "in"}
_ARITHMETIC = frozenset("+-*/%")
_SEPARATORS = _COMPARISONS | {
    *(",", "and", "or", "not", "like", "glob", "case", "when", "then", "else", "end", "as", "asc", "desc"),
    *("select", "distinct", "from", "where", "group", "having", "order", "by", "limit", "window"),
    *("join", "left", "inner", "cross", "on", "union", "intersect", "except"),
}
_SUMS = ("sum", "avg", "total")
_GIVE_NUMBERS = (*_SUMS, "count", "length", "round", "abs", "unixepoch", "julianday")
_KEEP_THE_TYPE = ("min", "max", "coalesce", "ifnull")
_YEAR_OR_MONTH = re.compile(r"(\d{4}(-\d\d)?)?")

_TYPES: dict[object, _Type] = {
    **dict.fromkeys(("bool", "int", "wide int", "big int", "float", "decimal", "nan"), "number"),
    **dict.fromkeys((bool, int, float, Decimal, timedelta), "number"),
    **dict.fromkeys(("utc", "naive", "date", datetime, date), "time"),
    **dict.fromkeys(("text", str), "text"),
}
"""By the sort of a column's value, or by the class of a value within JSON."""


class _Operand(NamedTuple):
    type: _Type = ""
    is_column: bool = False  # SQLite converts the other side to the type of a column
    text: str | None = None  # of a literal or a parameter


class _Part(NamedTuple):
    """Some tokens, and the separator before them."""

    separator: str
    tokens: _Tokens


class ComparisonCheck:
    """Checks a statement. `texts` has the literals and parameters that may be compared with numbers."""

    def __init__(
        self, statement: SqlStatement, columns: Mapping[str, list[SqlColumn]], parameters: Sequence[SqlValue]
    ) -> None:
        self.warnings: list[str] = []
        self._statement = statement
        self._columns = columns
        self._parameters = parameters
        self._names: dict[str, _Operand] = {}
        self._beside_texts: set[int] = set()  # the ids of tokens
        self._check(statement.tokens, 0)
        literals = (self._literal(each) for each in statement.tokens if id(each) not in self._beside_texts)
        self.texts = [each.text for each in literals if each.text is not None]

    def _check(self, tokens: _Tokens, depth: int) -> None:
        parts = list(_split(tokens, _SEPARATORS))
        for index, (before, part) in enumerate(itertools.pairwise(parts), 1):
            if part.separator == "in":
                others = [each.tokens for each in _split(part.tokens[1:-1], (",",))]
            elif part.separator == "between":
                others = [each.tokens for each in parts[index : index + 2]]
            else:
                others = [part.tokens] if part.separator in _COMPARISONS else []
            for other in others:
                self._compare(before.tokens, other, part.separator)
                self._compare(other, before.tokens, part.separator)
        for part in parts:
            terms = list(_split(part.tokens, _ARITHMETIC))
            for term in terms if len(terms) > 1 else ():
                self._check_term(term.tokens)
        index = 0
        while index < len(tokens) and depth < DEPTH_MAX:
            end = behind(tokens, index)
            if inner := tokens[index + 1 : end - 1]:
                self._check(inner, depth + 1)
                if token_at(tokens, index - 1).name in _SUMS:
                    self._check_term(inner)
            index = end

    def _check_term(self, tokens: _Tokens) -> None:
        if self._operand(tokens, 0).type == "time":
            name = _shown(tokens)
            self.warnings.append(f"{name} is a time, so arithmetic takes only its year; write unixepoch({name})")

    def _compare(self, left: _Tokens, right: _Tokens, sign: str) -> None:
        one = self._operand(left, 0)
        if one.type == "text" and len(right) == 1:
            self._beside_texts.add(id(right[0]))
        if hint := _hint_for(one, self._operand(right, 0), is_ordering=sign in _ORDERINGS):
            self.warnings.append(f"{_shown(left)} is a {one.type}, and {_shown(right)} is none; {hint}")

    def _operand(self, tokens: _Tokens, depth: int) -> _Operand:
        if not tokens or depth > DEPTH_MAX:
            return _Operand()
        first = tokens[0]
        if len(tokens) == 1:
            return self._named(first.name, depth) if first.name else self._literal(first)
        if len(list(_split(tokens, _SEPARATORS))) > 1:
            return _Operand()
        if len(list(_split(tokens, _ARITHMETIC))) > 1:
            return _Operand("number")
        if first.text == "(" and behind(tokens, 0) == len(tokens):
            return self._operand(tokens[1:-1], depth + 1)
        if tokens[1].text == ".":
            return self._operand(tokens[2:], depth + 1)
        if len(tokens) > 2 and tokens[1].text in ("->", "->>") and tokens[-2].text == "->>":
            return self._field(first, tokens[-1])
        if tokens[1].text == "(" and behind(tokens, 1) == len(tokens):
            return self._call(first.name, tokens[2:-1], depth)
        return _Operand()

    def _literal(self, token: SqlToken) -> _Operand:
        if token.sort == "parameter":
            value = self._parameters[int(token.text[1:]) - 1]
            (column,) = self._columns[token.text]
            return _Operand(_type_of(column.sorts), text=value if isinstance(value, str) else None)
        if token.sort == "text":
            return _Operand("text", text=token.content)
        return _Operand("number" if token.sort == "number" else "")

    def _named(self, name: str, depth: int) -> _Operand:
        """Return the type of a name, if all columns and aliases of that name agree."""
        if name not in self._names:
            self._names[name] = _Operand()  # an alias may mention its own name
            found = {_Operand(_type_of(each.sorts), is_column=True) for each in self._columns.get(name, ())}
            found |= {self._operand(each, depth + 1) for each in self._statement.expressions_named(name)}
            if name == "key" and self._statement.names.isdisjoint(("json_each", "json_tree")):
                found.add(_Operand("text", is_column=True))
            if len(found) == 1:
                self._names[name] = found.pop()
        return self._names[name]

    def _field(self, document: SqlToken, path: SqlToken) -> _Operand:
        field = path.content.rpartition(".")[2]
        inner = [each.inner for each in self._columns.get(document.name, ()) if each.inner is not None]
        return _Operand(_type_of(kind for each in inner for kind in each.classes_by_field.get(field, ())))

    def _call(self, function: str, arguments: _Tokens, depth: int) -> _Operand:
        if function in _KEEP_THE_TYPE:
            types = {self._operand(each.tokens, depth + 1).type for each in _split(arguments, (",",))}
            return _Operand(types.pop() if len(types) == 1 else "")
        if function == "json_extract" and len(arguments) == 3:
            return self._field(arguments[0], arguments[-1])
        if function == "strftime":  # with %s it gives the digits of some number
            return _Operand("text", text="0" if token_at(arguments, 0).content == "%s" else None)
        if function in ("date", "datetime"):
            return _Operand("time")
        return _Operand("number" if function in _GIVE_NUMBERS else "")


def _hint_for(one: _Operand, other: _Operand, *, is_ordering: bool) -> str:
    """Return the fix for a comparison that does not do what it seems to do, or ""."""
    if one.type == "time" and other.type == "number":
        return "unixepoch(time) gives seconds, and wall_ns has 1e9 times as many"
    if one.type == "time" and other.type == "text":
        if other.text is None:
            return "put both into datetime()" if one.is_column and other.is_column else ""
        is_time = moment_in(other.text) or (is_ordering and _YEAR_OR_MONTH.fullmatch(other.text))
        return "" if is_time else "write a time as '2026-03-02' or '2026-03-02T10:30:00Z'"
    if one.type != "number" or other.type != "text":
        return ""
    if other.text is not None and not NUMBER.fullmatch(other.text):
        return "true and false have no quotes, a member of an enum is its value, and unixepoch(time) gives seconds"
    is_converted = one.is_column or (other.is_column and not is_ordering)
    return "" if is_converted else "write a number without quotes, or cast(text as numeric)"


def _type_of(sorts: Iterable[object]) -> _Type:
    types = {_TYPES.get(each, "") for each in sorts}
    return types.pop() if len(types) == 1 else ""


def _split(tokens: _Tokens, separators: Collection[str]) -> Iterator[_Part]:
    """Split tokens outside of brackets. `not in`, `not between` and `is not` count as without their `not`."""
    separator = ""
    start = 0
    index = 0
    while index < len(tokens):
        word = tokens[index].keyword
        if word in separators:
            is_pair = start == index and "not" in (separator, word)
            if not is_pair:
                yield _Part(separator, tokens[start:index])
            if not is_pair or word != "not":
                separator = word
            start = index + 1
        index = behind(tokens, index)
    yield _Part(separator, tokens[start:])


def _shown(tokens: _Tokens) -> str:
    return "".join(each.space + each.text for each in tokens).strip()[:60]
