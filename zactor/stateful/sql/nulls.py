"""Finds comparisons with NULL, which are never true. Pure.

A parameter that is None counts as NULL. But `:name is null or name = :name` is how people write an optional filter, so
a statement that tests such a parameter gets no warning for any of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from zactor.stateful.sql.statement import SqlStatement, SqlToken, behind, token_at

_FIXES = {
    **dict.fromkeys(("=", "=="), "write x is {null}"),
    **dict.fromkeys(("<>", "!="), "write x is not {null}"),
    **dict.fromkeys(("<", ">", "<=", ">=", "like", "between"), "test for it with is null"),
}


def null_warnings(statement: SqlStatement) -> Iterator[str]:
    """Yield a warning, with the right form, for each comparison with NULL."""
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
            yield "when null is never true; write case when x is null then"
    for index, token in enumerate(tokens):
        if token.keyword == "in" and token_at(tokens, index + 1).text == "(" and _has_null(statement, index + 1, nulls):
            if token_at(tokens, index - 1).keyword == "not":
                yield "not in is never true with NULL or None in its list; leave that out, and add: and x is not null"
            else:
                yield "in never finds the NULL or None in its list; leave that out, and add: or x is null"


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
