"""Splits a statement into tokens, and finds its names, its parameters, and the origins of its expressions. Pure.

SQLite itself parses and checks the statement. The tokens supply the facts that SQLite does not report: SQLite's
authorizer misses the columns of `using` and `natural`, and works only once all columns exist. Each answer of this
module may name too much, but never too little.

The *origins* of an expression are the tokens from which its value may come, with aliases followed. In
`select t from (select max(paid) as t from orders)`, the origins of `t` include `paid`. SQLite has fewer types than
Python, so `ValueOrigins` needs these stored columns to turn the values of a result back into Python values.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from zactor.errors import UserError
from zactor.stateful.sql.result import QueryParameters

LENGTH_MAX = 1_000_000
"""The most characters of a statement."""

_TOKEN = re.compile(
    r"""(?P<space>[ \t\r\n\f\ufeff\xa0]+|--[^\n]*|/\*.*?(?:\*/|\Z))
    |(?P<blob>[xX]'[^']*')
    |(?P<text>'(?:[^']|'')*+')
    |(?P<quoted>"(?:[^"]|"")*+"|`(?:[^`]|``)*+`|\[[^\]]*\])
    |(?P<number>(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?(?![\w.]))
    |(?P<parameter>\?[0-9]{0,9}|[:@$]\w+)
    |(?P<word>(?:[\w$]|[^\x00-\xa0])+)
    |(?P<sign>->>|->|<>|[<>!=]=|\|\||.)""",
    re.VERBOSE | re.DOTALL,
)

_ENDS_OF_ITEMS = ("from", "where", "group", "having", "order", "limit", "union", "intersect", "except", ")")
_ENDS_OF_VALUES = ("word", "quoted", "number", "text", "parameter")


class SqlToken(NamedTuple):
    """A token with the `space` before it. `sort` is a group of `_TOKEN`."""

    sort: str
    text: str
    space: str = ""

    @property
    def keyword(self) -> str:
        """The text in lower case, with its quotes."""
        return self.text.lower()

    @property
    def content(self) -> str:
        """The text without its quotes."""
        if self.sort not in ("quoted", "text"):
            return self.text
        quote = self.text[-1]
        return self.text[1:-1].replace(quote * 2, quote)

    @property
    def name(self) -> str:
        """The name in lower case, or "" if the token is not a name."""
        return self.content.lower() if self.sort in ("word", "quoted") else ""

    @property
    def sql(self) -> str:
        """The token as SQLite gets it.

        Names get backticks, since SQLite takes an unknown name in double quotes as a text.
        """
        return self.space + (quoted(self.content) if self.sort == "quoted" else self.text)


NO_TOKEN = SqlToken("", "")


def quoted(name: str) -> str:
    """Return a name in backticks, for use in a statement."""
    return "`" + name.replace("`", "``") + "`"


def tokens_of(sql: str) -> list[SqlToken]:
    """Split any text into tokens, without comments."""
    tokens = []
    space = ""
    for found in _TOKEN.finditer(sql):
        if found.lastgroup == "space":
            space = " "
        else:
            tokens.append(SqlToken(found.lastgroup or "", found[0], space))
            space = ""
    return tokens


def token_at(tokens: Sequence[SqlToken], index: int) -> SqlToken:
    """Return a token, or `NO_TOKEN` beyond both ends."""
    return tokens[index] if 0 <= index < len(tokens) else NO_TOKEN


def behind(tokens: Sequence[SqlToken], start: int) -> int:
    """Return the index behind the token at `start`. For an opening bracket, skip to behind the closing bracket."""
    depth = 0
    for index in range(start, len(tokens)):
        depth += {"(": 1, ")": -1}.get(tokens[index].text, 0)
        if depth <= 0:
            return index + 1
    return len(tokens)


class SqlStatement:
    """One reading statement. Each parameter is `?N` in `tokens`, for the Nth of `values`. Raises `UserError`."""

    def __init__(self, sql: str, parameters: QueryParameters = ()) -> None:
        self.values: list[object] = []
        self.tokens = self._numbered(_checked_tokens(sql), parameters)
        self.names = {token.name for token in self.tokens} - {""}
        self._aliases: dict[str, list[Sequence[SqlToken]]] = {}
        for index, token in enumerate(self.tokens):
            if token.keyword == "select":
                self._note_aliases(index)
            elif token.name and token_at(self.tokens, index + 1).text == "(":
                self._note_column_list(index)

    def wanted_columns(self) -> tuple[str, ...] | None:
        """Return the names in lower case that may be columns; None if the statement may read all columns.

        `select *`, `select o.*`, `natural join` and `where x in orders` give None. `count(*)` and `a * b` do not.
        """
        names = set(self.names)
        for before, token in itertools.pairwise(self.tokens):
            is_star = token.text == "*" and before.keyword in ("select", "distinct", "all", ",", ".")
            if is_star or token.keyword == "natural" or (before.keyword == "in" and token.name):
                return None
        names |= {re.sub(r"_\d+$", "", name) for name in names}  # see `LoadedTable.named_columns`
        return tuple(sorted(names))

    def relies_on(self, name: str) -> bool:
        """Return whether the statement names a column or a field, and does not say itself what a NULL there means."""
        tokens = self.tokens
        places = [
            index for index, token in enumerate(tokens) if name.lower() in re.split(r"\W+", token.content.lower())
        ]
        calls = [index for index, token in enumerate(tokens) if token.keyword in ("coalesce", "ifnull")]
        is_replaced = any(call < place < behind(tokens, call + 1) for call in calls for place in places)
        is_tested = any(token_at(tokens, place + 1).keyword == "is" for place in places)
        return bool(places) and not (is_replaced or is_tested)

    def has_arithmetic(self) -> bool:
        """Return whether the statement may compute with numbers in other ways than by `sum`, `min` and `max`.

        `a - 1` and `avg(a)` count. The star in `count(*)` and the sign in `a > -1` do not.
        """
        for before, token, after in zip(self.tokens, self.tokens[1:], self.tokens[2:], strict=False):
            is_star = after.keyword in (",", ")", "from")
            is_sign = before.sort == "sign" and before.text != ")" and after.sort == "number"
            if token.text in ("+", "-", "*", "/", "%", "||") and not (is_star or is_sign):
                return True
        return not self.names.isdisjoint(("avg", "total", "round", "abs", "cast", "printf", "format", "group_concat"))

    def origins_of(self, expression: Sequence[SqlToken]) -> list[SqlToken]:
        """Return the tokens of an expression, and the tokens of all expressions whose aliases are mentioned there."""
        found = list(expression)
        seen = set()
        for token in found:  # the list grows meanwhile
            name = token.name
            if name not in seen:
                seen.add(name)
                found += itertools.chain(*self._aliases.get(name, ()))
                if re.fullmatch(r"column\d+", name):  # of `values`
                    found += self.tokens
        return found

    def expressions_named(self, name: str) -> Iterator[Sequence[SqlToken]]:
        """Yield the expressions that have the alias `name`, without the alias.

        For the name `n`, both `select a + 1 as n` and `select a + 1 n` yield `a + 1`. `select t.n` yields nothing.
        """
        for item in self._aliases.get(name, ()):
            before = token_at(item, len(item) - 2).keyword
            if token_at(item, len(item) - 1).name != name:
                yield item
            elif before not in ("", "."):  # else it is the column of that name
                yield item[:-2] if before == "as" else item[:-1]

    def origins_of_column(self, name: str) -> list[SqlToken]:
        """Return the origins of a column of the result, by the name that SQLite gives it."""
        name = re.sub(r":\d+$", "", name)  # the second column of one name
        whole = SqlToken("quoted", quoted(name))
        return self.origins_of([whole] if whole.name in self._aliases else [whole, *tokens_of(name)])

    def _note_aliases(self, start: int) -> None:
        """Record the expressions of a `select` by alias. All parts of a `union` get the aliases of the first part.

        The items `sum(a) as n`, `sum(a) n`, `t.n` and `n` are all recorded under `n`. An item without a name, such as
        `a + b`, `a is null` or `case ... end`, is recorded under its whole text. In
        `select a as n from t union select b from u`, `n` gets both items. If the parts differ in their number of items,
        as with `*`, each name gets all items of the other part.
        """
        items = list(self._items(start))
        others = []
        index = start + 1
        while index < len(self.tokens) and self.tokens[index].text != ")":
            if self.tokens[index].keyword in ("select", "values"):
                others.append(list(self._items(index)))
            index = behind(self.tokens, index)
        for number, item in enumerate(items):
            last = token_at(item, len(item) - 1)
            before = token_at(item, len(item) - 2)
            follows_a_value = before.sort in _ENDS_OF_VALUES or before.text == ")"
            has_alias = follows_a_value and last.sort in ("word", "quoted", "text")
            # The last case is `name` or `table.name`. The empty text of `NO_TOKEN` is in "." too.
            is_named = (has_alias and last.keyword not in ("end", "null")) or (len(item) <= 3 and before.text in ".")
            name = last.content if is_named else "".join(token.sql for token in item).strip()
            origins = self._aliases.setdefault(name.lower(), [])
            origins.append(item)
            for other in others:
                origins += [other[number]] if len(other) == len(items) else other

    def _items(self, start: int) -> Iterator[Sequence[SqlToken]]:
        tokens = self.tokens
        first = start + 2 if token_at(tokens, start + 1).keyword in ("distinct", "all") else start + 1
        index = first
        while index < len(tokens):
            if tokens[index].keyword in _ENDS_OF_ITEMS and tokens[index - 1].keyword != "distinct":
                break
            if tokens[index].text == ",":
                yield tokens[first:index]
                first = index + 1
            index = behind(tokens, index)
        yield tokens[first:index]

    def _note_column_list(self, index: int) -> None:
        """Note the origins of the columns of `json_each(...)`, and of `with name(columns) as (...)`.

        After `json_each(items)`, the columns `value` and `atom` come from that call. After `with t(a, b) as (...)`, the
        whole statement counts as the origin of `a` and of `b`.
        """
        tokens = self.tokens
        end = behind(tokens, index + 1)
        if tokens[index].name in ("json_each", "json_tree"):
            for name in ("value", "atom"):
                self._aliases.setdefault(name, []).append(tokens[index:end])
        elif token_at(tokens, end).keyword == "as" and token_at(tokens, end + 1).keyword in (
            "(",
            "not",
            "materialized",
        ):
            for token in tokens[index + 2 : end - 1 : 2]:
                self._aliases.setdefault(token.content.lower(), []).append(tokens)

    def _numbered(self, tokens: list[SqlToken], parameters: QueryParameters) -> list[SqlToken]:
        if isinstance(parameters, str | bytes) or not isinstance(parameters, Sequence | Mapping):
            raise UserError(f"the parameters must be a list or a dict, not {type(parameters).__name__}; write [value]")
        given: dict[str | int, object] = {}
        given.update(parameters.items() if isinstance(parameters, Mapping) else enumerate(parameters, 1))
        highest = 0
        for index, token in enumerate(tokens):
            if token.sort != "parameter":
                continue
            name: str | int = token.text[1:]
            if token.text[0] == "?":
                name = int(name or highest + 1)
                highest = max(highest, name)
            if name not in given:
                hint = (
                    "pass the values to `query`: in a list for `?` placeholders, or in a dict for `:name` placeholders"
                )
                raise UserError(f"the parameter {name} has no value; {hint}")
            self.values.append(given[name])
            tokens[index] = token._replace(text=f"?{len(self.values)}")
        if isinstance(parameters, Sequence) and len(parameters) > highest:
            raise UserError(f"too many parameters: the statement takes {highest}, but got {len(parameters)}")
        return tokens


def _checked_tokens(sql: object) -> list[SqlToken]:
    if not isinstance(sql, str):
        raise UserError(f"a statement must be a string, not a {type(sql).__name__}")
    if len(sql) > LENGTH_MAX:
        raise UserError(f"a statement may have at most {LENGTH_MAX:,} characters; pass a long list as one parameter")
    if re.search("[\0\ud800-\udfff]", sql):
        raise UserError("the statement has a zero byte, or is not UTF-8; pass such a value as a parameter")
    tokens = tokens_of(sql)
    while tokens and tokens[-1].text == ";":
        tokens.pop()
    first = token_at(tokens, 0)
    if first.keyword not in ("select", "with", "values"):
        found = f"this one begins with {first.text[:40]!r}" if tokens else "this one is empty"
        raise UserError(f"queries are read-only, so a statement must begin with `select`, `with` or `values`; {found}")
    for token, after in itertools.pairwise([*tokens, NO_TOKEN]):
        if token.text == ":" and after.text.startswith(":"):
            raise UserError("SQLite has no `::`; write cast(x as integer), cast(x as real), cast(x as text) or date(x)")
        if token.text == ";":
            raise UserError("a query may have only one statement; remove what follows the semicolon")
        if token.text in ("'", '"', "`", "["):
            raise UserError(f"an opening {token.text} in the statement is not closed")
    return tokens
