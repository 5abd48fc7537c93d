"""Decides whether a replayed error differs from the recorded error only in zactor's own wording.

Many of zactor's errors have other words today than in older recordings. A replay must accept that, and still report a
change in the user's program. Comparing only the classes would hide such changes: users raise `Refused` and
`TypeError`, too, and zactor's errors quote the user's names, values and exceptions.

So the replay reads the `raise` statement of the replayed error. If that statement is zactor's, its literal words may
differ from the recording. Each value that the statement has put between those words must be in the recorded text.
"""

from __future__ import annotations

import ast
import functools
import linecache
import re
import traceback

from zactor.errors import ActorFailed, Failure, is_own_file

LAST_RELEASE_WITH_OLD_WORDING = (0, 6)
"""The errors in recordings of later releases are compared letter for letter. Raise this when you reword errors."""

_FRAME = re.compile(r'^  File "(.+)", line (\d+), in ', re.MULTILINE)
_ACTOR_AND_CLASS = re.compile(r".*?: \w+: ")
"""Matches the beginning of the text of an `ActorFailed`, such as `cart: TypeError: `."""


def is_reworded(error: BaseException, recorded: str, version: str) -> bool:
    """Return whether the text `recorded`, from a recording of `version`, is an older wording of the replayed `error`.

    The caller compares the wire names of the two failures.
    """
    release = tuple(int(number) for number in re.findall(r"\d+", version)[:2])
    if release > LAST_RELEASE_WITH_OLD_WORDING:
        return False
    wording = _wording_of(error)
    prefix = _prefix_of(error)
    if wording is None or not recorded.startswith(prefix):
        return False
    recorded = recorded.removeprefix(prefix)
    if wording.fullmatch(recorded):  # the words are the same, so a value differs
        return False
    replayed = wording.fullmatch(str(error).removeprefix(prefix))
    return replayed is not None and all(_contains(recorded, value) for value in replayed.groups())


def _prefix_of(error: BaseException) -> str:
    """Return the words that name the class of an exception in an answer, unless the exception is a `Failure`."""
    if isinstance(error, ActorFailed):
        found = _ACTOR_AND_CLASS.match(str(error))
        return found[0] if found else ""
    return "" if isinstance(error, Failure) else f"{type(error).__name__}: "


def _contains(text: str, value: str) -> bool:
    """Return whether `value` is in `text`, and not merely as a part of a longer word or number."""
    within_word = r"(?<=\w)(?=\w)"
    return re.search(f"(?!{within_word}){re.escape(value)}(?!{within_word})", text) is not None


def _wording_of(error: BaseException) -> re.Pattern[str] | None:
    """Return the pattern of the statement that has raised `error`, or None unless that statement is zactor's."""
    frames = error.detail if isinstance(error, ActorFailed) else "".join(traceback.format_tb(error.__traceback__))
    places = _FRAME.findall(frames)
    if not places:
        return None
    file, line = places[-1]
    return _wordings_in(file).get(int(line)) if is_own_file(file) else None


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
