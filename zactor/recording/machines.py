"""Describes the commands, queries and answers of a state machine, for the head of a recording and for `raft log`.

A machine gets and returns bytes. Its class may name their types, as `command_type`, `query_type` and `answer_type`.
With this description, tools show the bytes as values of those types, and import no user code.
"""

from __future__ import annotations

import functools
from typing import Any

import msgspec

from zactor.kernel.formats.layouts import layout_of
from zactor.values.secret import parts_in


class BodyShape(msgspec.Struct, frozen=True, array_like=True):
    """The type of a body: its encoded layout, and the tag of each struct in it that has one, by the name of its class.

    The bytes in a struct of `enclosing` are another body of this type.
    """

    layout: bytes = b""
    tags: dict[str, str | int] = {}
    enclosing: tuple[str, ...] = ()


class MachineShapes(msgspec.Struct, frozen=True, array_like=True):
    """The types of the bodies of one state machine. A type that the machine does not name has an empty layout."""

    commands: BodyShape = BodyShape()
    queries: BodyShape = BodyShape()
    answers: BodyShape = BodyShape()


@functools.lru_cache(maxsize=64)
def shapes_of(machine: Any) -> MachineShapes:
    """Return the description of a state machine's class."""
    return MachineShapes(*(_shape_of(machine, name) for name in ("command_type", "query_type", "answer_type")))


def _shape_of(machine: Any, name: str) -> BodyShape:
    annotation = getattr(machine, name, None)
    try:
        layout = layout_of(annotation).text
        structs = [each for each in parts_in(annotation) if isinstance(each, msgspec.StructMeta)]
    except Exception:  # the attribute is no type: the machine has it for a purpose of its own
        return BodyShape()
    if not structs and msgspec.msgpack.decode(layout).__class__ is str:
        return BodyShape()
    tags = {each.__name__: tag for each in structs if (tag := each.__struct_config__.tag) is not None}
    enclosing = tuple(each.__name__ for each in getattr(machine, "_enclosing_types", ()))
    return BodyShape(layout, tags, enclosing)
