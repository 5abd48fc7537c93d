"""Errors for slips in the options of `@on` and `@method`, and of the classes of actors and messages.

Python's own errors for such slips name no fix. Python accepts others, which would then have no effect, or the reverse.
"""

from __future__ import annotations

import functools
import inspect
import typing
from collections.abc import Callable, Collection
from typing import Any, TypeVar, cast

from zactor.errors import place_of_caller
from zactor.values.texts.text import did_you_mean

F = TypeVar("F", bound=Callable[..., Any])

_PLACES = {
    name: place
    for names, place in {
        "replicas copies shards host hosts": "in the node's entry in the topology file",
        "mailbox_size turn_messages supervision needs_own_process thread_pool_size": "in the body of the actor's class",
        "durable": "in the `class` line of the actor",
        "keyed version snapshot_bytes feed_items": "in the `class` line of the actor, beside durable=True",
        "idempotent repeated wire": "in the `class` line of the message, or as an option of its @method",
        "interleave concurrency shield": "as an option of the handler's @on or @method",
        "batch wait_s": "as an option of @on, above a handler that takes a list of messages",
    }.items()
    for name in names.split()
}
"""The right place of each option that people also try elsewhere."""


def unknown_option(what: str, name: str, known: Collection[str]) -> TypeError:
    """Return the error for an option that a decorator or a class, which `what` names, does not take."""
    if name in _PLACES:
        return TypeError(f"{what} cannot take the option `{name}`; write it {_PLACES[name]}")
    return TypeError(f"{what} has no option {name!r}.{did_you_mean(name, known)} The options are: {', '.join(known)}.")


def check_flag(what: str, name: str, value: object) -> None:
    """Raise TypeError for a text in the place of True or False, as in `durable="no"`."""
    if isinstance(value, str) and value:
        found = f"{what} has {name}={value!r}, but any non-empty text would count as True"
        raise TypeError(f"{place_of_caller()}{found}; write {name}=True or {name}=False")


def option_in_body(kind: type, name: str, value: object, base: str) -> TypeError:
    """Return the error for an attribute that looks like an option. `base` is the text before it in the `class` line."""
    found = f"{kind.__name__} has the attribute `{name} = {value!r}`, which zactor does not read"
    fix = f"write class {kind.__name__}({base}, {name}={value!r}), or give the attribute another name"
    return TypeError(f"{place_of_caller()}{found}; {fix}")


def checks_arguments(form: str) -> Callable[[F], F]:
    """Let a decorator of handlers raise TypeError for a wrong argument. `form` says how a handler gets its message."""

    def wrap(decorator: F) -> F:
        what = f"@{decorator.__name__}"
        _function, *known = inspect.signature(decorator).parameters

        @functools.wraps(decorator)
        def checked(*values: Any, **options: Any) -> Any:
            for name in options:
                if name not in known:
                    raise unknown_option(what, name, known)
            if len(values) > 1 or not all(map(_may_be_handler, values)):
                given = ", ".join(each.__name__ if isinstance(each, type) else repr(each) for each in values)
                raise TypeError(f"{what} takes only keyword options, but got {given}; {form}")
            return decorator(*values, **options)

        return cast("F", checked)

    return wrap


def _may_be_handler(value: object) -> bool:
    """Return False for a type, a message, a text and the like. None stands for no value."""
    if isinstance(value, type) or typing.get_origin(value) is not None:
        return False
    return value is None or callable(value) or hasattr(value, "__get__")
