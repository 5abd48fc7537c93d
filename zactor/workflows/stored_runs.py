"""Runs as commands read them from their shards: to count them, to show one, and to try new code on them. Pure.

Only `RunCheck` needs the users' code.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Any

import msgspec

from zactor.durability.entries import ATTRIBUTES, ROW, Entries
from zactor.durability.outcomes import error_text
from zactor.entities import rows
from zactor.kernel import events
from zactor.units import format_duration
from zactor.values.codec import decode_any
from zactor.values.stored import loads
from zactor.workflows.driver import DIFFERS, new_execution, status_of
from zactor.workflows.execution import RunDiffers
from zactor.workflows.history import (
    CANCELLED,
    DONE,
    HEADER,
    HISTORY,
    NO_TIME,
    PARKED,
    PATCH,
    RAISED,
    RETRYING,
    RETURNED,
    RUNNING,
    SIGNALS,
    STARTED,
    RunCommand,
    RunHeader,
    RunTurn,
    read_header,
    read_turn,
)
from zactor.workflows.messages import RunStatus

DIFFERENCES_MAX = 5
"""Differences that a refusal names."""

_read_row = msgspec.msgpack.Decoder(tuple[bytes, bytes]).decode


class StoredRun(msgspec.Struct):
    """A run with the rows of its history, which are still encoded. `signals` are those that wait."""

    key: str
    header: RunHeader
    history: list[bytes]
    signals: list[tuple[Any, bytes]]

    def status(self) -> RunStatus:
        """Return what `GetStatus` would."""
        return status_of(self.header, read_turn(self.history[-1]) if self.history else None)


def runs_in(page: Iterable[tuple[bytes, bytes]]) -> Iterator[StoredRun]:
    """Yield the runs in rows of a shard."""
    for head, own in itertools.groupby(page, lambda row: row[0][: row[0].index(b"\0\0") + 2]):
        (first, value), *others = own
        if first == head:
            tables = ((row[len(head) :].decode(), each) for row, each in others)
            found = [(name, _read_row(each)) for name, each in tables if name[0] == ROW]
            if run := _run(rows.key_in(head), decode_any(value)[1], found):
                yield run


def run_of(key: str, entries: Entries) -> StoredRun | None:
    """Return the run in the copy of an entity, or None for another entity."""
    return _run(key, entries.values[ATTRIBUTES], [each for each in entries.values.items() if each[0][0] == ROW])


def _run(key: str, attributes: bytes, found: list[tuple[str, Any]]) -> StoredRun | None:
    state = loads(attributes, lambda number: f"{ROW}{number}.", for_people=True)
    if state.get(HEADER).__class__ is not bytes or not (HISTORY in state or SIGNALS in state):
        return None

    def table(name: str) -> list[tuple[Any, bytes]]:
        prefix = state.get(name, " ")
        return sorted((loads(row[0]), decode_any(row[1])) for each, row in found if each.startswith(prefix))

    history = [row for _, row in table(HISTORY)]
    return StoredRun(key, read_header(state[HEADER]), history, table(SIGNALS) if SIGNALS in state else [])


def described(run: StoredRun) -> dict[str, Any]:
    """Return a run for people: its status, the line where it waits, its history, and the signals that wait."""
    status, turns = run.status(), [read_turn(row) for row in run.history]
    shown: dict[str, Any] = {"status": status.status or "not started"}
    shown |= {name: getattr(status, name) for name in ("place", "waits_for", "error") if getattr(status, name)}
    shown |= {name: _time(at) for name, at in (("started", status.started_ns), ("ended", status.ended_ns)) if at}
    if status.status == DONE:
        shown["result"] = _value(turns[-1].outcome)
    shown["history"] = _history(turns)
    if run.signals:
        shown["signals"] = [{wire.rpartition(".")[2]: _value(body)} for (_, wire), body in run.signals]
    return shown


def _history(turns: list[RunTurn]) -> list[dict[str, Any]]:
    """Return an entry for each command, with what came of it."""
    entries: list[dict[str, Any]] = []
    numbered: list[dict[str, Any]] = []
    for turn in turns:
        at = _time(turn.at_ns)
        if turn.event == STARTED:
            entries.append({"did": "start", "at": at, "message": _value(turn.body)})
        elif turn.event == CANCELLED:
            entries.append({"did": "cancel", "at": at})
        elif turn.event == RETRYING:
            entry = numbered[turn.number]
            entry |= {"failed_attempts": entry.get("failed_attempts", 0) + 1, "last_error": turn.body.decode()}
        elif turn.event == RETURNED:
            numbered[turn.number] |= {"ended": at, "result": _value(turn.body)}
        elif turn.event == RAISED:
            numbered[turn.number] |= {"ended": at, "error": error_text(turn.body)}
        for command in turn.commands:
            entries.append(_entry(command, at))
            if command.sort != PATCH:
                numbered.append(entries[-1])
    return entries


def _entry(command: RunCommand, at: str) -> dict[str, Any]:
    entry = {"did": str(command), "to": command.target, "place": command.place, "at": at}
    entry["for"] = "" if command.span_ns == NO_TIME else format_duration(command.span_ns)
    return {name: value for name, value in entry.items() if value}


def _value(body: bytes) -> Any:
    return loads(body, for_people=True)


def _time(at_ns: int) -> str:
    return datetime.fromtimestamp(at_ns / 1e9, UTC).isoformat(timespec="milliseconds")


class RunCheck:
    """Replays the waiting runs of a node against the class of `entity`, an object with its settings and links."""

    def __init__(self, node: str, entity: Any) -> None:
        self._node, self._entity = node, entity
        self._counts: Counter[tuple[Any, ...]] = Counter()
        self._examples: dict[tuple[Any, ...], tuple[str, str]] = {}
        self.checked = 0

    def add(self, run: StoredRun) -> None:
        """Replay a run without effects. One that is parked since it differs already holds up no new code."""
        header = run.header
        if header.status != RUNNING and (header.status != PARKED or header.error.startswith(DIFFERS)):
            return
        self.checked += 1
        execution = new_execution(self._entity, f"{self._node}:{run.key}", header.nonce)
        try:
            with events.muted():
                execution.replay(run.history)
        except RunDiffers as differs:
            self._counts[differs.sort] += 1
            self._examples.setdefault(differs.sort, (execution.address, str(differs)))
        finally:
            execution.close()

    def objection(self) -> str:
        """Return why the code must not run, or ""."""
        lines = []
        for sort, count in self._counts.most_common(DIFFERENCES_MAX):
            address, text = self._examples[sort]
            lines.append(f"{count:,} run{'s' * (count > 1)} of {self._node} {text}; see `zactor state get {address}`")
        if others := self._counts.total() - sum(count for _, count in self._counts.most_common(DIFFERENCES_MAX)):
            lines.append(f"{others:,} more differ in other ways")
        fix = 'put the change under `if self.patched("NAME"):`, or wait until these runs have ended'
        return "\n".join([*lines, fix]) if lines else ""
