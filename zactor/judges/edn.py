"""Reads the operations in Jepsen's `history.edn`, each with its line. It needs `zactor[edn]`.

The `loads` of edn_format tells no lines, and refuses the tags of Jepsen's records and exceptions. So the text is split
at its brackets, and the library gets one operation at a time, without tags.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from zactor.errors import UserError
from zactor.topology.plugins.libraries import require_libraries
from zactor.values.texts.phrases import shortened

_APOSTROPHE = "\N{MODIFIER LETTER APOSTROPHE}"
"""Stands for the `'` in a name such as `:op'`, which Clojure allows. The library takes this sign for a letter."""

_PARTS = re.compile(r"""\#?"[^"\\]*(?:\\.[^"\\]*)*"|;.*|\#_|\#?\{|(?:\\.|[^\s,()\[\]{}";\\])+|[^\s,]""")
"""Matches a text, a comment, a discard, the start of a map or a set, a word or a character, or any other sign."""

_PASSED_OVER = re.compile(r";|\#[A-Za-z]")
"""Matches the start of a comment or a tag."""

_DEPTH_CHANGES = {"(": 1, "[": 1, "{": 1, "#{": 1, ")": -1, "]": -1, "}": -1}

_LIST_ENDS = {"(": ")", "[": "]"}


def edn_entries(text: str, name: str) -> Iterator[tuple[int, Any]]:
    """Yield the line and the JSON form of each value in the text, or in the list that the text is."""
    require_libraries(f"{name}: a history in EDN", "edn")
    from edn_format import loads_all

    text = text.replace("\r\n", "\n").replace("\r", "\n")
    line = 1
    counted = 0
    try:
        for start, parts in _values(text):
            line += text.count("\n", counted, start)
            counted = start
            for value in loads_all(" ".join(parts)):
                yield line, _plain(value)
    except (ValueError, ArithmeticError, TypeError, RecursionError) as problem:
        because = shortened(str(problem).partition("\n")[0], 100)
        raise UserError(f"{name}:{line}: this is not EDN ({because}); repair or remove this operation") from None


def _values(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield where each value starts, and its parts. Raises `ValueError` if the text ends within a value."""
    parts: list[str] = []
    start = 0
    depth = 0
    closing = ""  # the bracket that will end the list around all values
    for index, found in enumerate(each for each in _PARTS.finditer(text) if not _PASSED_OVER.match(each[0])):
        part = found[0]
        if index == 0 and part in _LIST_ENDS:
            closing = _LIST_ENDS[part]
        elif not parts and part == closing:
            closing = ""
        else:
            if not parts:
                start = found.start()
            parts.append(_as_edn(part) if "'" in part or part[0] == "#" else part)
            depth += _DEPTH_CHANGES.get(part, 0)
            is_prefix = part == "#_" or part.startswith("#:")  # of a value to discard, or of a map with a namespace
            if depth <= 0 and not is_prefix:
                yield start, parts
                parts = []
    if parts:
        yield start, []  # the error gets the line of the unfinished value
    if parts or closing:
        raise ValueError("the file ends before a closing bracket")


def _as_edn(part: str) -> str:
    """Return a part of the text in a form that the library takes.

    Clojure prints more than EDN: names with `'`, a regular expression as `#"..."`, and a variable as `#'name`.
    """
    if part.startswith('#"'):
        return json.dumps(part[2:-1], ensure_ascii=False)  # its backslashes are no escapes of a text
    part = part.removeprefix("#'")
    return part if part.startswith(tuple("\"\\'0123456789")) else part.replace("'", _APOSTROPHE)


def _plain(value: Any) -> Any:
    """Return a value as JSON would have it. A keyword keeps its colon, except as the key of a map."""
    if value is None or isinstance(value, int | float | str):
        return value
    if isinstance(value, Mapping):
        return {_name(key).removeprefix(":"): _plain(each) for key, each in value.items()}
    if isinstance(value, frozenset):
        return sorted(map(_plain, value), key=repr)
    return list(map(_plain, value)) if isinstance(value, Sequence) else _name(value)


def _name(value: Any) -> str:
    return value if isinstance(value, str) else str(value).replace(_APOSTROPHE, "'")
