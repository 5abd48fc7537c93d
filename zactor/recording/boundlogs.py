"""A log with bound fields may be an attribute of an actor. A checkpoint has its fields; a replay binds them again."""

from __future__ import annotations

from typing import Any, NamedTuple

from zactor.context import BoundLog


class BoundFields(NamedTuple):
    """A `BoundLog` in a checkpoint."""

    fields: dict[str, Any]


def without_cell(state: Any) -> Any:
    """Return the state of an actor in a form that can be recorded."""
    if state.__class__ is not dict or BoundLog not in map(type, state.values()):
        return state
    return {name: BoundFields(each.fields) if each.__class__ is BoundLog else each for name, each in state.items()}


def with_cell(state: Any, cell: Any) -> Any:
    """Undo `without_cell`, for the actor in a cell."""
    if state.__class__ is not dict:
        return state
    return {name: BoundLog(cell, *each) if each.__class__ is BoundFields else each for name, each in state.items()}
