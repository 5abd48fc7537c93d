"""Describes the commands, queries and answers of a state machine, for the head of a recording and for `raft log`.

A machine gets and returns bytes. Its class may name their types, as `command_type`, `query_type` and `answer_type`.
The bytes of a typed `Machine` carry their types themselves.
With this description, tools show the bytes as values of those types, and import no user code.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from zactor.kernel.formats.layouts import layout_of
from zactor.message import encode
from zactor.values.secrets.secret import parts_in
from zactor.values.types.classes import is_shipped


class BodyShape(msgspec.Struct, frozen=True, array_like=True):
    """The type of a body: its encoded layout, and the tag of each struct in it that has one, by the name of its class.

    The bytes in a struct of `enclosing` are another body of this type. `places` has the place of the user's method for
    each name of a command, or under "" for all. `form` says that the body is the call or the result of a typed machine.
    """

    layout: bytes = b""
    tags: dict[str, str | int] = {}
    enclosing: tuple[str, ...] = ()
    places: dict[str, str] = {}
    form: str = ""


class MachineShapes(msgspec.Struct, frozen=True, array_like=True):
    """The types of the bodies of one state machine. A type that the machine does not name has an empty layout."""

    commands: BodyShape = BodyShape()
    queries: BodyShape = BodyShape()
    answers: BodyShape = BodyShape()


@functools.lru_cache(maxsize=64)
def shapes_of(machine: Any) -> MachineShapes:
    """Return the description of a state machine's class."""
    if hasattr(machine, "__zactor_calls__"):
        return _typed_shapes(machine.__zactor_calls__)
    commands, queries, answers = (_shape_of(machine, name) for name in ("command_type", "query_type", "answer_type"))
    return MachineShapes(_placed(commands, machine, is_query=False), _placed(queries, machine, is_query=True), answers)


def _typed_shapes(calls: Mapping[str, Any]) -> MachineShapes:
    """Describe a typed machine. A call is read by its own layout, so the layout here only names the methods."""
    messages = [each.message for each in calls.values()]
    layout = encode(["union", [msgspec.Raw(layout_of(each).text) for each in messages]])
    tags = _tags_in([*messages, *(each.answer for each in messages)])
    places = {name: place_of_method(each.function) for name, each in calls.items()}
    shape = BodyShape(layout, tags, places=places, form="call")
    return MachineShapes(shape, shape, BodyShape(tags=tags, form="result"))


def _tags_in(annotations: Iterable[Any]) -> dict[str, str | int]:
    structs = [
        each for annotation in annotations for each in parts_in(annotation) if isinstance(each, msgspec.StructMeta)
    ]
    return {each.__name__: tag for each in structs if (tag := each.__struct_config__.tag) is not None}


def _placed(shape: BodyShape, machine: Any, *, is_query: bool) -> BodyShape:
    place = "" if is_shipped(machine) else place_of_method(function_for(machine, "", is_query=is_query))
    return replace(shape, places={"": place}) if place else shape


def function_for(machine: Any, name: str, *, is_query: bool) -> Any:
    """Return the method of a machine's class that takes the command or the query with this name, or None."""
    if not hasattr(machine, "__zactor_calls__"):
        return getattr(machine, "query" if is_query else "apply", None)
    handler = machine.__zactor_calls__.get(name)
    return None if handler is None else handler.function


def place_of_method(function: Any) -> str:
    """Return the place of a function as `tally.py:12`, or "" if it has none."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return "" if code is None else f"{code.co_filename.rpartition('/')[2]}:{code.co_firstlineno}"


def _shape_of(machine: Any, name: str) -> BodyShape:
    annotation = getattr(machine, name, None)
    try:
        layout = layout_of(annotation).text
        structs = [each for each in parts_in(annotation) if isinstance(each, msgspec.StructMeta)]
    except Exception:  # the attribute is no type: the machine has it for a purpose of its own
        return BodyShape()
    if not structs and msgspec.msgpack.decode(layout).__class__ is str:
        return BodyShape()
    enclosing = tuple(each.__name__ for each in getattr(machine, "_enclosing_types", ()))
    return BodyShape(layout, _tags_in(structs), enclosing)
