"""Converts a library's dict to an event of zactor's log: level, name, fields, and a traceback as a single text."""

from __future__ import annotations

import contextlib
import logging
from typing import Any

import msgspec

from zactor.context import with_traceback
from zactor.values.texts.event_names import BY_USER, OWN_EVENTS, renamed

Fields = dict[str, Any]

_NAMES = ("event", "message", "msg")
"""The fields in which renderers put the name of an event."""

_LEVELS = {name.lower(): number for name, number in logging.getLevelNamesMapping().items()}
_LEVELS |= dict.fromkeys(("exception", "err", "failure"), logging.ERROR)


def number_of(method: str) -> int:
    """Return the numeric `logging` level for the name of a logger's method, such as "warning"."""
    return _LEVELS.get(method, logging.INFO)


def event_of(number: int, fields: Fields, otherwise: object = "") -> tuple[str, str, Fields]:
    """Return the level, name and fields of an event. `number` is the numeric level, and `otherwise` the default
    name.
    """
    fields = dict(fields)
    name = next((fields.pop(key) for key in _NAMES if key in fields), otherwise)
    if str(fields.get("level")).lower() in _LEVELS:  # a processor has added or changed the level
        number = _LEVELS[str(fields.pop("level")).lower()]
    if number >= logging.CRITICAL:
        fields["critical"] = True
    for key in ("exception", "exc_info", "stack", "stack_info"):  # where processors and formatters put their texts
        if isinstance(fields.get(key), str) and "\n" in fields[key]:
            fields.setdefault("traceback", fields.pop(key))
    if "exc_info" in fields:
        fields = with_traceback(fields)
    fields = renamed({str(key): value for key, value in fields.items()})
    if str(name) in OWN_EVENTS:
        fields[BY_USER] = True
    return _level(number), str(name), fields


def with_given_level(number: int, fields: Fields, given: object) -> Fields:
    """Return the fields with the caller's own field `level` saved as `level_`, unless it names the call's level.

    Otherwise `event_of` would take that field for the event's level, and structlog's usual processors overwrite it.
    `number` is the level of the call.
    """
    if isinstance(given, str) and _LEVELS.get(given.lower()) == number:  # the field only repeats the level of the call
        return fields
    found = renamed(fields | {"level": given}, ("level",))
    if "level" in fields and str(fields["level"]) != str(given):
        found["level"] = fields["level"]
    return found


def as_rendered(fields: Fields, rendered: Any, *parts: str) -> Fields:
    """Return the fields of an event after a user's renderer or formatter has made `rendered` of them.

    A dict or a JSON object replaces the fields. So does a text that lacks one of the `parts`, since the renderer may
    have hidden a password.
    """
    if isinstance(rendered, dict):
        return rendered
    if not isinstance(rendered, str | bytes):
        return fields
    text = rendered if isinstance(rendered, str) else rendered.decode(errors="replace")
    with contextlib.suppress(msgspec.MsgspecError, UnicodeError):
        return msgspec.json.decode(text, type=Fields)
    return fields if all(part in text for part in parts) else {"event": text}


def _level(number: int) -> str:
    if number >= logging.WARNING:
        return "error" if number >= logging.ERROR else "warning"
    return "info" if number >= logging.INFO else "debug"
