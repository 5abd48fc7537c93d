"""Makes an event of zactor's log from the dict of a library: level, name, fields, and a traceback as one text."""

from __future__ import annotations

import contextlib
import logging
from typing import Any

import msgspec

from zactor.context import with_traceback
from zactor.values.event_names import BY_USER, OWN_EVENTS, renamed

Fields = dict[str, Any]

_NAMES = ("event", "message", "msg")
"""The fields in which renderers have the name of an event."""

_LEVELS = {name.lower(): number for name, number in logging.getLevelNamesMapping().items()}
_LEVELS |= dict.fromkeys(("exception", "err", "failure"), logging.ERROR)


def number_of(method: str) -> int:
    """Return the level, as `logging` counts it, for which a method of a logger stands."""
    return _LEVELS.get(method, logging.INFO)


def event_of(number: int, fields: Fields, otherwise: object = "") -> tuple[str, str, Fields]:
    """Return level, name and fields of an event. `otherwise` is its name if no field has one."""
    fields = dict(fields)
    name = next((fields.pop(key) for key in _NAMES if key in fields), otherwise)
    if str(fields.get("level")).lower() in _LEVELS:  # a processor has added it, or changed it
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
    """Return the fields with `level_` for the `level` that a caller has given. `number` is the level of the call.

    `event_of` takes a field `level` for the work of a processor, and structlog's usual processors overwrite it.
    """
    if isinstance(given, str) and _LEVELS.get(given.lower()) == number:  # it only repeats the level of the call
        return fields
    found = renamed(fields | {"level": given}, ("level",))
    if "level" in fields and str(fields["level"]) != str(given):
        found["level"] = fields["level"]
    return found


def as_rendered(fields: Fields, rendered: Any, *parts: str) -> Fields:
    """Return the fields of an event after a renderer or a formatter that users wrote.

    A dict or a JSON object is taken as it is. So is a text that lacks one of the `parts`: it may hide a password.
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
