"""Measures texts in the columns of a terminal, where a character fills none, one or two."""

from __future__ import annotations

import unicodedata
from bisect import bisect_right
from itertools import accumulate


def width_of(text: str) -> int:
    """Return the number of columns that a text fills."""
    return len(text) if text.isascii() else sum(map(_columns, text))


def padded_to(text: str, width: int) -> str:
    """Return a text with so many spaces after it that it fills at least `width` columns."""
    return text + " " * (width - width_of(text))


def cut_to(text: str, width: int) -> str:
    """Return a text that fits into `width` columns. A text that is cut ends with three dots."""
    if width_of(text) <= width:
        return text
    return f"{text[: bisect_right(list(accumulate(map(_columns, text))), width - 3)]}..."


def _columns(character: str) -> int:
    is_within_syllable = "\u1160" <= character <= "\u11ff"  # a vowel or a final consonant of decomposed Korean
    if is_within_syllable or unicodedata.category(character) in ("Mn", "Me", "Cf"):
        return 0
    return 2 if unicodedata.east_asian_width(character) in "WF" else 1
