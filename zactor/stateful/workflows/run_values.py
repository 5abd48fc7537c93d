"""The shapes of the values in a run: messages, results, exceptions and signals, which are bytes in the run's tables.

Rename a field while a run waits, and a plain replay would read the field's default without a word. So a run's values
follow the rule of attributes (`zactor.values.storing.changes`). The entry `RUN_SHAPES` says how the classes were, and
runs with the same classes share that entry. While the code has the stored shapes, no value is looked at. Else all
values are written again, in the same record as the new shapes. Invariant: a run never has values of two shapes of one
class.

`value_migration.py` writes the values again, and `RunValues` stores the result in the handlers of a run.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterable, MutableMapping
from typing import TYPE_CHECKING

from zactor.stateful.durable.entries import RUN_SHAPES, with_shapes
from zactor.stateful.durable.stored_errors import classes_of_error, classes_of_failure
from zactor.stateful.workflows.arrivals import (
    AnswerArrival,
    BeginArrival,
    RunArrival,
    StepArrival,
    give_stored_form,
    stored_answer,
)
from zactor.stateful.workflows.calls import ask_class_of, origin_of
from zactor.stateful.workflows.differences import UnreadableRun
from zactor.stateful.workflows.history import (
    ARRIVALS,
    HISTORY,
    RAISED,
    SIGNALS,
    RunAttributes,
    RunTurn,
    read_turn,
    stored,
)
from zactor.stateful.workflows.value_migration import RunTables, decoded_shapes, migrated
from zactor.values.storing.changes import are_current, classes_named_in
from zactor.values.storing.stored import TAG, has_objects

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity


_OBJECT_MARK = TAG
"""A byte that each encoded value with an object has."""


def has_current_shapes(context: Entity, shapes: bytes | None) -> bool:
    """Return whether the classes of the code have the given shapes."""
    if shapes is None:
        return False
    known = _current_by_runtime.setdefault(context.cell.durable, {})
    if shapes not in known:
        known[shapes] = are_current(decoded_shapes(shapes))
    return known[shapes]


_current_by_runtime: weakref.WeakKeyDictionary[object, dict[bytes, bool]] = weakref.WeakKeyDictionary()
"""Whether the code has some shapes, for each start of a node."""


class RunValues:
    """Fits the values of a run to today's classes, and keeps the shapes of new values, for one transaction.

    The constructor may write rows of the tables again. So create this object before the transaction reads any row.
    """

    __slots__ = ("_context", "_shapes", "_state", "_unreadable", "has_changed")

    def __init__(self, context: Entity, state: RunAttributes, status: str) -> None:
        self._context = context
        self._state = state
        self._shapes: bytes | None = context.entries.values.get(RUN_SHAPES)
        self._unreadable: UnreadableRun | None = None
        self.has_changed = False
        if (
            context.memory is None
            and (HISTORY in state or SIGNALS in state)
            and not has_current_shapes(context, self._shapes)
        ):
            self._migrate(status)

    def check(self) -> None:
        """Raise `UnreadableRun` if the code cannot read the values."""
        if self._unreadable is not None:
            raise self._unreadable

    def forget(self) -> None:
        """Forget the shapes of a run whose values are all gone, also if the values were unreadable."""
        self._unreadable = None
        self._put(with_shapes(None, frozenset()))

    def note_turn(self, turn: RunTurn, *, has_failed: bool) -> None:
        """Keep the shapes of a turn that is stored. `has_failed` says that the outcome, if any, is an exception."""
        if turn.event == RAISED or _OBJECT_MARK in turn.body:
            self._note(turn.body, has_failed=turn.event == RAISED)
        if turn.outcome:
            self._note(turn.outcome, has_failed=has_failed)

    def note_signal(self, body: bytes) -> None:
        """Keep the shapes of a signal. Raises `UnreadableRun` if the run has older shapes of the signal's classes."""
        self._note(body, has_failed=False)

    def note_arrivals(self, arrivals: Iterable[RunArrival]) -> None:
        """Keep the shapes of arrivals that are about to be stored."""
        for arrival in arrivals:
            if isinstance(arrival, BeginArrival):
                self._note(arrival.body, has_failed=False)
            elif isinstance(arrival, StepArrival):
                self._note(arrival.message.body, has_failed=arrival.message.has_failed)
            elif isinstance(arrival, AnswerArrival) and arrival.message.value is None:
                self._note_classes(classes_of_failure(arrival.message.failure[0], arrival.message.error))
            elif isinstance(arrival, AnswerArrival):
                give_stored_form(arrival, ask_class_of(self._state[HISTORY], arrival.message.key))
                self._note(stored_answer(arrival) or b"", has_failed=False)

    def _note(self, body: bytes, *, has_failed: bool) -> None:
        if has_failed:
            self._note_classes(classes_of_error(body))
        elif has_objects(body):
            self._note_classes(classes_named_in(body))

    def _note_classes(self, classes: set[type]) -> None:
        shapes = with_shapes(self._shapes, frozenset(classes))
        if shapes == self._shapes:
            return
        if self._unreadable is not None and self._shapes is not None:
            new = decoded_shapes(shapes)
            if any(new[name] != shape for name, shape in decoded_shapes(self._shapes).items()):
                raise self._unreadable
        self._put(shapes)

    def _put(self, shapes: bytes) -> None:
        self._shapes = shapes
        self.has_changed = True
        self._context.effect(self._context.entries.put, RUN_SHAPES, shapes)

    def _migrate(self, status: str) -> None:
        state = self._state
        before = RunTables(
            list(state.get(HISTORY, {}).values()),
            list(state.get(SIGNALS, {}).items()),
            list(state.get(ARRIVALS, {}).values()),
        )
        try:
            tables, shapes = migrated(before, self._shapes, status)
        except UnreadableRun as unreadable:
            self._unreadable = unreadable
            return
        if tables.history and (first := read_turn(tables.history[0])).origin is None:
            first.origin = origin_of(self._context.name)
            tables.history[0] = stored(first)
        if tables.history != before.history:
            _replace_rows(state[HISTORY], tables.history)
        if tables.arrivals != before.arrivals:
            _replace_rows(state[ARRIVALS], tables.arrivals)
        if tables.signals != before.signals:  # their keys may be new, and their order must stay
            state[SIGNALS].clear()
            state[SIGNALS].update(tables.signals)
        self._put(shapes)


def _replace_rows(table: MutableMapping[int, bytes], rows: list[bytes]) -> None:
    """Give a table these values in order, and write only those that differ."""
    for (key, old_row), row in zip(list(table.items()), rows, strict=True):
        if row != old_row:
            table[key] = row
