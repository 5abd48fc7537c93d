"""Diagnostics: all errors of a topology's file at once, each with its line and a caret under the place.

The stages that read a file add to one `Diagnostics`, and only its owner raises. For each place and path only the first
error is kept, since later errors are mostly consequences. A line is quoted without its secrets.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

import msgspec

from zactor.errors import UserError
from zactor.topology.blanking import Blanking, Span, WrittenValue, blank
from zactor.values.texts.text import join as join
from zactor.values.texts.text import word as word

SHOWN_LENGTH_MAX = 100
"""Most characters of a source line that are shown. A longer line is cut around the place of the error."""

_LINE_BREAK = re.compile(r"\r\n|\r|\n")

_ODD_SPACE = re.compile(r" *(?:- )?(?:[\w.-]+:|-)?([\xa0\u2000-\u200b\u202f\u3000])")
"""A Unicode space in the indent or after a key, as in text that was copied from a web page."""


class Position(NamedTuple):
    """A place in a file. Line and column count from 1, columns in characters. `file` is "" for the main file."""

    line: int
    column: int
    file: str = ""


class Diagnostic(msgspec.Struct, frozen=True):
    """One error in a topology's file. `path` leads to the key (`nodes.kv.kind`), and `source` is the text of the line.

    `caret` is the column in `source`, if the blanking of secrets has moved it.
    """

    file: str
    line: int
    column: int
    path: str
    message: str
    hint: str = ""
    source: str = ""
    caret: int = 0

    def __str__(self) -> str:
        path = f"{self.path}: " if self.path else ""
        head = f"{self.file}:{self.line}:{self.column}: {path}{self.message}{self.hint}"
        if not self.source.strip():
            return head
        shown = "".join(character if character.isprintable() else " " for character in self.source)
        column = (self.caret or self.column) - 1
        first = max(0, min(column, len(shown)) - SHOWN_LENGTH_MAX // 2) if len(shown) > SHOWN_LENGTH_MAX else 0
        shown = shown[first : first + SHOWN_LENGTH_MAX]
        # The indent of the line is not needed here, and would push the caret to the right.
        indent = len(shown) - len(shown.lstrip())
        indent = min(indent, column - first)
        return f"{head}\n    {shown[indent:].rstrip()}\n    {' ' * (column - first - indent)}^"


class TopologyError(UserError):
    """A topology's file has errors. `diagnostics` lists them in the order of the file."""

    def __init__(self, diagnostics: tuple[Diagnostic, ...]) -> None:
        super().__init__("\n".join(str(diagnostic) for diagnostic in diagnostics))
        self.diagnostics = diagnostics


class Diagnostics:
    """Collects the errors of a topology's file, of its included files, and of overrides."""

    def __init__(self, file: str, text: str) -> None:
        self.file = file
        self.notices: list[str] = []
        """Remarks for the user that are no errors."""
        self._quoting: set[tuple[Position, str]] = set()
        self._lines: dict[str, list[str]] = {}
        self._found: dict[tuple[Position, str], Diagnostic] = {}
        self._written: dict[str, list[WrittenValue]] = {}
        self._blanking = Blanking()
        self.add_source("", text)

    def add_source(self, name: str, text: str) -> None:
        """Register the text of an included file or of overrides, so that errors can quote its lines."""
        self._lines[name] = _LINE_BREAK.split(text)

    @property
    def sources(self) -> list[str]:
        """The names of the included files, and of the other texts that were added."""
        return [name for name in self._lines if name]

    def add_value(self, file: str, value: WrittenValue) -> None:
        """Remember the place of a value, for blanking if the value turns out to be secret."""
        self._written.setdefault(file, []).append(value)

    def hide_settings(self, node: str, names: Collection[str] | None) -> None:
        """Blank these settings of a node in all quoted lines. None stands for all settings, if the kind is unknown."""
        self._blanking.hide_settings(node, names)

    @property
    def count(self) -> int:
        """The number of errors so far."""
        return len(self._found)

    def line(self, at: Position) -> str:
        """Return the source line of a position."""
        lines = self._lines[at.file]
        return lines[at.line - 1] if at.line <= len(lines) else ""

    def add(self, at: Position, path: str, message: str, hint: str = "") -> None:
        """Add an error, unless one has this place and path already. `hint` is empty, or is appended to `message`."""
        for line in (at.line, max(1, at.line - 1)):  # YAML may notice an odd space only in the next line
            if odd := _ODD_SPACE.match(self.line(at._replace(line=line))):
                hint += f" (line {line} has U+{ord(odd[1]):04X}, which YAML takes for a letter: type a space instead)"
                break
        diagnostic = Diagnostic(at.file or self.file, at.line, at.column, path, message, hint, self.line(at))
        self._found.setdefault((at, path), diagnostic)

    def add_about_value(self, at: Position, path: str, message: str, quote: str) -> None:
        """Add an error whose end `quote` shows the value at `at`. It is left out if that line may have a secret."""
        self._quoting.add((at, path))
        self.add(at, path, message, quote)

    def add_notice(self, at: Position, message: str) -> None:
        """Add a sentence about a place that the user should change, although the file works."""
        self.notices.append(f"{at.file or self.file}:{at.line}: {message}")

    def raise_if_any(self) -> None:
        """Raise `TopologyError` with all errors, if there are any."""
        if self._found:
            files = list(self._lines)
            places = sorted(self._found, key=lambda place: (files.index(place[0].file), place))
            secrets = {file: self._blanking.spans(written) for file, written in self._written.items()}
            for at, path in self._quoting:
                if secrets.get(at.file, {}).get(at.line):
                    self._found[at, path] = msgspec.structs.replace(self._found[at, path], hint="")
            raise TopologyError(
                tuple(_blanked(self._found[at, path], secrets.get(at.file, {}).get(at.line, [])) for at, path in places)
            )


def _blanked(diagnostic: Diagnostic, spans: list[Span]) -> Diagnostic:
    if not spans:
        return diagnostic
    source, caret = blank(diagnostic.source, spans, diagnostic.column)
    return msgspec.structs.replace(diagnostic, source=source, caret=caret)
