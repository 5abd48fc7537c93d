"""Blanks secrets in the source lines that diagnostics quote. Pure.

A kind says which of its settings are secret. But a file with errors may have a wrong kind, a misspelled key, or no
valid YAML. So a value is also blanked if its key sounds secret, and so is every value of `env`.
"""

from __future__ import annotations

import difflib
import re
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from zactor.values.secrets.secret import BLANK

LINE_END = sys.maxsize
"""A column behind every line."""

_SOUNDS_SECRET = re.compile(r"pass(w|phrase|\b|_)|secret|token|credential|(api|access|private)[-_]?key", re.IGNORECASE)

_PRIVATE = ("settings", "env", "vars")
"""The keys below which secrets can stand."""

_PRIVATE_KEY = re.compile(rf"\b({'|'.join(_PRIVATE)})['\"]?\s*:")

_FLOW_VALUE = re.compile(r""":\s*("(?:[^"\\]|\\.)*+"|'(?:[^']|'')*+'|["'].*|[^\s{,][^,]*?(?=,|[\s}]*$))""")

Span = tuple[int, int]
"""The first column of a text in a line, and the column after its end."""


class WrittenValue(NamedTuple):
    """Where a value stands in a file: its keys, and line and column of its start and end. An empty path is always
    secret.
    """

    path: tuple[str | int, ...]
    start: tuple[int, int]
    end: tuple[int, int]


class Blanking:
    """Decides which values of a topology's files are secret."""

    def __init__(self) -> None:
        self._unknown: set[str] = set()  # nodes
        self._names: set[str] = set()  # settings

    def hide_settings(self, node: str, names: Collection[str] | None) -> None:
        """Treat settings with these names as secret, in every node. With None, all settings of `node` are secret."""
        if names is None:
            self._unknown.add(node)
        self._names.update(names or ())

    def spans(self, values: Iterable[WrittenValue]) -> dict[int, list[Span]]:
        """Return the columns of the secret values, by line number."""
        found: dict[int, list[Span]] = {}
        for path, (first, begin), (last, end) in values:
            if self._is_secret([step for step in path if isinstance(step, str)]):
                for line in range(first, last + 1):
                    span = (begin if line == first else 1, end if line == last else LINE_END)
                    found.setdefault(line, []).append(span)
        return found

    def _is_secret(self, keys: Sequence[str]) -> bool:
        match keys:
            case [] | ["env", _] | ["nodes" | "processes", _, "env", _]:
                return True
            case ["vars", *_] if self._names or self._unknown:  # a secret setting may be `${name}`
                return True
            case ["nodes", node, "settings", *_] if node in self._unknown:
                return True
            case ["nodes" | "processes" | "hosts", _, *below]:
                keys = below
        return any(_SOUNDS_SECRET.search(key) or difflib.get_close_matches(key, self._names, 1, 0.8) for key in keys)


def is_private(path: Iterable[str | int]) -> bool:
    """Return whether a secret can stand below this path of keys in a topology's file."""
    return any(step in _PRIVATE for step in path)


def guess_values(line: str, number: int, path: Iterable[str | int]) -> Iterator[WrittenValue]:
    """Yield the values that may be secret in a line of invalid YAML. `path` has the keys read before the line."""
    key = _PRIVATE_KEY.search(line)
    if key is None and not is_private(path):
        return
    begin = 0 if key is None else key.end()
    first = _FLOW_VALUE.search(line, begin)
    if first is None:
        return
    if "{" not in line[: first.start()]:
        yield WrittenValue((), (number, first.start(1) + 1), (number, LINE_END))
        return
    for value in _FLOW_VALUE.finditer(line, begin):
        yield WrittenValue((), (number, value.start(1) + 1), (number, value.end(1) + 1))


def blank(line: str, spans: Iterable[Span], column: int) -> tuple[str, int]:
    """Replace the `spans` of a line by `***`. Return the new line, and the new position of `column`."""
    shown = ""
    done = 1
    caret = column
    for begin, end in sorted(spans):
        end = min(end, len(line) + 1)
        if end <= max(begin, done):
            continue
        if begin >= done:
            shown += line[done - 1 : begin - 1] + BLANK
        if column >= begin:
            caret = len(shown) + 1 + (column - end if column >= end else -len(BLANK))
        done = end
    return shown + line[done - 1 :], caret
