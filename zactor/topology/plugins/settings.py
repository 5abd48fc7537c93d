"""Converts the settings of a kind from their written form. Each process does this itself, without reading YAML."""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import UserError
from zactor.values.input.words import WrongValueError, form_of, typed
from zactor.values.texts.text import did_you_mean, join, word
from zactor.values.types.given_fields import declared_keys, ignored_keys


class SettingProblem(NamedTuple):
    """An error in a node's settings. `path` begins with the setting. `of_key`: the name is wrong, not the value."""

    path: tuple[str | int, ...]
    message: str
    hint: str = ""
    of_key: bool = False


def typed_settings(kind: type[Actor], raw: dict[str, Any]) -> dict[str, Any]:
    """Convert written settings to the types that a kind declares: `2GiB` becomes bytes, and lists become tuples.

    Missing settings are left out, so that the kind's defaults apply. Raises `UserError` with all errors: unknown
    settings, missing settings without a default, and values of a wrong type.
    """
    converted, problems = convert_settings(kind, raw)
    if problems:
        lines = [f"{join('settings', *problem.path)}: {problem.message}{problem.hint}" for problem in problems]
        raise UserError("\n".join(lines))
    return converted


def convert_settings(kind: type[Actor], raw: dict[str, Any]) -> tuple[dict[str, Any], list[SettingProblem]]:
    """Convert settings as `typed_settings` does, but return the errors instead of raising them."""
    about = describe(kind)
    converted: dict[str, Any] = {}
    problems: list[SettingProblem] = []
    for name, value in raw.items():
        setting = about.settings.get(name)
        if setting is None:
            hint = did_you_mean(name, about.settings)
            if name in about.links:
                hint = " It is a link: write it under links."
            listed = f" It has: {', '.join(about.settings) or 'none'}."
            text = f"{kind.__name__} has no setting {word(name)}."
            problems.append(SettingProblem((name,), text, hint or listed, of_key=True))
            continue
        try:
            converted[name] = typed(value, setting.type)
        except WrongValueError as error:
            problems.append(SettingProblem((name, *error.path), str(error)))
        except Exception as error:  # its text may have a secret
            problems.append(SettingProblem((name,), f"a validator of this setting raised {type(error).__name__}"))
        else:  # pydantic ignores any unknown key, and so a misspelt field would keep its default
            for path in ignored_keys(converted[name], value, (name,)):
                known = declared_keys(setting.type)
                if path[-1] not in known and (hint := did_you_mean(str(path[-1]), known)):
                    problems.append(SettingProblem(path, "no field has this name.", hint, of_key=True))
    for name, setting in about.settings.items():
        if name not in raw and setting.default is msgspec.UNSET:
            text = f"missing: {kind.__name__} needs this setting: {form_of(setting.type)}"
            problems.append(SettingProblem((name,), text, of_key=True))
    return converted, problems
