"""Texts as JSON and msgpack carry them: in UTF-8, which has no half of a surrogate pair.

Python has such halves in the names of files that are no UTF-8 (PEP 383), and so in every error that quotes one.
"""

from __future__ import annotations

import codecs
import difflib
import re
from collections.abc import Iterable, Iterator
from decimal import Decimal
from pathlib import Path

from zactor.errors import UserError


def readable(text: str) -> str:
    r"""Write out, as `\udce9`, what no UTF-8 can hold."""
    return text.encode("utf-8", "backslashreplace").decode()


def text_of(content: bytes) -> str:
    """A text as people save it: UTF-8, or UTF-16 where a mark at its beginning says so. Raises UnicodeDecodeError."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16")
    return content.removeprefix(codecs.BOM_UTF8).decode()


def decode_text(content: bytes, name: str | Path = "standard input") -> str:
    """Return the text of a file that people wrote, with `\\n` at the end of each line. Raises `UserError`."""
    try:
        return text_of(content).replace("\r\n", "\n")
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        fix = "save it as UTF-8, if it is Windows-1252 (ANSI) or Latin-1 now"
        found = error.object[error.start]
        raise UserError(f"{name}:{line}: expected UTF-8, found the byte {found:#04x}; {fix}") from None


def read_text(path: str | Path, size_max: int = 16 << 20) -> str:
    """Read a file as `decode_text` does. Raises `UserError`: unreadable, no text, or more than `size_max` bytes."""
    try:
        with Path(path).open("rb") as file:
            content = file.read(size_max + 1)
    except (OSError, ValueError) as error:  # ValueError: a name with a zero byte
        raise UserError(f"{path}: cannot be read: {getattr(error, 'strerror', error)}") from error
    if len(content) > size_max:
        raise UserError(f"{path}: has more than {size_max} bytes, which is the limit")
    return decode_text(content, path)


def lines_of(lines: Iterable[bytes]) -> Iterator[bytes]:
    """The lines of a text that `text_of` reads, one by one and in UTF-8."""
    rest = iter(lines)
    first = next(rest, b"")
    if first.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        yield from text_of(first + b"".join(rest)).encode().splitlines(keepends=True)
        return
    yield first.removeprefix(codecs.BOM_UTF8)
    yield from rest


_STEERING = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters but tab and newline, and marks by which text is shown in another order than it has."""


def harmless(text: str) -> str:
    r"""Write out, as `\x1b`, what would steer a terminal."""
    return _STEERING.sub(lambda found: ascii(found[0])[1:-1], text)


def one_line(text: str) -> str:
    """Return a text, such as a key or a cell of a table, as one line that cannot steer a terminal."""
    return harmless(readable(text)).replace("\n", "\\n").replace("\t", "\\t")


# --- words of errors
WORD_LENGTH_MAX = 60
"""Characters of a value that an error repeats."""


def common_length(one: str, other: str) -> int:
    """Return the number of characters with which two texts begin alike."""
    differing = (index for index, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(differing, min(len(one), len(other)))


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """` Did you mean 'x'?` with the nearest known word, or nothing. Made to end a sentence."""
    if len(word) > WORD_LENGTH_MAX:
        return ""
    near = difflib.get_close_matches(word, list(known), n=1)
    return f" Did you mean {near[0]!r}?" if near else ""


def word(value: object) -> str:
    """How an error names what was found: `nothing`, `a list`, `a mapping`, `true`, `5`, `'text'`."""
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return "a list"
    if isinstance(value, dict):
        return "a mapping"
    text = str(value) if isinstance(value, Decimal) else repr(value)
    return text if len(text) <= WORD_LENGTH_MAX else f"{text[:WORD_LENGTH_MAX]}..."


def join(path: str, *steps: str | int) -> str:
    """A longer path: `nodes` and `kv` give `nodes.kv`, `try` and 2 give `try[2]`."""
    for step in steps:
        if isinstance(step, int):
            path = f"{path}[{step}]"
            continue
        shown = step if len(step) <= WORD_LENGTH_MAX else f"{step[:WORD_LENGTH_MAX]}..."
        path = f"{path}.{shown}" if path else shown
    return path
