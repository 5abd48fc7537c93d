"""Warns of comparisons, casts and arithmetic that SQLite accepts, but evaluates against the writer's intent. Pure.

To SQLite each number is less than each text, and a time is a text. So `placed > unixepoch()` is true for all rows, and
`ended - started` subtracts the years. The scan has shown which values each column has, and that gives the types of
simple expressions. An expression of an unknown or mixed type passes. A finding refuses the query.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal, NamedTuple, TypeAlias

import msgspec

from zactor.stateful.sql.cells import SqlColumn, moment_in
from zactor.stateful.sql.functions import NUMBER
from zactor.stateful.sql.numbers import SqlValue
from zactor.stateful.sql.statement import SqlStatement, SqlToken, behind, token_at
from zactor.stateful.sql.times import TIME_FUNCTIONS

_Tokens: TypeAlias = Sequence[SqlToken]
_Type: TypeAlias = Literal["number", "time", "text", "list or object", "JSON text", ""]
"""A JSON text is the result of `->`, in which a text keeps its quotes."""

DEPTH_MAX = 20
"""The most levels of brackets and aliases that the check follows."""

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
_ROUND_THEIR_ARGUMENTS = (
    *("avg", "total", "round", "abs", "floor", "ceil", "ceiling", "trunc", "mod", "pow", "power"),
    *("cast", "printf", "format", "group_concat"),
)
_KEEP_THE_TYPE = ("min", "max", "coalesce", "ifnull")
_TAKE_TEXTS = ("lower", "upper", "length", "trim", "substr", "substring")
_GIVE_NO_FRACTIONS = ("round", "floor", "ceil", "ceiling", "trunc", "cast", "count", "length", "unixepoch", "strftime")
_DIGITS_OF_CODES = {"%Y": "0000", "%j": "000", "%w": "0", **dict.fromkeys(("%m", "%d", "%H", "%M", "%S", "%W"), "00")}
_OWN_TYPES = re.compile("char|clob|text|blob|real|floa|doub")
"""The type names whose casts work as expected.

A cast to any other type gives a number, and a whole number if possible.
"""
_WHOLE_TYPES = re.compile(r"(un)?signed|u?(big|small|tiny|medium|huge)?int(eger|[0-9]*)")
_YEAR_OR_MONTH = re.compile(r"(\d{4}(-\d\d)?)?")

_TYPES: dict[object, _Type] = {
    **dict.fromkeys(("bool", "int", "wide int", "big int", "float", "decimal", "nan"), "number"),
    **dict.fromkeys((bool, int, float, Decimal, timedelta), "number"),
    **dict.fromkeys(("utc", "naive", "date", datetime, date), "time"),
    **dict.fromkeys(("text", str), "text"),
    "json": "list or object",
}
"""The type of a value, by the value's sort in a column, or by its class within JSON."""

_FIXES = {
    **dict.fromkeys(("=", "=="), "write x is {null}"),
    **dict.fromkeys(("<>", "!="), "write x is not {null}"),
    **dict.fromkeys(("<", ">", "<=", ">=", "like", "between"), "test for it with is null"),
}


class _Operand(NamedTuple):
    type: _Type = ""
    is_column: bool = False  # SQLite converts the other side to the type of a column
    text: str | None = None  # of a literal or a parameter
    form: str = ""  # "date" or "midnight" for such a time; for a formatted time its text, with 0 for each digit
    inner: _Type = ""  # of the value in a JSON text


class _Part(NamedTuple):
    """Some tokens, and the separator before them."""

    separator: str
    tokens: _Tokens


class ComparisonCheck:
    """Checks the comparisons of a statement, and collects `warnings`.

    `texts` has the literals and parameters that are texts, and may be compared with numbers.
    """

    def __init__(
        self, statement: SqlStatement, columns: Mapping[str, list[SqlColumn]], parameters: Sequence[SqlValue]
    ) -> None:
        self.warnings: list[str] = []
        self._statement = statement
        self._columns = columns
        self._parameters = parameters
        self._names: dict[str, _Operand] = {}
        self._inner: dict[str, list[SqlColumn]] = {}
        self._beside_texts: set[int] = set()  # the ids of tokens
        self._check(statement.tokens, 0)  # fills `_beside_texts` for the next line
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
                others = [part.tokens] if part.separator in (*_COMPARISONS, "like") else []
            for other in others:
                self._compare(before.tokens, other, part.separator)
                self._compare(other, before.tokens, part.separator)  # each hint looks at one direction only
            if {before.separator, part.separator} <= _COMPARISONS and len(list(_split(before.tokens, ("||",)))) > 1:
                self.warnings.append(f"|| joins texts in {_shown(before.tokens)}; between conditions, write or")
        for part in parts:
            terms = list(_split(part.tokens, _ARITHMETIC))
            for term in terms if len(terms) > 1 else ():
                self._check_term(term.tokens)
            if len(terms) > 1 and part.tokens[0].text != "*":  # else it is the star of all columns
                self._check_digits(part.tokens, part.tokens)
            if any(term.separator == "%" for term in terms) and self._has_fractions(part.tokens):
                self.warnings.append(f"% drops the fractions in {_shown(part.tokens)}; write mod(a, b)")
            if _joins_before_it_computes(terms):
                self.warnings.append(
                    f"|| is evaluated before the arithmetic in {_shown(part.tokens)}; put the arithmetic into brackets"
                )
        self._check_cases(parts)
        self._check_sorting(parts)
        index = 0
        while index < len(tokens) and depth < DEPTH_MAX:
            end = behind(tokens, index)
            if inner := tokens[index + 1 : end - 1]:
                self._check(inner, depth + 1)
                function = token_at(tokens, index - 1).name
                if function in _SUMS:
                    self._check_term(inner, is_checked_by_row=function == "sum")
                if function in _ROUND_THEIR_ARGUMENTS and not _is_cast_to_real(tokens[index - 1 : end]):
                    self._check_digits(inner, tokens[index - 1 : end])
                is_divided = "/" in (token_at(tokens, index - 2).text, token_at(tokens, end).text)
                hint = (
                    self._hint_for_cast(inner, is_divided)
                    if function == "cast"
                    else self._hint_for_call(function, inner)
                )
                if hint:
                    self.warnings.append(f"{_shown(tokens[index - 1 : end])} {hint}")
            index = end

    def _check_cases(self, parts: list[_Part]) -> None:
        """Compare x with each y of `case x when y then`."""
        subjects: list[_Tokens] = []  # one for each open `case`; empty if its branches have conditions
        for part, following in itertools.pairwise(parts):
            if part.separator == "case":
                subjects.append(part.tokens if following.separator == "when" else ())
            elif part.separator == "end" and subjects:
                subjects.pop()
            elif (part.separator, following.separator) == ("when", "then") and subjects and subjects[-1]:
                self._compare(subjects[-1], part.tokens, "=")
                self._compare(part.tokens, subjects[-1], "=")

    def _check_sorting(self, parts: list[_Part]) -> None:
        clause = ""
        for part in parts:
            clause = clause if part.separator in ("by", ",", "asc", "desc") else part.separator
            operand = self._operand(part.tokens, 0) if clause == "order" else _Operand()
            if operand.inner == "number":
                self.warnings.append(f"{_shown(part.tokens)} is a JSON text, so 10 sorts before 9; write ->>")

    def _hint_for_cast(self, tokens: _Tokens, is_divided: bool) -> str:
        *_, last = _split(tokens, ("as",))
        value = tokens[: -len(last.tokens) - 1]
        name = token_at(last.tokens, 0).name
        operand = self._operand(value, 0)
        is_whole = _WHOLE_TYPES.fullmatch(name)
        is_numeric = name in ("numeric", "decimal", "dec", "number")
        if name.startswith(("date", "time", "interval", "year")):
            return "gives only the first number, such as the year; write date(x), time(x) or datetime(x)"
        if operand.type == "time" and not re.search("char|clob|text|blob|string", name):
            return "gives only the year; write unixepoch(time)"
        if operand.type == "JSON text" and operand.inner in ("text", "time"):
            return "keeps the quotes of JSON; write ->>"
        if _OWN_TYPES.search(name) or (name.startswith("bool") and operand.type == "number"):
            return ""
        if not is_whole and not is_numeric:
            return "gives a number, since SQLite has only the types integer, real, text and blob; leave the cast out"
        if is_numeric and (is_divided or len(last.tokens) > 1):
            return "does not round, and does not convert an integer to a float; write round(x, 2), or cast(x as real)"
        if is_whole and self._has_fractions(value):
            return "cuts off the fraction, so 19.90 * 100 gives 1989; write round(x) or floor(x) within it"
        return ""

    def _hint_for_call(self, function: str, tokens: _Tokens) -> str:
        if function not in (*_TAKE_TEXTS, *TIME_FUNCTIONS, "min", "max", "round"):
            return ""
        arguments = [each.tokens for each in _split(tokens, (",",))]
        first, *others = (self._operand(each, 0) for each in arguments)
        if function in ("min", "max"):
            return "compares JSON texts, so 10 is less than 9; write ->>" if first.inner == "number" else ""
        if function in _TAKE_TEXTS and first.inner in ("text", "time"):
            return "sees the quotes of JSON; write ->>"
        if function == "length" and first.type == "list or object":
            return "counts the characters of JSON; write json_array_length(list)"
        if function == "round" and others and token_at(arguments[1], 0).text == "-":
            return "treats negative places as 0; write round(x / 100.0) * 100"
        if function == "strftime" and first.text is not None and "%" not in first.text:
            return "has no % code in its format; write strftime('%Y-%m-%d %H:%M', time)"
        texts = [(each.text or "").lower() for each in (first, *others)]
        if function in TIME_FUNCTIONS and "utc" in texts and "localtime" not in texts:
            is_utc = "now" in texts or any(each.is_column for each in (first, *others))
            return (
                "shifts the time by this machine's UTC offset, but the time is already in UTC; leave 'utc' out"
                if is_utc
                else ""
            )
        return ""

    def _has_fractions(self, tokens: _Tokens) -> bool:
        """Return whether an expression mentions a column or a field with floats or Decimals, and may keep fractions."""
        if len(list(_split(tokens, _COMPARISONS))) > 1:
            return False
        skipped_until = 0
        for index, token in enumerate(tokens):
            if index >= skipped_until and token.name in _GIVE_NO_FRACTIONS and token_at(tokens, index + 1).text == "(":
                end = behind(tokens, index + 1)
                has_places = len(list(_split(tokens[index + 2 : end - 1], (",",)))) > 1
                skipped_until = index if has_places else end
            if index < skipped_until:
                continue
            if any(each.sorts & {"float", "decimal"} for each in self._columns.get(token.name, ())):
                return True
            if token.text == "->>":
                field = token_at(tokens, index + 1).content.rpartition(".")[2]
                if any(field in each.sorts_by_field for each in self._inner_columns(token_at(tokens, index - 1))):
                    return True
        return False

    def _check_digits(self, operands: _Tokens, expression: _Tokens) -> None:
        if self._has_long(operands, frozenset()):
            self.warnings.append(
                f"{_shown(expression)} would round numbers of more than 15 digits; compute it in Python, or accept "
                "that with cast(x as real)"
            )

    def _has_long(self, tokens: _Tokens, aliases: frozenset[str]) -> bool:
        """Return whether an expression may have the value of a long number. It is within these `aliases`."""
        skipped_until = 0
        for index, token in enumerate(tokens):
            if index < skipped_until:
                continue
            following = token_at(tokens, index + 1).text
            if token.name and following == "(":
                end = behind(tokens, index + 1)
                if token.name in ("count", "over", "filter") or _is_cast_to_real(tokens[index:end]):
                    skipped_until = end
            elif following == "->>" or (token.name and token_at(tokens, index - 2).name == "json_extract"):
                field = token_at(tokens, index + 2).content.rpartition(".")[2]
                inner = (each for each in self._inner_columns(token) if each.has_long)
                if any(field in each.sorts_by_field or field not in each.classes_by_field for each in inner):
                    return True
            elif any(each.has_long for each in self._columns.get(token.name or token.text, ())):
                return True
            elif token.name and token.name not in aliases and len(aliases) < DEPTH_MAX:
                named = self._statement.expressions_named(token.name)
                if any(self._has_long(each, aliases | {token.name}) for each in named):
                    return True
        return False

    def _check_term(self, tokens: _Tokens, *, is_checked_by_row: bool = False) -> None:
        operand = self._operand(tokens, 0)
        is_name = len(tokens) == 1 or (len(tokens) == 3 and tokens[1].text == ".")
        columns = self._columns.get(tokens[-1].name, ()) if is_name and not is_checked_by_row else ()
        if columns and all(each.has_words for each in columns):
            self.warnings.append(
                f"{_shown(tokens)} has texts that are no numbers, and arithmetic would take them for numbers; "
                "exclude such rows with a `where` clause, and write cast(x as real)"
            )
        if operand.type == "text" and operand.text is not None and not NUMBER.fullmatch(operand.text):
            self.warnings.append(f"arithmetic takes the text {_shown(tokens)} for a number; join texts with ||")
        if operand.type == "time":
            name = _shown(tokens)
            self.warnings.append(f"{name} is a time, so arithmetic takes only its year; write unixepoch({name})")

    def _compare(self, left: _Tokens, right: _Tokens, sign: str) -> None:
        one = self._operand(left, 0)
        if one.type == "text" and len(right) == 1:
            self._beside_texts.add(id(right[0]))
        other = self._operand(right, 0)
        is_ordering = sign in _ORDERINGS
        if sign == "like":
            if hint := _hint_for_pattern(one, other.text or "%"):
                self.warnings.append(f"{_shown(left)} is never like {_shown(right)}; {hint}")
        elif hint := _hint_for_form(one, other, is_ordering=is_ordering):
            self.warnings.append(
                f"{_shown(left)} and {_shown(right)} are compared as texts, but have different formats; {hint}"
            )
        elif hint := _hint_for_json(one, other, sign) or _hint_for(one, other, is_ordering=is_ordering):
            self.warnings.append(f"{_shown(left)} is a {one.type}, and {_shown(right)} is not; {hint}")

    def _operand(self, tokens: _Tokens, depth: int) -> _Operand:
        if not tokens or depth > DEPTH_MAX:
            return _Operand()
        first = tokens[0]
        if len(tokens) == 1 and first.keyword in ("current_date", "current_timestamp"):
            return _Operand("time", form="date" if first.keyword == "current_date" else "")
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
        if len(tokens) > 2 and tokens[1].text in ("->", "->>") and tokens[-2].text == "->":
            return _Operand("JSON text", inner=self._field(first, tokens[-1]).type)
        if tokens[1].text == "(" and behind(tokens, 1) == len(tokens):
            return self._call(first.name, tokens[2:-1], depth)
        return _Operand()

    def _literal(self, token: SqlToken) -> _Operand:
        if token.sort == "parameter":
            value = self._parameters[int(token.text[1:]) - 1]  # `SqlStatement` has made each parameter `?N`
            (column,) = self._columns[token.text]
            return _Operand(_type_of(column.sorts), text=value if isinstance(value, str) else None)
        if token.sort == "text":
            return _Operand("text", text=token.content)
        return _Operand("number" if token.sort == "number" else "")

    def _named(self, name: str, depth: int) -> _Operand:
        """Return the type of a name, if all columns and aliases of that name agree."""
        if name not in self._names:
            self._names[name] = _Operand()  # an alias may mention its own name
            found = set(map(_operand_of, self._columns.get(name, ())))
            found |= {self._operand(each, depth + 1) for each in self._statement.expressions_named(name)}
            if name == "key" and self._statement.names.isdisjoint(("json_each", "json_tree")):
                found.add(_Operand("text", is_column=True))
            if len(found) == 1:
                self._names[name] = found.pop()
        return self._names[name]

    def _field(self, document: SqlToken, path: SqlToken) -> _Operand:
        field = path.content.rpartition(".")[2]
        inner = self._inner_columns(document)
        return _Operand(_type_of(kind for each in inner for kind in each.classes_by_field.get(field, ())))

    def _inner_columns(self, document: SqlToken) -> list[SqlColumn]:
        """Return the values within the JSON of a column, or of the columns behind an alias or `json_each`."""
        if document.name not in self._inner:
            names = {each.name or each.text for each in self._statement.origins_of([document])}
            columns = [each for name in names for each in self._columns.get(name, ())]
            self._inner[document.name] = [each.inner for each in columns if each.inner is not None]
        return self._inner[document.name]

    def _call(self, function: str, arguments: _Tokens, depth: int) -> _Operand:
        if function in _KEEP_THE_TYPE:
            types = {self._operand(each.tokens, depth + 1).type for each in _split(arguments, (",",))}
            return _Operand(types.pop() if len(types) == 1 else "")
        if function == "json_extract" and len(arguments) == 3:
            return self._field(arguments[0], arguments[-1])
        if function == "strftime":  # with %s it gives the digits of some number
            form = token_at(arguments, 0).content
            digits = re.sub("%.", lambda code: _DIGITS_OF_CODES.get(code[0], "%"), re.sub("[0-9]", "0", form))
            is_known = token_at(arguments, 0).sort == "text" and "%" not in digits
            return _Operand("text", text="0" if form == "%s" else None, form=digits if is_known else "")
        if function == "time":
            return _Operand(form="00:00:00")
        if function == "datetime" and token_at(arguments, len(arguments) - 1).content.startswith("start of "):
            return _Operand("time", form="midnight")
        if function in ("date", "datetime", "local_time"):
            return _Operand("time", form="date" if function == "date" else "")
        return _Operand("number" if function in _GIVE_NUMBERS else "")


def null_warnings(statement: SqlStatement) -> Iterator[str]:
    """Yield a warning, with the right form, for each comparison with NULL, which is never true.

    A parameter that is None counts as NULL. But `:name is null or name = :name` is how people write an optional filter,
    so a statement that tests such a parameter gets no warning for any of them.
    """
    tokens = statement.tokens
    nulls = _indices_of_nulls(statement)
    for index in nulls:
        before = token_at(tokens, index - 1).keyword
        after = token_at(tokens, index + 1).keyword
        is_literal = tokens[index].sort != "parameter"
        subject = "NULL" if is_literal else "a parameter that is None"
        if before in ("is", "not", "from"):
            continue
        sign = before if before in _FIXES else after
        if sign in _FIXES:
            fix = _FIXES[sign].format(null="null" if is_literal else "?")
            yield f"{sign} with {subject} is never true; {fix}"
        elif is_literal and (before, after) == ("when", "then"):
            yield "`when null` is never true; write `case when x is null then`"
    for index, token in enumerate(tokens):
        if token.keyword == "in" and token_at(tokens, index + 1).text == "(" and _has_null(statement, index + 1, nulls):
            if token_at(tokens, index - 1).keyword == "not":
                yield "`not in` is never true with NULL or None in its list; leave that out, and add: and x is not null"
            else:
                yield "`in` never finds the NULL or None in its list; leave that out, and add: or x is null"


def _indices_of_nulls(statement: SqlStatement) -> list[int]:
    tokens = statement.tokens
    literals = [index for index, token in enumerate(tokens) if token.keyword == "null"]
    parameters = [
        index for index, token in enumerate(tokens) if token.sort == "parameter" and _value(statement, token) is None
    ]
    is_tested = any(token_at(tokens, index + 1).keyword in ("is", "isnull", "notnull") for index in parameters)
    return literals if is_tested else literals + parameters


def _has_null(statement: SqlStatement, start: int, nulls: Sequence[int]) -> bool:
    """Return whether the list in the bracket at `start` has NULL as an item, also by `json_each` of a parameter."""
    tokens = statement.tokens
    end = behind(tokens, start) - 1
    inner = tokens[start + 1 : end]
    if token_at(inner, 0).keyword in ("select", "with", "values"):
        is_whole_list = [each.keyword for each in inner[:-2]] == ["select", "value", "from", "json_each", "("]
        items = _value(statement, inner[-2]) if is_whole_list and inner[-2].sort == "parameter" else ()
        return isinstance(items, list | tuple | set | frozenset) and any(each is None for each in items)
    items_at = set()
    index = start + 1
    while index < end:
        if tokens[index - 1].text in ("(", ",") and tokens[index + 1].text in (")", ","):
            items_at.add(index)
        index = behind(tokens, index)
    return not items_at.isdisjoint(nulls)


def _value(statement: SqlStatement, parameter: SqlToken) -> object:
    return statement.values[int(parameter.text[1:]) - 1]


def _is_cast_to_real(call: _Tokens) -> bool:
    return call[0].name == "cast" and token_at(call, len(call) - 2).name in ("real", "float", "double")


def _operand_of(column: SqlColumn) -> _Operand:
    return _Operand(_type_of(column.sorts), is_column=True, form="date" if column.sorts == {"date"} else "")


def _joins_before_it_computes(terms: list[_Part]) -> bool:
    """Return whether a term of arithmetic has `||`. SQLite binds that tighter than `*`, and PostgreSQL does not."""
    has_operator = any(term.tokens and term.tokens[-1].text != "||" for term in terms[:-1])  # else only signs
    return has_operator and any(len(list(_split(term.tokens, ("||",)))) > 1 for term in terms)


def _hint_for_pattern(one: _Operand, pattern: str) -> str:
    if one.type == "time" and re.match(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T", pattern):
        return "a time has a space in the place of the T"
    if one.type == "JSON text" and one.inner in ("text", "time") and pattern[0] not in '%_"[':
        return "-> keeps the quotes of JSON, so write ->>"
    return ""


def _hint_for_form(one: _Operand, other: _Operand, *, is_ordering: bool) -> str:
    """Return the fix for two times whose texts differ where the times are equal, or ""."""
    if (one.form, other.form) == ("date", "midnight"):
        return "put both into date()"
    if one.type == "time" or not one.form or other.text is None or other.type != "text":
        return ""
    digits = re.sub("[0-9]", "0", other.text)
    shorter, longer = sorted((one.form, digits), key=len)
    is_beginning = longer.startswith(shorter) and not longer.startswith(f"{shorter}0")
    return "" if digits == one.form or (is_ordering and is_beginning) else f"write all digits, as in '{one.form}'"


def _hint_for_json(one: _Operand, other: _Operand, sign: str) -> str:
    """Return the fix for a comparison of JSON with a plain value, or ""."""
    kinds = ("list or object", "JSON text")
    is_listed_parameter = one.type == "list or object" and not one.is_column and sign == "in"
    if one.type not in kinds or other.type in kinds or not (other.type or is_listed_parameter):
        return ""
    is_json = other.text is not None and sign not in _ORDERINGS and _is_compact_json(other.text)
    if one.type == "JSON text":
        lacks_quotes = one.inner == "text" and not (other.text or "").startswith(('"', "[", "null"))
        return "" if is_json and not lacks_quotes else "write ->>, which gives the plain value"
    if is_json and (other.text or "").startswith(("[", "{")):
        return ""
    return "for its items, write: x in (select value from json_each(list))"


def _is_compact_json(text: str) -> bool:
    with contextlib.suppress(msgspec.DecodeError, RecursionError):
        return msgspec.json.format(text, indent=-1) == text
    return False


def _hint_for(one: _Operand, other: _Operand, *, is_ordering: bool) -> str:
    """Return the fix for a misleading comparison of a time or a number with another type, or ""."""
    if one.type == "time" and other.type == "number":
        return "unixepoch(time) gives seconds, and wall_ns is in nanoseconds"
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
