"""Reads YAML into a tree that knows the place of each key and value.

The scanner is ruamel.yaml's. This module decides the meaning of plain words, by the core schema of YAML 1.2.2 (10.3.2):
`no` is a string, `1:30` is a string, `010` is ten. A key is always text, and unique. Anchors are allowed; tags, merge
keys and a second document are not. Depth, values and digits are bounded, so that a small file cannot become huge.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any

import msgspec
from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.events import (
    AliasEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
)
from ruamel.yaml.reader import ReaderError

from zactor.topology.blanking import WrittenValue, guess_values, is_private
from zactor.topology.diagnostics import Diagnostics, Position, join, word
from zactor.values.input.words import number
from zactor.values.secrets.secret import BLANK

DEPTH_MAX = 32
"""Most levels of a tree, aliases followed. Nested settings need a few; the readers of the tree are recursive."""

VALUES_MAX = 100_000
"""Most values of a tree, aliases followed: nine lines of aliases can mean a billion (the "billion laughs")."""

DIGITS_MAX = 1_000
"""Most digits of a whole number, since reading takes more than linear time."""

_NULLS = frozenset(["", "~", "null", "Null", "NULL"])
_BOOLEANS = {"true": True, "True": True, "TRUE": True, "false": False, "False": False, "FALSE": False}
_INTEGER = re.compile(r"[-+]?[0-9]+|0o[0-7]+|0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")


class SourceTree(msgspec.Struct, eq=False):
    """A YAML value and its place. `keys` has the places of a mapping's keys. `size` and `depth` follow aliases.

    `word` is the source of a number, a boolean or null. `written` is the source of an override or a variable that was
    not read as a text, since it may mean one. An override that is no YAML has its source in both `value` and `written`.
    `origin` is the file that has given the value of a variable, if this value is nothing but that variable.
    """

    value: bool | float | Decimal | str | list[SourceTree] | dict[str, SourceTree] | None
    at: Position
    keys: dict[str, Position] = {}
    size: int = 1
    depth: int = 1
    written: str | None = None
    word: str | None = None
    origin: str | None = None

    def get(self, step: str | int) -> SourceTree | None:
        """Return the value under a key or an index, or None."""
        if isinstance(self.value, dict) and isinstance(step, str):
            return self.value.get(step)
        if isinstance(self.value, list) and isinstance(step, int) and step < len(self.value):
            return self.value[step]
        return None

    def follow(self, *path: str | int) -> SourceTree | None:
        """Return the value at a path of keys and indexes, or None."""
        tree: SourceTree | None = self
        for step in path:
            tree = tree.get(step) if tree is not None else None
        return tree

    def entries(self, *path: str | int) -> dict[str, SourceTree]:
        """Return the mapping at a path; {} if there is no value, or if the value is no mapping."""
        tree = self.follow(*path)
        return tree.value if tree is not None and isinstance(tree.value, dict) else {}

    def items(self) -> list[SourceTree]:
        """Return the items of a list. Any other value counts as a list of itself."""
        return self.value if isinstance(self.value, list) else [self]

    def place(self, *path: str | int, of_key: bool = False) -> Position:
        """Return the place of the value at a path, or of its key. A wrong path gives the last place on it."""
        at = self.at
        tree = self
        for step in path:
            found = tree.get(step)
            if found is None:
                break
            at = tree.keys[step] if of_key and isinstance(step, str) else found.at
            tree = found
        return at

    def plain(self) -> Any:
        """Return the value as plain lists, dicts and scalars."""
        if isinstance(self.value, list):
            return [item.plain() for item in self.value]
        if isinstance(self.value, dict):
            return {key: item.plain() for key, item in self.value.items()}
        return self.value


def parse(
    text: str, report: Diagnostics, file: str = "", start: Position | None = None, path: tuple[str, ...] = ()
) -> SourceTree | None:
    """Return the tree of a text, or None if the text is no YAML. Errors go to the report.

    `file` is the name for each `Position`. For a text that is only a part of a topology, such as an override, `start`
    is its place in that file, and `path` has the keys that lead to it.
    """
    is_override = start is not None
    start = start or Position(1, 1, file)
    builder = _Builder(report, start, path, is_override=is_override)

    def blank_line(at: Position) -> None:
        for value in guess_values(report.line(at), at.line, builder.path):
            report.add_value(at.file, value)

    def give_up(at: Position | None, message: str) -> None:
        report.add(at or builder.at, "", message)
        blank_line(at or builder.at)

    for event in _events(text, start, give_up):
        if not builder.take(event):
            blank_line(builder.at)  # the rest of it was not read
            return None
    if builder.root is None and not report.count:
        report.add(builder.at, "", "the file is empty; expected a mapping with name and nodes")
    return builder.root


def scalar(text: str, report: Diagnostics, at: Position, path: tuple[str, ...] = ()) -> SourceTree:
    """Return the value of a single unquoted word, with the meaning that it would have in a file."""
    return _Builder(report, at, path, is_override=True).plain_word(text)


class _Open:
    """A list or mapping that is still being read. `key` is the key of the current entry; `kept`: the entry is valid."""

    __slots__ = ("anchor", "depth", "kept", "key", "key_at", "size", "tree")

    def __init__(self, value: list[SourceTree] | dict[str, SourceTree], at: Position, anchor: str | None) -> None:
        self.tree = SourceTree(value, at, {})
        self.anchor = anchor
        self.key: str | None = None
        self.key_at = at
        self.kept = True
        self.size = 1
        self.depth = 1

    def step(self) -> str | int:
        return len(self.tree.value) if isinstance(self.tree.value, list) else self.key or ""


class _Builder:
    """Builds a `SourceTree` from the scanner's events, without recursion."""

    def __init__(self, report: Diagnostics, start: Position, path: tuple[str, ...], *, is_override: bool) -> None:
        self._above = path
        self._is_override = is_override
        self.root: SourceTree | None = None
        self.at = start
        self._report = report
        self._start_at = start
        self._open: list[_Open] = []
        self._anchors: dict[str, SourceTree] = {}
        self._documents = 0

    @property
    def path(self) -> tuple[str | int, ...]:
        """The keys that lead to the value that is being read."""
        return (*self._above, *(collection.step() for collection in self._open))

    def take(self, event: Any) -> bool:
        """Add an event of the YAML scanner to the tree. Return whether to continue."""
        self.at = _at(event.start_mark, self._start_at)
        if isinstance(event, DocumentStartEvent):
            return self._document(event)
        if isinstance(event, ScalarEvent | SequenceStartEvent | MappingStartEvent) and event.tag is not None:
            self._complain(f"YAML tags are not allowed in a topology, found {self._word(event.tag)}")
        if isinstance(event, ScalarEvent | AliasEvent) and not self._wants_key():
            self._note(event)
        if isinstance(event, ScalarEvent):
            return self._scalar(event)
        if isinstance(event, AliasEvent):
            return self._alias(event.anchor)
        if isinstance(event, SequenceStartEvent | MappingStartEvent):
            return self._start([] if isinstance(event, SequenceStartEvent) else {}, event.anchor)
        if isinstance(event, SequenceEndEvent | MappingEndEvent):
            return self._end()
        return True

    def _note(self, event: ScalarEvent | AliasEvent) -> None:
        end = _at(event.end_mark, self._start_at)
        self._report.add_value(self.at.file, WrittenValue(self.path or ("",), self.at[:2], end[:2]))

    def _word(self, text: str) -> str:
        """Quote a text for an error, unless it may be secret: an unquoted password may look like a tag or an alias."""
        return f"{BLANK} (write a text in quotes)" if is_private(self.path[:-1]) else word(text)

    def _complain(self, message: str) -> None:
        path = ""
        for collection in self._open:
            step = collection.step()
            path = join(path, step) if step != "" else path
        self._report.add(self.at, path, message)

    def _document(self, event: DocumentStartEvent) -> bool:
        self._documents += 1
        if self._documents > 1:
            self._complain("a topology must be a single YAML document, but a second document begins here")
        elif event.version not in (None, (1, 2)):
            self._complain("a topology must use YAML 1.2; remove the %YAML line")
        else:
            return True
        return False

    def _wants_key(self) -> bool:
        return bool(self._open) and isinstance(self._open[-1].tree.value, dict) and self._open[-1].key is None

    def _scalar(self, event: ScalarEvent) -> bool:
        text = event.value
        is_plain = event.style is None and event.tag is None
        if not text.isprintable() and any("\ud800" <= character <= "\udfff" for character in text):
            self._complain("this string is not valid Unicode: it contains half a surrogate pair")
            return False
        if self._wants_key():
            self._key(text, is_plain)
            return True
        if is_plain and not text and self._open:
            # A missing value has no place of its own: the scanner reports that of the next word.
            self.at = self._open[-1].key_at
        return self._add(self.plain_word(text) if is_plain else SourceTree(text, self.at), event.anchor)

    def _key(self, text: str, is_plain: bool) -> None:
        mapping = self._open[-1]
        mapping.key = text
        mapping.key_at = self.at
        mapping.kept = True
        first = mapping.tree.keys.get(text)
        if is_plain and text == "<<":
            mapping.kept = False
            self._complain("YAML 1.2 does not support merge keys (<<); write each key explicitly")
        elif first is not None:
            mapping.kept = False
            self._complain(f"duplicate key {word(text)}: it first appears in line {first.line}")

    def plain_word(self, text: str) -> SourceTree:
        """Return the tree of an unquoted word."""
        value = self._meaning(text)
        source = None if isinstance(value, str) else text
        return SourceTree(value, self.at, written=source if self._is_override else None, word=source)

    def _meaning(self, text: str) -> bool | float | Decimal | str | None:
        """Return the value of an unquoted word by YAML's core schema: None, a boolean, a number or the text.

        Infinity and NaN, which JSON lacks, stay text until their type is known.
        """
        if text in _NULLS:
            return None
        if text in _BOOLEANS:
            return _BOOLEANS[text]
        if _INTEGER.fullmatch(text):
            if len(text) <= DIGITS_MAX:
                return int(text, 0 if text[:2] in ("0o", "0x") else 10)
            self._complain(f"{self._word(text)} is too long for a number; quote it if it is text")
        return number(text) if _FLOAT.fullmatch(text) else text

    def _alias(self, anchor: str) -> bool:
        if self._wants_key():
            self._complain("a key must be text, found an alias")
            return False
        known = self._anchors.get(anchor)
        if known is None:
            self._complain(f"the YAML anchor {self._word(anchor)} must be fully defined before this alias uses it")
            return False
        return self._add(known, None)  # no copy, so a change in place shows at each alias

    def _start(self, value: list[SourceTree] | dict[str, SourceTree], anchor: str | None) -> bool:
        if self._wants_key():
            self._complain(f"a key must be text, found {word(value)}")
            return False
        if len(self._open) >= DEPTH_MAX:
            self._complain(f"the YAML is nested deeper than {DEPTH_MAX} levels")
            return False
        self._open.append(_Open(value, self.at, anchor))
        return True

    def _end(self) -> bool:
        done = self._open.pop()
        done.tree.size = done.size
        done.tree.depth = done.depth
        return self._add(done.tree, done.anchor)

    def _add(self, tree: SourceTree, anchor: str | None) -> bool:
        """Add a complete value to the open collection, or make it the root."""
        if anchor is not None:
            self._anchors[anchor] = tree
        if not self._open:
            self.root = tree
            return True
        into = self._open[-1]
        into.size += tree.size
        into.depth = max(into.depth, tree.depth + 1)
        if into.size > VALUES_MAX or len(self._open) + tree.depth > DEPTH_MAX + 1:
            self._complain(
                f"the YAML is too large: it has more than {VALUES_MAX} values or {DEPTH_MAX} levels of nesting "
                "after aliases are expanded"
            )
            return False
        if isinstance(into.tree.value, list):
            into.tree.value.append(tree)
        elif isinstance(into.tree.value, dict) and into.key is not None:
            if into.kept:
                into.tree.value[into.key] = tree
                into.tree.keys[into.key] = into.key_at
            into.key = None  # `_wants_key` is true again
        return True


def _events(text: str, start: Position, give_up: Callable[[Position | None, str], None]) -> Iterator[Any]:
    """Yield the scanner's events for a text. At invalid YAML, call `give_up` with the place, if it is known."""
    try:
        yield from YAML(typ="safe", pure=True).parse(text)
    except ReaderError as error:
        give_up(_position(text, error.position, start), f"the character {error.character:#04x} is not allowed")
    except MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        at = None if mark is None else _at(mark, start)
        context = f"{error.context}: " if error.context else ""
        give_up(at, f"this is not YAML: {context}{error.problem}")
    except (YAMLError, ValueError, OverflowError) as error:
        # The last two: an escape such as "\U00110000", which chr() refuses inside the scanner.
        give_up(None, f"this is not YAML: {error}")


def _at(mark: Any, start: Position) -> Position:
    """Return the place of the scanner's mark, in a text that begins at `start`."""
    first_column = start.column if mark.line == 0 else 1
    return Position(start.line + mark.line, first_column + mark.column, start.file)


def _position(text: str, index: int, start: Position) -> Position:
    begin = max(text.rfind("\n", 0, index), text.rfind("\r", 0, index)) + 1
    line = len(re.findall(r"\r\n|\r|\n", text[:begin]))
    return Position(start.line + line, (1 if line else start.column) + index - begin, start.file)
