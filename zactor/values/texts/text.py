"""Texts for people: reading their text files, making any text safe to encode and to print, and wording errors.

JSON and msgpack carry texts in UTF-8, which cannot hold half of a surrogate pair. Python puts such halves into file
names that are not UTF-8 (PEP 383), and so into every error that quotes such a name. `readable` escapes them.
"""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import TypeAlias

from zactor.errors import UserError
from zactor.values.texts.phrases import cut_after

Say: TypeAlias = Callable[[str], None]
"""Takes a notice for the user while the work goes on. A command prints it."""


def readable(text: str) -> str:
    r"""Return a text that UTF-8 can hold: each lone surrogate is escaped, as in `\udce9`."""
    return text.encode("utf-8", "backslashreplace").decode()


def text_of(content: bytes, errors: str = "strict") -> str:
    """Decode a text file: UTF-8, UTF-16 or UTF-32, with or without a byte order mark. Raises UnicodeDecodeError."""
    return content.decode(json.detect_encoding(content), errors)


def is_plain_utf8(content: bytes) -> bool:
    """Return whether `text_of` takes a text for UTF-8 without a byte order mark, so that it needs no conversion."""
    return json.detect_encoding(content) == "utf-8"


def decode_text(content: bytes, name: str | Path = "standard input") -> str:
    r"""Decode a user's text file, with `\n` in place of `\r\n`. Raises `UserError` with `name` and the bad line."""
    try:
        return text_of(content).replace("\r\n", "\n")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        fix = "save it as UTF-8 (its present encoding may be Windows-1252, also called ANSI, or Latin-1)"
        found = error.object[error.start]
        raise UserError(f"{name}:{line}: expected UTF-8, found the byte {found:#04x}; {fix}") from None


def read_text(path: str | Path, size_max: int = 16 << 20) -> str:
    """Read a user's text file. Raises `UserError` if the file is unreadable, no text, or above `size_max` bytes."""
    try:
        with Path(path).open("rb") as file:
            content = file.read(size_max + 1)
    except (OSError, ValueError) as error:  # ValueError: a name with a zero byte
        raise UserError(f"{path}: cannot be read: {getattr(error, 'strerror', error)}") from error
    if len(content) > size_max:
        raise UserError(f"{path}: the file is too large: it has more than {size_max} bytes")
    return decode_text(content, path)


def lines_of(lines: Iterable[bytes], name: str) -> Iterator[bytes]:
    """Yield the lines of a text file in plain UTF-8. A file in another form is read whole. Raises `UserError`."""
    rest = iter(lines)
    first = next(rest, b"")
    if is_plain_utf8(first):
        yield first
        yield from rest
    else:
        yield from decode_text(first + b"".join(rest), name).encode().splitlines(keepends=True) or [b""]


_CONTROL_CHARACTERS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""The control characters except tab and newline, and the marks that change the direction in which text is shown."""

_COLOUR = r"(?:[34]8;5;\d{1,3}|[34]8;2(?:;\d{1,3}){3}|0?[0-4]|2[2-4]|[34][0-79]|(?:9|10)[0-7])"
_ESCAPED_COLOURS = re.compile(rf"\\x1b(\[(?:{_COLOUR}(?:;{_COLOUR}){{0,8}})?m)")
"""A sequence that sets only colours, weight, italics or underlining (ECMA-48, 8.3.117), as `harmless` escapes it."""


def harmless(text: str) -> str:
    r"""Return a text that is safe to print: each character that would control a terminal is escaped, as in `\x1b`."""
    return _CONTROL_CHARACTERS.sub(lambda found: ascii(found[0])[1:-1], text)


def harmless_output(text: str) -> str:
    r"""Return `harmless(text)`, but with `\u009b` in place of `\x9b`, so that JSON keeps its values."""
    return harmless(re.sub(r"[\x7f-\x9f]", lambda found: f"\\u{ord(found[0]):04x}", text))


def with_colours(escaped: str) -> str:
    """Give a text back the colours that `harmless` has escaped."""
    return _ESCAPED_COLOURS.sub("\x1b\\1", escaped)


def one_line(text: str) -> str:
    """Return a text as one line that is safe to print, for a key or the cell of a table."""
    return harmless(readable(text)).replace("\n", "\\n").replace("\t", "\\t")


# --- words of errors
WORD_LENGTH_MAX = 60
"""The most characters of a value that an error repeats."""


def common_length(one: str, other: str) -> int:
    """Return the length of the common prefix of two texts."""
    differing = (index for index, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(differing, min(len(one), len(other)))


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return ` Did you mean 'x'?` with the most similar known word, or "". Append the result to a sentence."""
    if len(word) > WORD_LENGTH_MAX:
        return ""
    near = difflib.get_close_matches(word, list(known), n=1)
    return f" Did you mean {near[0]!r}?" if near else ""


def word(value: object) -> str:
    """Describe a value that was found, for an error: `nothing`, `a list`, `a mapping`, `true`, `5` or `'text'`."""
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return "a list"
    if isinstance(value, dict):
        return "a mapping"
    text = str(value) if isinstance(value, Decimal) else repr(value)
    return cut_after(text, WORD_LENGTH_MAX)


def join(path: str, *steps: str | int) -> str:
    """Append steps to the path in an error: `nodes` and `kv` give `nodes.kv`, and `try` and 2 give `try[2]`."""
    for step in steps:
        if isinstance(step, int):
            path = f"{path}[{step}]"
            continue
        shown = cut_after(step, WORD_LENGTH_MAX)
        path = f"{path}.{shown}" if path else shown
    return path


def shown(path: Path) -> str:
    """Return a path relative to the current folder if it lies below that folder, and otherwise unchanged."""
    try:
        return str(path.relative_to(Path.cwd()))
    except (ValueError, FileNotFoundError):  # the path is elsewhere, or the current folder was removed
        return str(path)
