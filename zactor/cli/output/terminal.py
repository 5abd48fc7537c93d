"""Layout for a terminal: tables that fit its width, colours, and rows that need attention first.

A pipe or a file gets none of this: there each row is one line, so that `grep` and `cut` work. No text is ever cut off.
"""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Iterator, Sequence
from itertools import zip_longest

from zactor.system.terminal import BOLD as BOLD
from zactor.system.terminal import GREEN, RESET, YELLOW, shows_colours
from zactor.system.terminal import RED as RED
from zactor.values.texts.widths import width_of

STATE_COLUMNS = ("STATE", "STATUS", "ROLE")
STATE_COLOURS = {
    **dict.fromkeys(("gone", "hung", "no answer", "away", "degraded", "ejected", "failing", "stalled", "stuck"), RED),
    **dict.fromkeys(("busy", "starting", "restarting", "stopping", "stopped", "draining", "candidate"), YELLOW),
    **dict.fromkeys(("ready", "ok", "up", "running", "leader"), GREEN),
}

GAP = "  "
INDENT = "    "

WRAPPED_WIDTH_MIN = 30
"""The narrowest last column whose text is wrapped in place. With less room, the text goes below its row."""


def width() -> int | None:
    """Return the width of the terminal, or None if standard output is no terminal."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else None


def has_colours() -> bool:
    """Whether standard output is a terminal that is not dumb, and `NO_COLOR` is not set."""
    return shows_colours(sys.stdout)


def painted(text: str, colour: str | None) -> str:
    """Return the text in a colour, if the output has colours."""
    return f"{colour}{text}{RESET}" if colour and text and has_colours() else text


def urgency(state: str) -> int:
    """Return a sort key: failed states first, then transient states, then the rest. In a pipe all keys are equal."""
    return {RED: 0, YELLOW: 1}.get(STATE_COLOURS.get(state, ""), 2) if sys.stdout.isatty() else 0


def wrapped(text: str, columns: int | None, indent: str = "") -> list[str]:
    """Break a text into lines that fit into `columns`. All lines but the first begin with `indent`."""
    if columns is None:
        return [text]
    # textwrap counts characters, so their number is lowered until each line fits.
    for length in (max(len(text), columns, 1), *range(max(columns, 1), 0, -1)):
        lines = textwrap.wrap(text, length, subsequent_indent=indent[: length // 2], break_on_hyphens=False) or [""]
        if max(map(width_of, lines)) <= columns:
            break
    return lines


def fitted(head: Sequence[str], rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    """Yield the lines of a table for a terminal that is `columns` wide.

    The last column is wrapped if there is room. Columns that do not fit go below their row, with their names.
    """
    widths = _widths([max(map(width_of, cells)) for cells in zip(head, *rows, strict=True)], columns)
    count = len(widths)
    yield from _row(head[:count], widths, [BOLD] * count)
    for row in rows:
        named = list(zip(head, row, strict=True))
        colours = [STATE_COLOURS.get(cell) if name in STATE_COLUMNS else None for name, cell in named]
        if any(row[:count]):
            yield from _row(row[:count], widths, colours[:count])
        rest = [f"{name.lower()}: {cell}" if name else cell for name, cell in named[count:] if cell not in ("", "-")]
        if rest:
            yield from wrapped(INDENT + GAP.join(rest), columns, INDENT)


def _widths(wanted: Sequence[int], columns: int) -> list[int]:
    """Return the widths of the leading columns that fit side by side."""
    widths: list[int] = []
    for each in wanted:
        if each > columns:
            is_wrapped = not widths or (len(widths) == len(wanted) - 1 and columns >= WRAPPED_WIDTH_MIN)
            return [*widths, columns] if is_wrapped else widths
        widths.append(each)
        columns -= each + len(GAP)
    return widths


def _row(cells: Sequence[str], widths: Sequence[int], colours: Sequence[str | None]) -> Iterator[str]:
    for parts in zip_longest(*map(wrapped, cells, widths), fillvalue=""):
        padded = zip(parts, widths, colours, strict=True)
        yield GAP.join(
            painted(part, colour) + " " * (column_width - width_of(part)) for part, column_width, colour in padded
        ).rstrip()
