"""Phrases for the texts that people read: a count with its noun, a list of names, and a text that is too long."""

from __future__ import annotations

from collections.abc import Sequence


def plural(count: int, one: str, many: str = "") -> str:
    """Return the words that go with a count: `file` or `files`. Give `many` unless it is `one` with an s."""
    if count == 1:
        return one
    return many or f"{one}s"


def counted(count: int, one: str, many: str = "") -> str:
    """Return a count with its words: `1 file`, `1,200 files`, `2 steps wait`."""
    return f"{count:,} {plural(count, one, many)}"


def first_few(names: Sequence[str], count_max: int) -> str:
    """Return the first names, and the count of the others: `a, b and 3 more`."""
    shown = ", ".join(names[:count_max])
    if len(names) <= count_max:
        return shown
    return f"{shown} and {len(names) - count_max:,} more"


def shortened(text: str, length_max: int) -> str:
    """Return a text that fits into `length_max` characters. If it had to be cut, its last three are dots."""
    if len(text) <= length_max:
        return text
    return f"{text[: length_max - 3]}..."


def cut_after(text: str, length: int) -> str:
    """Return the first `length` characters of a text. If the text has more, three dots follow them."""
    if len(text) <= length:
        return text
    return f"{text[:length]}..."


def span_text(span_ns: int) -> str:
    """Return a time with about three digits: `0.4 ms`, `769 ms`, `3.01 s`."""
    if span_ns < 9_950_000:
        return f"{span_ns / 1e6:.1f} ms"
    if span_ns < 999_500_000:
        return f"{span_ns / 1e6:.0f} ms"
    return f"{span_ns / 1e9:.2f} s" if span_ns < 10**11 else f"{span_ns / 1e9:.0f} s"
