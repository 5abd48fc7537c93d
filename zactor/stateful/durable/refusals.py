"""The refusals of a stored state that the checks of a deploy recognise. They reach those checks only as texts."""

from __future__ import annotations

import re

from zactor.values.storing.stored import missing_class_text

_NEWER = "cannot load a state that newer code has stored"


def newer_state_text(version: int, kind: str, own_version: int) -> str:
    """Say that a higher `version` of an actor's class has written its state."""
    return f"{_NEWER}: the state has version {version}, but {kind} has version {own_version}; run the newer code"


def has_newer_state(refusal: str) -> bool:
    """Return whether a refusal contains a `newer_state_text`."""
    return _NEWER in refusal


def unhandled_timer_text(message: str, kind: str) -> str:
    """Say that an actor's class has no handler for the message of a stored timer."""
    return f"a timer has {message}, for which {kind} has no handler"


def unreadable_timer_text(message: str, problem: object) -> str:
    """Say why the message of a stored timer cannot be read."""
    return f"a timer has {message}, and {problem}"


def unknown_timer_in(refusal: str) -> str:
    """Return the message of the first timer in a refusal that has no handler or no class, or ""."""
    no_class = missing_class_text(r"\1")
    found = re.search(rf"a timer has (\w+), (for which|and {no_class}\b)", refusal)
    return found[1] if found else ""
