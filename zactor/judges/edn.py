"""Reads the operations in Jepsen's `history.edn`, each with its line. It needs `zactor[edn]`.

The `loads` of edn_format tells no lines, builds a parser for each call, and refuses the tags of Jepsen's records and
exceptions. So its lexer runs over the whole text, and its parser gets one operation at a time, without tags.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from zactor.errors import UserError
from zactor.topology.plugins.libraries import require_libraries
from zactor.values.texts.phrases import shortened

_APOSTROPHE = "\N{MODIFIER LETTER APOSTROPHE}"
"""Stands for the `'` in a name such as `:op'`, which Clojure allows. The lexer takes this sign for a letter."""

_PARTS = re.compile(r"""\#?"[^"\\]*(?:\\.[^"\\]*)*"|;.*|\\.|[^\s,()\[\]{}";\\]+""")
"""Matches a text, a comment, a character, or a word."""


def edn_entries(text: str, name: str) -> Iterator[tuple[int, Any]]:
    """Yield the line and the JSON form of each value in the text, or in the list that the text is."""
    require_libraries(f"{name}: a history in EDN", "edn")
    from edn_format import edn_lex, edn_parse
    from ply import yacc

    parser = yacc.yacc(module=edn_parse, debug=False, write_tables=False)
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    lexer = edn_lex.lex(_PARTS.sub(_as_edn, text) if "'" in text or '#"' in text else text)
    line = 1
    counted = 0
    try:
        for tokens in _values(lexer):
            line += text.count("\n", counted, tokens[0].lexpos)
            counted = tokens[0].lexpos
            for value in parser.parse(lexer=lexer, tokenfunc=partial(next, iter(tokens), None)):
                yield line, _plain(value)
    except (ValueError, ArithmeticError, TypeError, RecursionError) as problem:
        line = text.rstrip().count("\n", 0, lexer.lexpos) + 1
        because = shortened(str(problem).partition("\n")[0], 100)
        raise UserError(f"{name}:{line}: this is not EDN ({because}); repair or remove this operation") from None


def _as_edn(found: re.Match[str]) -> str:
    """Return a part of the text in a form that the lexer takes, and of the same length.

    Clojure prints more than EDN: names with `'`, a regular expression as `#"..."`, and a variable as `#'name`.
    """
    part = found[0]
    if part.startswith('#"'):
        return " " + part[1:]
    if part.startswith("#'"):
        part = "  " + part[2:]
    return part if part[0] in "\";\\'0123456789" else part.replace("'", _APOSTROPHE)


def _values(lexer: Any) -> Iterator[list[Any]]:
    """Yield the tokens of each value. Raises `ValueError` if the text ends within a value."""
    tokens: list[Any] = []
    depth = 0
    closing = ""  # the type of the token that will end the list around all values
    for index, token in enumerate(each for each in lexer if each.type != "TAG"):
        if index == 0 and token.type in ("VECTOR_START", "LIST_START"):
            closing = token.type.replace("START", "END")
        elif not tokens and token.type == closing:
            closing = ""
        else:
            tokens.append(token)
            if token.type.endswith("_START"):
                depth += 1
            elif token.type.endswith("_END"):
                depth -= 1
            if depth <= 0 and token.type != "DISCARD_TAG":
                yield tokens
                tokens = []
    if tokens or closing:
        raise ValueError("the file ends before a closing bracket")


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
