"""Removes the lines of the source from the changed state of a run, before a recording takes its digest. Pure.

A history and the header of a parked run name lines. With those, `zactor replay` would take a new comment for a change.
The marks of `python_marks.py` are removed, too: a recording of another Python has other ones.

Nothing here is stored but the digest. A replay computes it again, and compares. So any change of the result, even of
its order, makes all recorded runs differ, unless `RUN_STATE` in `entities/recorded.py` gets a new number with it.
"""

from __future__ import annotations

from typing import Any, TypeAlias

import msgspec

from zactor.stateful.entities.recorded import without_line_numbers
from zactor.stateful.workflows.history import CAUSE, HEADER, PARKED, WRITER_MARK, read_header, read_turn
from zactor.values.storing.stored import loads
from zactor.values.wire.codec import decode_any

ChangedEntry: TypeAlias = bytes | tuple[bytes, bytes] | None
"""The encoded attributes, the encoded key and value of a table's row, or None for a row that was removed."""

_PARKED = PARKED.encode()


def state_without_places(changed: list[ChangedEntry], attributes: bytes) -> list[object]:
    """Return the entries that a handler has changed, without their places. `attributes` are those of the run now."""
    state: list[object] = [_row_without_places(*each) if isinstance(each, tuple) else each for each in changed]
    # Only the header of a parked run has a place. A search for the word spares all other runs the decoding.
    if _PARKED not in attributes:
        return state
    # The attributes count even if they are unchanged: a retry that fails at a moved line changes only the place.
    table_rows = [each for each in state if each != attributes]
    return [_attributes_without_places(attributes), *table_rows]


def _attributes_without_places(attributes: bytes) -> dict[str, object]:
    values: dict[str, Any] = loads(attributes, lambda number: number)  # a table stays its number
    values.pop(CAUSE, None)
    header = read_header(values[HEADER])
    header.place = ""
    header.error = without_line_numbers(header.error)
    return values | {HEADER: header}


def _row_without_places(row_key: bytes, value: bytes) -> tuple[bytes, object]:
    try:
        turn = read_turn(decode_any(value))
    except (msgspec.DecodeError, TypeError):  # a row of another table than the history
        return row_key, value
    turn.place = ""
    turn.waits_for = without_line_numbers(turn.waits_for)
    turn.commands = [each for each in turn.commands if not each.name.startswith(WRITER_MARK)]
    for command in turn.commands:
        command.place = ""
    return row_key, turn
