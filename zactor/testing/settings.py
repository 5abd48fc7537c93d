"""Converts the settings that a test gives to `Stage.add`, as a topology converts those of its file."""

from __future__ import annotations

import warnings
from typing import Any

from zactor.actor import Actor, describe
from zactor.values.comparing import fits
from zactor.values.text import join
from zactor.values.words import WrongValueError, typed


def stage_settings(kind: type[Actor], given: dict[str, Any]) -> dict[str, Any]:
    """Return settings with their declared types: `"30d"` becomes a `Duration`. Raises TypeError.

    An object that no file could hold stays as it is, so a test can give a `timedelta`, a model or a fake.
    """
    settings = describe(kind).settings
    converted = dict(given)
    for name, value in given.items():
        if value is None or not _is_written(value):
            continue
        tolerated: list[WrongValueError] = []
        try:
            converted[name] = typed(value, settings[name].type, is_code=True, tolerated=tolerated)
        except WrongValueError as error:
            is_whole = isinstance(value, float) and value.is_integer() and fits(settings[name].type, int(value))
            if not (is_whole or fits(settings[name].type, value)):  # Python has written `1e9` for a whole number
                raise TypeError(f"{kind.__name__}: the setting {join(name, *error.path)}: {error}") from None
        for each in tolerated:
            warnings.warn(f"{kind.__name__}: the setting {join(name, *each.path)}: {each.as_warning()}", stacklevel=3)
    return converted


def _is_written(value: Any) -> bool:
    """Return whether a value has only the types of YAML."""
    if value.__class__ is list:
        return all(map(_is_written, value))
    if value.__class__ is dict:
        return all(map(_is_written, (*value, *value.values())))
    return value is None or value.__class__ in (str, int, float, bool)
