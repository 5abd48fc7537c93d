"""All that zactor uses of typer beyond its documented interface.

Users have typer in their own projects, so zactor cannot choose its version, and its inner parts change often. Each
function here therefore says what is lost if a later typer lacks a name. That is never a command.

Types are read from the annotations of a command's function, since each version of typer describes them differently.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import io
import os
from collections.abc import Callable
from pathlib import Path, PurePath
from types import NoneType
from typing import Any, NamedTuple, get_args, get_type_hints

import typer
from typer.core import TyperOption


class ParsedWords(NamedTuple):
    """The unconverted values of one command, by their parameters, and the words that the command has left over."""

    values: dict[Any, Any]
    rest: list[str]


def command_of(app: typer.Typer, *, is_shipped: bool) -> Any:
    """Return the command or group of an app. Shipped commands look and convert alike under each version of typer."""
    # For the commands of plugins, too: help looks the same on a terminal and in a pipe, and rich is not loaded.
    app.rich_markup_mode = None
    app._add_completion = False  # without this name, the help has two more flags
    command = typer.main.get_command(app)
    if is_shipped:
        _adapt(command)
    return command


def is_option(parameter: Any) -> bool:
    """Return whether a parameter is a flag, with or without a value, rather than an argument."""
    return isinstance(parameter, TyperOption)


def takes_path(command: Any, parameter: Any) -> bool:
    """Return whether a parameter is declared as a path or a file, or as several of them."""
    declared = _declared_type(command, parameter)
    classes = [each for each in (declared, *get_args(declared)) if isinstance(each, type)]
    return any(issubclass(each, PurePath | io.IOBase) for each in classes)


def unknown_flag(problem: Exception) -> str:
    """Return the flag that a usage error calls unknown, or "". Without this name, the error has typer's words."""
    return getattr(problem, "option_name", "") if hasattr(problem, "possibilities") else ""


def parse_words(command: Any, words: list[str]) -> ParsedWords | None:
    """Parse the words of one command, and keep all values of a repeated flag. Raises `typer.TyperException`.

    Returns None if typer's parser is out of reach. Nobody is then warned of a flag that has no effect.
    """
    try:
        context = typer.Context(command, **command.context_settings)
        keeping = copy.copy(command)
        keeping.params = [copy.copy(each) for each in command.params]
        for each in keeping.params:
            each.multiple = is_option(each) and not each.is_flag
        values, rest, *_ = keeping.make_parser(context).parse_args(list(words))
        return ParsedWords({each: values.get(each.name) for each in command.get_params(context)}, rest)
    except (AttributeError, TypeError):
        return None


def _adapt(command: Any) -> None:
    """Replace methods of the parameters. If typer lacks one, it converts values or writes help in its own way."""
    for parameter in command.params:
        with contextlib.suppress(AttributeError):
            parameter.process_value = functools.partial(_convert, command, parameter, parameter.process_value)
        if not is_option(parameter):
            with contextlib.suppress(AttributeError):
                _name_in_help(parameter)
    with contextlib.suppress(AttributeError):
        command.get_help_option = functools.partial(_help_option, command.get_help_option)
    for each in getattr(command, "commands", {}).values():
        _adapt(each)


def _help_option(by_typer: Callable[..., Any], *given: Any, **named: Any) -> Any:
    """Return `--help` with the default False. For its own default, None, typer would import pydantic."""
    option = by_typer(*given, **named)
    if option is not None:
        option.default = False
    return option


def _name_in_help(argument: Any) -> None:
    """Show an argument by its placeholder alone. From 0.29 on, typer writes `[TOPIC...]...` and `<list[str]>`."""
    name = argument.metavar or argument.name
    usage = f"{{{name}}}" if argument.required else f"[{name}]"
    typers_row = argument.get_help_record
    argument.get_usage_pieces = lambda *_, **__: [name if name.startswith("[") else usage]
    argument.get_help_record = lambda *given, **named: (name, typers_row(*given, **named)[1])


def _convert(command: Any, parameter: Any, by_typer: Callable[..., Any], *given: Any, **named: Any) -> Any:
    """Convert the plain values that shipped commands take, and leave all others to typer.

    From 0.29 on, typer imports pydantic for this, even for a flag that is absent. That costs `ps` half as much CPU
    again. Its errors also leave out the value that was found.
    """
    if len(given) != 2 or named or getattr(parameter, "callback", None):
        return by_typer(*given, **named)
    _context, value = given
    if value in (None, ()):
        return by_typer(*given) if parameter.required else None
    declared = _declared_type(command, parameter)
    if type(value) is declared:
        return value
    if declared == list[str]:
        return list(value)
    if declared is Path and (os.access(value, os.R_OK) or not os.path.exists(value)):
        return Path(value)
    if declared in (int, float) and hasattr(parameter, "min") and hasattr(parameter, "max"):
        return _number(declared, value, parameter.min, parameter.max)
    return by_typer(*given)


def _number(kind: type[int | float], word: str, lowest: float | None, highest: float | None) -> float:
    """Read a number, and refuse it in the words of typer 0.28."""
    limits = f"x>={lowest}" if highest is None else f"x<={highest}"
    if lowest is not None and highest is not None:
        limits = f"{lowest}<={limits}"
    try:
        number = kind(word)
    except ValueError:
        name = kind.__name__ if lowest is None and highest is None else f"{kind.__name__} range"
        raise typer.BadParameter(f"{word!r} is not a valid {name}.") from None
    if (lowest is not None and number < lowest) or (highest is not None and number > highest):
        raise typer.BadParameter(f"{number} is not in the range {limits}.")
    return number


def _declared_type(command: Any, parameter: Any) -> Any:
    """Return the type of a parameter without its `| None`; None if the type is unknown."""
    declared = _annotations(getattr(command, "callback", None)).get(parameter.name)
    arms = get_args(declared)
    return next(each for each in arms if each is not NoneType) if NoneType in arms else declared


@functools.cache
def _annotations(function: Any) -> dict[str, Any]:
    try:
        return get_type_hints(function)
    except (NameError, TypeError):  # a plugin's own class of commands need not have an annotated function
        return {}
