"""Reads runs from the rows of shards, so that commands can count, show and check runs. Pure.

None of this needs the users' code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any

import msgspec

from zactor.stateful.durable.entries import ATTRIBUTES, RUN_SHAPES, Entries
from zactor.stateful.entities import rows
from zactor.stateful.workflows.history import (
    ARRIVALS,
    CANCELLED,
    FAILING,
    HEADER,
    HISTORY,
    MARKS_OF_PYTHON,
    PARKED,
    PATCH,
    PUBLISH,
    QUEUED,
    RETRYING,
    RUNNING,
    SIGNALS,
    STARTED,
    TELL,
    RunCommand,
    RunHeader,
    RunTurn,
    read_header,
    read_turn,
    spell_out_functions,
)
from zactor.stateful.workflows.messages import RunStatus
from zactor.stateful.workflows.queued_steps import limit_in
from zactor.stateful.workflows.run_status import status_of
from zactor.values.storing.stored import loads
from zactor.values.wire.codec import decode_any


class StoredRun(msgspec.Struct):
    """A run with the encoded rows of the history, and the `signals` that wait.

    `shapes` describes the classes in the run's values; a run of the version before has none.
    """

    key: str
    header: RunHeader
    history: list[bytes]
    signals: list[tuple[tuple[int, str], bytes]]  # the number and wire name of each, and its stored value
    arrivals: list[bytes] = []  # encoded, the earliest first
    shapes: bytes | None = None
    limit: str = ""  # the node of a limit at which a step is queued
    retention_ns: int = 0  # with which its node last ran; 0 if that is unknown
    failing: bytes | None = None  # the attribute `FAILING`

    def status(self) -> RunStatus:
        """Return the same status as `GetStatus`."""
        last = read_turn(self.history[-1]) if self.history else None
        return status_of(self.header, last, self.limit, self.failing)


class HistoryItem(msgspec.Struct):
    """A `command` that a `turn` has given, with the turns of its failed `attempts` and of its `end`.

    Without a command, the item is the turn's own event: the start or a cancellation.
    """

    turn: RunTurn
    command: RunCommand | None
    attempts: list[RunTurn] = []
    end: RunTurn | None = None

    @property
    def did(self) -> str:
        """The item's name for people."""
        return str(self.command or ("start" if self.turn.event == STARTED else "cancel"))

    @property
    def needs_no_result(self) -> bool:
        """Whether the item is a command that is over once it is given."""
        return self.command is not None and self.command.sort in (TELL, PUBLISH, PATCH)


def runs_in(page: Iterable[tuple[bytes, bytes]], shared: Mapping[str, bytes]) -> Iterator[StoredRun]:
    """Yield the runs in rows of a shard. `shared` has the entries that runs share, as in a `RowPage`."""
    shapes = {name: decode_any(content).get(RUN_SHAPES) for name, content in shared.items()}
    for key, head, entries in rows.entities_in(page):
        own_shapes = shapes.get(rows.shared_name(head.shared_id))
        if run := _run(key, head.attributes, partial(rows.table_rows, entries.items()), own_shapes):
            yield run


def run_of(key: str, entries: Entries) -> StoredRun | None:
    """Return the run in the export of an entity, or None for another entity."""

    def table_rows(prefix: str) -> list[rows.TableRow]:
        return [rows.TableRow(*value) for name, value in entries.values.items() if name.startswith(prefix)]

    return _run(key, entries.values[ATTRIBUTES], table_rows, entries.values.get(RUN_SHAPES))


def next_move(key: str, entries: Entries) -> str:
    """Return what a run does when its timer is due, for `zactor hold list`."""
    run = run_of(key, entries)
    if run is None:
        return "goes on"
    status = run.status()
    if status.status == RUNNING:
        return f"{status.waits_for} at {status.place}" if status.waits_for else "goes on"
    return "is parked" if status.status == PARKED else "answers its askers, or ends its retention"


def _run(
    key: str, attributes: bytes, table_rows: Callable[[str], list[rows.TableRow]], shapes: bytes | None
) -> StoredRun | None:
    state = loads(attributes, rows.table_prefix, for_people=True)
    if state.get(HEADER).__class__ is not bytes or not (HISTORY in state or SIGNALS in state):
        return None

    def table(name: str) -> list[tuple[Any, bytes]]:
        found = table_rows(state[name]) if name in state else []
        return sorted((loads(row.key), decode_any(row.value)) for row in found)

    history = [row for _, row in table(HISTORY)]
    arrivals = [row for _, row in table(ARRIVALS)]
    limit = min((limit_in(str(row)) for _, row in table(QUEUED)), default="")
    header = read_header(state[HEADER])
    return StoredRun(key, header, history, table(SIGNALS), arrivals, shapes, limit, failing=state.get(FAILING))


def items_of(rows: Iterable[bytes]) -> list[HistoryItem]:
    """Return the start, the commands and the cancellations of a history, in order."""
    items: list[HistoryItem] = []
    numbered: list[HistoryItem] = []
    for turn in map(read_turn, rows):
        if turn.event in (STARTED, CANCELLED):
            items.append(HistoryItem(turn, None))
        elif turn.event == RETRYING:
            numbered[turn.number].attempts.append(turn)
        else:
            numbered[turn.number].end = turn
        spell_out_functions(turn.commands)
        made = [HistoryItem(turn, each) for each in turn.commands if not each.name.startswith(MARKS_OF_PYTHON)]
        items += made
        numbered += [each for each in made if each.command is not None and each.command.sort != PATCH]
    return items
