"""Decides whether a replayed error differs from the recorded error only in zactor's own wording.

Many of zactor's errors have other words today than in older recordings. A replay must accept that, and still report a
change in the user's program. Comparing only the classes would hide such changes: users raise `Refused` and
`TypeError`, too, and zactor's errors quote the user's names, values and exceptions.

So the replay reads the `raise` statement of the replayed error. If that statement is zactor's, its literal words may
differ from the recording. Each value that the statement has put between those words must be in the recorded text.

One such value may be another error of zactor, as in `raise TooLarge(f"{name}: {problem}")`. The same rule then applies
to that inner error. It does not apply to an error that the user's code has raised or wrapped.
"""

from __future__ import annotations

import ast
import functools
import linecache
import re

from zactor.errors import Failure
from zactor.kernel.actors.raised import raised_errors
from zactor.version import major_and_minor

LAST_RELEASE_WITH_OLD_WORDING = (0, 6)
"""The errors in recordings of later releases are compared letter for letter. Raise this when you reword errors."""

_Layer = tuple[str, re.Pattern[str]]
"""The text of one of several nested errors, and the pattern of its `raise` statement."""


def is_reworded(error: BaseException, recorded: str, version: str) -> bool:
    """Return whether the text `recorded`, from a recording of `version`, is an older wording of the replayed `error`.

    The caller compares the wire names of the two failures.
    """
    if major_and_minor(version) > LAST_RELEASE_WITH_OLD_WORDING:
        return False
    replayed = str(error) if isinstance(error, Failure) else f"{type(error).__name__}: {error}"
    layers = _layers_of(error)
    for depth in reversed(range(len(layers))):  # find the innermost error around which nothing has changed
        text, wording = layers[depth]
        before, _, after = replayed.rpartition(text)
        if old := re.fullmatch(f"{re.escape(before)}(.+){re.escape(after)}", recorded, re.DOTALL):
            if wording.fullmatch(old[1]) or old[1].endswith(f": {text}"):  # the words are the same, so a value differs
                return False
            return _has_values(old[1], layers[depth:])
    return False


def _layers_of(error: BaseException) -> list[_Layer]:
    """Return zactor's errors that make up the text of `error`. The text of each contains the text of the next."""
    layers = []
    outer = str(error)
    for text, file, line in raised_errors(error):
        wording = _wordings_in(file).get(line)
        if wording is not None and text and text in outer:
            layers.append((text, wording))
            outer = text
    return layers


def _has_values(recorded: str, layers: list[_Layer]) -> bool:
    """Return whether `recorded` has all values of the nested errors. The text of an inner error is not a value."""
    inner = ""
    for text, wording in reversed(layers):
        found = wording.fullmatch(text.replace(inner, ""))
        if found is None or not all(_contains(recorded, value) for value in found.groups()):
            return False
        inner = text
    return True


def _contains(text: str, value: str) -> bool:
    """Return whether `value` is in `text`, and not merely as a part of a longer word or number."""
    within_word = r"(?<=\w)(?=\w)"
    return re.search(f"(?!{within_word}){re.escape(value)}(?!{within_word})", text) is not None


@functools.cache
def _wordings_in(file: str) -> dict[int, re.Pattern[str]]:
    """Return a pattern for the text of each `raise` in a file, by line. Each group is a value of the f-string."""
    wordings = {}
    for node in ast.walk(ast.parse("".join(linecache.getlines(file)))):
        match node:
            case ast.Raise(exc=ast.Call(args=[ast.JoinedStr() | ast.Constant() as text, *_])):
                parts = text.values if isinstance(text, ast.JoinedStr) else [text]
                patterns = (re.escape(str(part.value)) if isinstance(part, ast.Constant) else "(.*?)" for part in parts)
                wordings[node.lineno] = re.compile("".join(patterns), re.DOTALL)
    return wordings
