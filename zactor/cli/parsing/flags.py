"""Flags that many commands share, declared once: a command takes a whole group of them as one parameter."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, get_type_hints

import typer

from zactor.cli.common import DirOption, TopologyOption

F = TypeVar("F", bound=Callable[..., Any])


class TopologyFlags(NamedTuple):
    """The flags `-t` and `--dir`, which choose a topology."""

    topology: TopologyOption = None
    folder: DirOption = None


ONLY = TopologyFlags()
"""A `TopologyFlags` with no flag set. Use it as a default in your command: `flags: TopologyFlags = ONLY`.

If the user gives neither `-t` nor `--dir`, the command acts on the only topology that is running.
"""


class Commands(typer.Typer):
    """A `typer.Typer` that lets you declare a group of flags once, and use it in several commands.

    Declare the flags as the fields of a `NamedTuple`, such as `MyFlags`. Then give each command a parameter
    `flags: MyFlags = MyFlags()`. Each field becomes a separate flag on the command line, and your function receives
    their values together in `flags`.

    The `command` decorator replaces the parameter `flags` with one parameter for each field. So to call a command
    directly from Python, write `my_command(verbose=True)`, not `my_command(flags=MyFlags(verbose=True))`.
    """

    def command(self, *arguments: Any, **options: Any) -> Callable[[F], F]:
        """Add a function as a command, as `typer.Typer.command` does."""
        add = super().command(*arguments, **options)
        return lambda function: add(_with_groups(function))


def _with_groups(function: Callable[..., Any]) -> Any:
    """Return a function that has the fields of each group as parameters, in the place of the group."""
    groups: dict[str, Any] = {}
    parameters = []
    for each in inspect.signature(function).parameters.values():
        if hasattr(each.default, "_fields"):
            groups[each.name] = each.default
            parameters += [each.replace(name=name, default=value) for name, value in each.default._asdict().items()]
        else:
            parameters.append(each)
    if not groups:
        return function
    signature = inspect.Signature(parameters)

    @functools.wraps(function)
    def command(*arguments: Any, **keywords: Any) -> Any:
        given = signature.bind(*arguments, **keywords).arguments
        for name, group in groups.items():
            given[name] = group._replace(**{field: given.pop(field) for field in group._fields if field in given})
        return function(**given)

    hints = get_type_hints(function, include_extras=True)
    for name in groups:
        hints |= get_type_hints(hints.pop(name), include_extras=True)
    command.__annotations__ = hints
    vars(command)["__signature__"] = signature.replace(
        parameters=[each.replace(annotation=hints[each.name]) for each in parameters]
    )
    return command
