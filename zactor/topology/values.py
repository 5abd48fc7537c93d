"""Readers of plain values in a topology's tree: mappings, texts, counts and names.

A method takes a value and its path. The method reports errors, and returns the part that it understood.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from decimal import Decimal
from typing import Any, TypeVar

from zactor.errors import UserError
from zactor.topology.diagnostics import Diagnostics, Position, join, word
from zactor.topology.model import NAME_LENGTH_MAX
from zactor.topology.plugins.registry import did_you_mean
from zactor.topology.source import SourceTree
from zactor.units import DURATION_FORMS, format_duration, parse_duration

W = TypeVar("W", bound=str)

_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*")
NAME_FORM = f"expected at most {NAME_LENGTH_MAX} characters from a-z, 0-9, _ and -, beginning with a letter or digit"


class Values:
    """Reads plain values, and adds their errors to a report."""

    def __init__(self, report: Diagnostics) -> None:
        self._report = report

    def mapping(
        self,
        tree: SourceTree,
        path: str,
        known: Collection[str] | None = None,
        required: Collection[str] = (),
        owner_at: Position | None = None,
    ) -> dict[str, SourceTree]:
        """Read a mapping that may have only `known` keys. Missing keys are reported at `owner_at`."""
        if not isinstance(tree.value, dict):
            self._report.add(tree.at, path, f"expected a mapping, found {word(tree.value)}")
            return {}
        if known is None:
            return tree.value
        hints = {key: did_you_mean(key, known) for key in tree.keys if key not in known}
        for key, hint in hints.items():
            listed = f" The keys here are: {', '.join(known)}."
            self._report.add(tree.keys[key], join(path, key), f"there is no key {word(key)}.", hint or listed)
        for key in required:
            # A misspelt key is not also reported as missing.
            if key not in tree.value and did_you_mean(key, [key]) not in hints.values():
                at = tree.at if owner_at is None else owner_at
                self._report.add(at, join(path, key), "missing: this key is required")
        return {key: entry for key, entry in tree.value.items() if key in known}

    def string(self, tree: SourceTree, path: str, form: str = "a string") -> str | None:
        """Read a non-empty text. Return None after an error."""
        if isinstance(tree.value, str) and tree.value:
            return tree.value
        if tree.written and tree.value is not None:
            tree.value = tree.written  # the tree becomes the topology's text
            return tree.written
        hint = "; quote it if it is text" if isinstance(tree.value, bool | int | float | Decimal) else ""
        self._report.add(tree.at, path, f"expected {form}, found {word(tree.value)}", hint)
        return None

    def strings(self, tree: SourceTree, path: str) -> tuple[str, ...]:
        """Read a list of texts."""
        if not isinstance(tree.value, list):
            self._report.add(tree.at, path, f"expected a list of strings, found {word(tree.value)}")
            return ()
        found = [self.string(item, join(path, index)) for index, item in enumerate(tree.value)]
        # A wrong entry keeps its place, since errors of later entries name their index.
        return tuple(text or "" for text in found)

    def string_or_strings(self, tree: SourceTree, path: str, form: str) -> tuple[str, ...]:
        """Read a list of texts, or a single text in place of a list."""
        if isinstance(tree.value, list):
            return self.strings(tree, path)
        text = self.string(tree, path, form)
        return () if text is None else (text,)

    def one_or_more(self, tree: SourceTree, path: str, form: str) -> list[tuple[str, SourceTree, str]]:
        """Read a text or a list of texts. Return each correct text with its tree and its path."""
        listed = tree.value if isinstance(tree.value, list) else None
        entries = [(tree, path)] if listed is None else [(each, join(path, at)) for at, each in enumerate(listed)]
        return [(text, each, where) for each, where in entries if (text := self.string(each, where, form))]

    def duration(self, tree: SourceTree, path: str, least_ns: int, most_ns: int) -> int | None:
        """Read a duration within limits. Return None after an error."""
        if not isinstance(tree.value, str):
            self._report.add(tree.at, path, f"expected {DURATION_FORMS}, found {word(tree.value)}")
            return None
        try:
            duration_ns = parse_duration(tree.value)
        except UserError as error:
            self._report.add(tree.at, path, str(error))
            return None
        if least_ns <= duration_ns <= most_ns:
            return int(duration_ns)
        bounds = f"{format_duration(least_ns)} to {format_duration(most_ns)}"
        self._report.add(tree.at, path, f"expected {bounds}, found {word(tree.value)}")
        return None

    def count(self, tree: SourceTree, path: str, most: int) -> int | None:
        """Read a number from 1 to `most`. Return None after an error."""
        number: Any = tree.value
        if type(number) is int and 1 <= number <= most:
            return number
        hint = "; write it without quotes" if isinstance(number, str) and number.isdecimal() else ""
        self._report.add(tree.at, path, f"expected a number from 1 to {most}, found {word(number)}", hint)
        return None

    def one_of(self, tree: SourceTree, path: str, choices: tuple[W, ...]) -> W:
        """Read a word that must be among `choices`. After an error, return the first choice."""
        for choice in choices:
            if tree.value == choice:
                return choice
        hint = did_you_mean(tree.value, choices) if isinstance(tree.value, str) else ""
        self._report.add(tree.at, path, f"expected {', '.join(choices)}; found {word(tree.value)}.", hint)
        return choices[0]

    def name(self, name: str, tree: SourceTree, path: str) -> None:
        """Report a key of the mapping `tree` that is no valid name."""
        if not is_name(name):
            self._report.add(tree.keys[name], join(path, name), f"{NAME_FORM}, found {word(name)}")


def is_name(text: str) -> bool:
    """Return whether a topology, a node, a process or a host can have this name."""
    return len(text) <= NAME_LENGTH_MAX and _NAME.fullmatch(text) is not None
