"""Describes the actors' code for the head of a recording: handlers, their places, and the fields of their messages.

With this description, pages, diagrams and reports show messages as they were in the run, and import no user code.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Iterable
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import is_own_file
from zactor.kernel.formats.layouts import answer_layout, layout_of
from zactor.message import Opaque
from zactor.values.secrets.secret import BLANK, holds_secret


class Handling(msgspec.Struct, frozen=True, array_like=True):
    """A handler: its place in the source, and the encoded layouts of its message and of its answer."""

    file: str
    line: int
    name: str
    fields: bytes
    answer: bytes


class Code(msgspec.Struct, frozen=True, array_like=True):
    """The description of an actor class in a recording's head: its nodes, and its handlers by wire name.

    Children are not nodes.
    """

    nodes: list[str]
    handlers: dict[str, Handling]
    is_shipped: bool | None = None
    """Whether the class is a part of zactor. None if the recording does not say."""


def is_shipped(kind: type) -> bool:
    """Return whether an actor class is a part of zactor or of its systems."""
    return is_own_file(getattr(sys.modules.get(kind.__module__), "__file__", None) or "")


@functools.lru_cache(maxsize=1024)
def handlers_of(kind: Any) -> dict[str, Handling]:
    """Return the place and the layouts of each handler of an actor class, by the message's wire name."""
    found = {}
    for message, handler in kind._handlers.items():
        code = getattr(inspect.unwrap(handler.function), "__code__", None)
        file, line, name = ("", 0, "") if code is None else (code.co_filename, code.co_firstlineno, code.co_qualname)
        layouts = (None, None) if message is Opaque else (layout_of(message), answer_layout(message))
        found[message.wire] = Handling(file, line, name, *(each.text if each else b"" for each in layouts))
    return found


def secret_settings(kinds: Iterable[type[Actor]]) -> set[str]:
    """Return the names of the settings that hold a `Secret` in one of these classes."""
    return {name for kind in kinds for name, setting in describe(kind).settings.items() if holds_secret(setting.type)}


def without_secrets(about: dict[str, Any], kinds: Iterable[type[Actor]]) -> dict[str, Any]:
    """Return the description of a topology for a recording's head, with the values of secret settings blanked."""
    names = secret_settings(kinds)
    if not names:
        return about
    instances = [
        msgspec.structs.replace(each, settings=each.settings | dict.fromkeys(names & each.settings.keys(), BLANK))
        for each in about["instances"]
    ]
    return about | {"instances": instances}
