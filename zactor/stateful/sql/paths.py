"""Warns of JSON paths that give NULL by mistake, as `address ->> 'zip'` does after the field was renamed.

The check follows a path in the loaded values until some value has the path. Usually the first value has it, so a
correct path costs almost nothing. A dict may lack any key. So only two cases give a warning: an object of a declared
class lacks the field, or SQLite reads the path differently from other databases.
"""

from __future__ import annotations

import contextlib
import difflib
import json
import re
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple, TypeAlias

from zactor.stateful.sql.numbers import SqlValue
from zactor.stateful.sql.statement import SqlStatement, SqlToken, behind, token_at
from zactor.stateful.sql.tables import LoadedTable
from zactor.stateful.sql.unpacking import DeclaredClass

DEPTH_MAX = 20
"""The most levels of brackets and aliases that the check follows."""

FIELDS_SHOWN = 20

_TAKE_A_PATH = ("json_extract", "json_type", "json_array_length", "json_each", "json_tree")
_STEP = re.compile(r'\."([^"]*)"|\.([^.\[]+)|\[#?(-?[0-9]{1,9})\]')
_INDEX = re.compile("-?[0-9]{1,9}")
_OF_OTHER_DATABASES = re.compile(r"\*+|\{.*\}|/.+")


class _Label(NamedTuple):
    """The right side of `->` without a `$`. Versions of SQLite interpret such a label differently."""

    value: str | int


_Step: TypeAlias = str | int | _Label | None
"""A field, an index, a label, or None for each item."""


class _Place(NamedTuple):
    """A path within a column. A place without a table stands for unknown values."""

    table: LoadedTable | None = None
    column: str = ""
    steps: tuple[_Step, ...] = ()


class _Finding(NamedTuple):
    """The result of a path in one value. Without a `mistake`, the path is right."""

    mistake: str = ""
    is_certain: bool = False  # the mistake holds, whatever the other values contain


class PathCheck:
    """Checks the paths of a statement whose tables are loaded. `helper` is any connection."""

    def __init__(
        self,
        statement: SqlStatement,
        tables: Iterable[LoadedTable],
        parameters: Sequence[SqlValue],
        helper: sqlite3.Connection,
    ) -> None:
        self._statement = statement
        self._parameters = parameters
        self._helper = helper
        self._columns: dict[str, list[_Place]] = {}
        self._names: dict[str, list[_Place]] = {}  # of columns and aliases
        self._classes: dict[tuple[str, ...], DeclaredClass] = {}
        for table in tables:
            self._classes |= table.classes
            for name, column in table.read_columns().items():
                if "json" in column.sorts:
                    self._columns.setdefault(name.lower(), []).append(_Place(table, name))
        self._former = {was for each in self._classes.values() for _, was in each.shape.fields.values()} - {None}

    def warnings(self) -> Iterator[str]:
        """Yield a warning for each wrong path."""
        if not self._columns:
            return
        tokens = self._statement.tokens
        seen = set()
        for index, token in enumerate(tokens):
            if (token.name or token.text == "(") and token_at(tokens, index - 1).text != ".":
                places, end = self._places_at(tokens, index, 0)
                if any(each.steps for each in places) and (identity := tuple(places)) not in seen:
                    seen.add(identity)
                    if mistake := self._mistake_in(places):
                        yield f"{''.join(each.sql for each in tokens[index:end]).strip():.80} is NULL: {mistake}"

    # --- from tokens to places
    def _places_at(self, tokens: Sequence[SqlToken], start: int, depth: int) -> tuple[list[_Place], int]:
        """Parse the value at `start` with its arrows. Return the places that the value may mean, and the next index."""
        if token_at(tokens, start + 1).text == ".":
            start += 2
        token = token_at(tokens, start)
        end = start + 1
        if depth > DEPTH_MAX:
            return [_Place()], end
        if token.text == "(":
            end = behind(tokens, start)
            places = self._places_of(tokens[start + 1 : end - 1], depth)
        elif token.name in _TAKE_A_PATH and token_at(tokens, end).text == "(":
            places, index = self._places_at(tokens, end + 1, depth + 1)
            end = behind(tokens, end)
            if index != end - 1:
                is_path = token_at(tokens, index).text == "," and index == end - 3  # the path is one token before `)`
                places = _further(places, self._steps_of(tokens[index + 1]) if is_path else None)
        else:
            places = self._named(token.name, depth)
        while token_at(tokens, end).text in ("->", "->>"):
            sign = "-" if token_at(tokens, end + 1).text == "-" else ""
            end += 2 + len(sign)
            places = _further(places, self._steps_of(token_at(tokens, end - 1), sign))
        return places, end

    def _places_of(self, expression: Sequence[SqlToken], depth: int) -> list[_Place]:
        places, end = self._places_at(expression, 0, depth + 1)
        function = token_at(expression, 0).name
        if end != len(expression) or function == "json_tree":
            return [_Place()]
        return _further(places, (None,)) if function == "json_each" else places

    def _named(self, name: str, depth: int) -> list[_Place]:
        if name not in self._names:
            self._names[name] = self._columns.get(name, [])  # an alias may mention its own name
            aliased = (self._places_of(each, depth) for each in self._statement.expressions_named(name))
            found = dict.fromkeys([*self._names[name], *(place for places in aliased for place in places)])
            self._names[name] = list(found) if 0 < len(found) <= DEPTH_MAX else [_Place()]
        return self._names[name]

    def _steps_of(self, token: SqlToken, sign: str = "") -> tuple[_Step, ...] | None:
        """Return the steps of a literal or a parameter; None if they are not known."""
        value: SqlValue = token.content if token.sort == "text" else None
        if token.sort == "parameter":
            value = self._parameters[int(token.text[1:]) - 1]
        elif token.sort == "number" and _INDEX.fullmatch(token.text):
            value = int(sign + token.text)
        if isinstance(value, str) and value.startswith(("$", "[")):
            return _steps_in(value.removeprefix("$"))
        return (_Label(value),) if isinstance(value, str | int) else None

    # --- from places to values
    def _mistake_in(self, places: list[_Place]) -> str:
        first = ""
        all_steps = (step for place in places for step in place.steps)
        names = (step.value if isinstance(step, _Label) else step for step in all_steps)
        has_former_name = not self._former.isdisjoint(names)  # then another class may still have that field
        is_right = False
        for table, column, steps in places:
            if table is None:
                return ""
            for text in table.texts_in(column):
                with contextlib.suppress(ValueError):  # a plain text in a column that also has JSON
                    for finding in self._follow(json.loads(text, parse_int=float), steps):
                        if finding.is_certain:
                            return finding.mistake
                        is_right = is_right or not finding.mistake
                        first = first or finding.mistake
                        if is_right and not has_former_name:
                            return ""
        return "" if is_right else first

    def _follow(self, value: Any, steps: tuple[_Step, ...]) -> Iterator[_Finding]:
        if value is None and steps:
            return
        if not steps or not isinstance(value, dict | list):
            yield _Finding()
            return
        step = steps[0]
        rest = steps[1:]
        if step is None:
            for item in value.values() if isinstance(value, dict) else value:
                yield from self._follow(item, rest)
        elif isinstance(step, _Label):
            meant = _meaning_of(step, value)
            if self._is_misread(step, meant):
                yield _Finding(f"write the path as '{_text_of(meant)}'", is_certain=True)
            yield from self._follow(value, (*meant, *rest))
        elif isinstance(value, list) and isinstance(step, str):
            yield _Finding(
                f"a list has no field {step!r:.40}; write: from table, json_each(list), and value ->> 'field'"
            )
        elif isinstance(value, list) and isinstance(step, int):
            yield from self._follow(value[step], rest) if -len(value) <= step < len(value) else ()
        elif isinstance(value, dict) and step in value:
            yield from self._follow(value[step], rest)
        else:
            yield self._lacking(tuple(value), str(step))

    def _is_misread(self, label: _Label, meant: tuple[str | int, ...]) -> bool:
        """Return whether this version of SQLite fails to find the path `meant` by `label`, in a minimal example."""
        if isinstance(label.value, str) and label.value.isidentifier():
            return False
        example: object = 1
        for step in reversed(meant):
            example = {step: example} if isinstance(step, str) else [example] * min(abs(step) + 1, 1000)
        sql = "select ?1 -> ?2 is null and ?1 -> ?3 is not null"
        try:
            return self._helper.execute(sql, (json.dumps(example), label.value, _text_of(meant))).fetchall() == [(1,)]
        except sqlite3.OperationalError:  # the statement has not come so far, or it would have failed
            return False

    def _lacking(self, fields: tuple[str, ...], field: str) -> _Finding:
        if _OF_OTHER_DATABASES.fullmatch(field):
            return _Finding("write a path as '$.address.zip' or '$.tags[0]', and json_each(value) for all items")
        declared = self._classes.get(fields)
        if declared is None:
            return _Finding()
        for name, (_, was) in declared.shape.fields.items():
            if was == field:
                return _Finding(f"the field {field} of {declared.name} is now {name}", is_certain=True)
        near = difflib.get_close_matches(field[:200], fields, 1)
        hint = f"Did you mean {near[0]!r}?" if near else "Computed fields, properties and aliases are not stored."
        listed = ", ".join(fields[:FIELDS_SHOWN]) or "none"
        return _Finding(f"{declared.name} has no field {field!r:.40}. {hint} The fields are: {listed}")


def _further(places: list[_Place], steps: tuple[_Step, ...] | None) -> list[_Place]:
    if steps is None or any(len(each.steps) + len(steps) > DEPTH_MAX for each in places):
        return [_Place()]
    return [each._replace(steps=each.steps + steps) for each in places]


def _steps_in(path: str) -> tuple[str | int, ...] | None:
    """Return the steps of a path without its `$`; None for a text that is no path."""
    if _STEP.sub("", path):
        return None
    return tuple(int(index) if index else quoted or plain for quoted, plain, index in _STEP.findall(path))


def _meaning_of(label: _Label, value: dict[str, Any] | list[Any]) -> tuple[str | int, ...]:
    text = str(label.value)
    if isinstance(value, list) and _INDEX.fullmatch(text):
        return (int(text),)
    is_key = text in value or (isinstance(value, dict) and re.split(r"[.\[]", text)[0] not in value)
    return (text,) if is_key else _steps_in(f".{text}") or (text,)


def _text_of(steps: tuple[str | int, ...]) -> str:
    parts = ["$"]
    for step in steps:
        if isinstance(step, int):
            parts.append(f"[#{step}]" if step < 0 else f"[{step}]")
        else:
            parts.append(f".{step}" if step.isidentifier() else f'."{step}"')
    return "".join(parts)
