"""Splits Markdown into sections, and renders it for a terminal: links lose their targets, and tables fit the width."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator, Sequence

import msgspec

NARROWEST = 8
"""The least width of a table's column, however narrow the terminal is."""

_HEADING = re.compile(r"(#+) (.+)")
_IMAGE = re.compile(r"!\[([^]]+)\]\([^)]+\)")
_LINK = re.compile(r"\[([^]]+)\]\([^)]+\)")
_COMMENT = re.compile(r"<!--.*?-->\n?", re.DOTALL)
_CELLS = re.compile(r"(?<!\\)\|")
_ALONE = re.compile(r"$|#|[ ]*(- |\d+\. )")
"""The beginning of a line that does not continue the line before it."""


class Section(msgspec.Struct, frozen=True):
    """A heading and its lines. `lines` includes the subsections, and `own` does not."""

    title: str
    lines: tuple[str, ...]
    own: tuple[str, ...]


def slug(title: str) -> str:
    """Return the anchor of a heading: `Ask and tell` becomes `ask-and-tell`."""
    return re.sub(r"[^\w\- ]", "", title.lower()).strip().replace(" ", "-")


def sections_of(text: str) -> Iterator[Section]:
    """Yield all sections of a page. A line that begins with # inside a code block is no heading."""
    lines = text.splitlines()
    heads: list[tuple[int, int, str]] = []
    is_example = False
    for number, line in enumerate(lines):
        is_example ^= line.startswith("```")
        heading = None if is_example else _HEADING.fullmatch(line)
        if heading is not None:
            heads.append((number, len(heading[1]), heading[2]))
    for index, (start, level, title) in enumerate(heads):
        later = [*heads[index + 1 :], (len(lines), 0, "")]
        end = next(number for number, other, _ in later if other <= level)
        own_end, _, _ = later[0]
        yield Section(title, tuple(lines[start:end]), tuple(lines[start:own_end]))


def parted(lines: Sequence[str]) -> tuple[list[str], list[str]]:
    """Split the lines of a section into prose and code."""
    prose: list[str] = []
    code: list[str] = []
    is_example = False
    for line in lines:
        if line.startswith("```"):
            is_example = not is_example
        elif is_example:
            code.append(line)
        else:
            prose.append(line)
    return prose, code


def unlinked(text: str) -> str:
    """Replace each link in a text by its words, and each image by its description."""
    return _LINK.sub(r"\1", _IMAGE.sub(r"(Picture: \1)", text))


def plain(lines: Sequence[str], width: int) -> Iterator[str]:
    """Yield the lines of a page, rendered for a terminal of this width."""
    rows: list[str] = []
    words: list[str] = []
    is_example = False
    for line in [*_COMMENT.sub("", "\n".join(lines)).splitlines(), ""]:
        if line.startswith("```"):
            is_example = not is_example
        elif is_example:
            yield f"    {line}".rstrip()
        elif line.startswith("    ") and not words:
            yield line
        elif line.startswith("|"):
            rows.append(line)
        elif _ALONE.match(line):
            yield from table(rows, width)
            yield from wrapped(words, width)
            is_text = bool(line) and line[0] != "#"
            rows = []
            words = [line] if is_text else []
            if not is_text:
                yield line
        else:
            words.append(line)


def wrapped(lines: Sequence[str], width: int) -> Sequence[str]:
    """Wrap a paragraph or a list item to a width."""
    text = unlinked(" ".join(line.strip() for line in lines))
    point = _ALONE.match(lines[0]) if lines else None
    indent = " " * point.end() if point else ""
    return textwrap.wrap(text, width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False)


def table(rows: Sequence[str], width: int) -> Iterator[str]:
    """Yield the lines of a Markdown table, with its cells wrapped so that the table fits the width."""
    if not rows:
        return
    text_rows = [row.strip() for row in rows if not set(row) <= set("|- :")]  # without the rule below the titles
    cells = [[_cell(cell) for cell in _CELLS.split(row)[1:-1]] for row in text_rows]
    widths = widths_for([max(map(len, column)) for column in zip(*cells, strict=True)], width)
    for number, row in enumerate(cells):
        parts = [
            textwrap.wrap(cell, column_width, break_on_hyphens=False)
            for cell, column_width in zip(row, widths, strict=True)
        ]
        for index in range(max(1, *map(len, parts))):
            line = [part[index] if index < len(part) else "" for part in parts]
            yield "  ".join(cell.ljust(column_width) for cell, column_width in zip(line, widths, strict=True)).rstrip()
        if number == 0:
            yield "  ".join("-" * column_width for column_width in widths)


def _cell(text: str) -> str:
    return unlinked(text.strip().replace("\\|", "|"))


def widths_for(wanted: Sequence[int], width: int) -> list[int]:
    """Return the widths of a table's columns. The widest column is narrowed until the table fits."""
    widths = list(wanted)
    while sum(widths) + 2 * (len(widths) - 1) > width and max(widths) > NARROWEST:
        widths[widths.index(max(widths))] -= 1
    return widths
