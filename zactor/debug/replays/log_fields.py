"""Compares the fields of the events that a replay logs with the fields in the run's log.

A recording has only the level and name of an event, since fields may hold the real time or a memory address. So a
different field is reported, but does not end the replay.
"""

from __future__ import annotations

import contextlib
import re
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from zactor.debug.runs.coverage import log_starts
from zactor.kernel import events
from zactor.logs.reading.runlog import Event, RunLog, stamp_of
from zactor.values.input.words import to_json
from zactor.values.secrets.secret import BLANK
from zactor.values.texts.event_names import BY_USER, OWN_EVENTS, STAMPS

DIFFERENCES_KEPT = 5

_OF_TRACING = {"trace_id", "span_id"}  # a replay has no trace context
_NOT_COMPARED = STAMPS | _OF_TRACING | {"level", "node", "process", "event", "true_ns", "traceback", BY_USER}
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")


class FieldDifference(msgspec.Struct, frozen=True):
    """A field of a log event that differs between run and replay. The values are JSON, or "" for a missing field."""

    event: str
    message_id: str
    field: str
    logged: str
    replayed: str


class FieldReport(msgspec.Struct):
    """Counts a replay's log events: how many were compared, how many of these differ, and how many the log lacks."""

    compared: int = 0
    differing: int = 0
    not_in_log: int = 0
    differences: list[FieldDifference] = []
    """The first `DIFFERENCES_KEPT` fields that differ."""


class LogFieldComparison:
    """Compares an actor's or entity's replayed log events with its logged events. Call `hear` within `listening`.

    `as_logged` converts an event to the form in which a log file would have it.
    """

    def __init__(self, folder: Path, address: str, as_logged: Callable[[Event], Event], *, is_entity: bool) -> None:
        self._as_logged = as_logged
        self._report = FieldReport()
        self._added: set[str] = set()  # fields that users' processors have added, such as a time
        self._logged: dict[tuple[str, str, str], deque[Event]] = {}
        # Rotation may have removed the events before this time.
        self._since_ns = max((start.at_ns for start in log_starts(folder)), default=0)
        node, _, key = address.partition(":") if is_entity else (address, "", "")
        needle = b'"node":' + msgspec.json.encode(node)[:-1]  # without the closing quote, to match `NODE/0`, too
        with contextlib.suppress(OSError), RunLog(folder) as log:
            for event in log.read(is_last=True, may_fit=lambda line: needle in line):
                name = str(event.get("node"))
                is_of_node = name == node or (is_entity and name.startswith(f"{node}/"))
                if is_of_node and (not key or event.get("key") == key):
                    self._logged.setdefault(_identity(event), deque()).append(event)
                    if is_entity and "message_id" in event:  # the replay of its `on_start` has no message
                        self._logged.setdefault(_identity(event | {"message_id": None}), deque()).append(event)

    @contextlib.contextmanager
    def listening(self) -> Iterator[None]:
        """Within a `with`, note which fields structlog's processors add to events of `self.log`. These are ignored."""
        outlet: Any = events.outlet
        if outlet is None:
            yield
            return
        original = outlet.processed

        def processed(level: str, node: str, event: str, fields: dict[str, object]) -> Any:
            result = original(level, node, event, fields)
            if result is not None:
                _, processed_fields = result
                self._added |= processed_fields.keys() - fields.keys()
            return result

        outlet.processed = processed
        try:
            yield
        finally:
            outlet.processed = original

    def hear(self, level: str, event: str, fields: dict[str, Any]) -> None:
        """Compare a replayed event's fields with the logged event's, and count the result for `take_report`.

        Debug events, libraries' events and zactor's own events are skipped.
        """
        is_of_zactor = BY_USER not in fields and event in OWN_EVENTS
        if level == "debug" or is_of_zactor or ("logger" in fields and "logger" not in self._added):
            return
        replayed = self._as_logged(fields | {"level": level, "event": event})
        waiting = self._logged.get(_identity(replayed))
        while waiting and stamp_of(waiting[0]) < stamp_of(replayed):  # logged in a turn that is not replayed
            waiting.popleft()
        # Without a message id, only the time tells an event from a later event of the same name.
        if not waiting or not ("message_id" in replayed or stamp_of(replayed) >= self._since_ns):
            self._report.not_in_log += 1
            return
        differences = list(self._differences(waiting.popleft(), replayed, fields))
        self._report.compared += 1
        if differences:
            self._report.differing += 1
        self._report.differences = [*self._report.differences, *differences][:DIFFERENCES_KEPT]

    def take_report(self) -> FieldReport:
        """Return the counts and differences since the previous call, and begin a new report."""
        report = self._report
        self._report = FieldReport()
        return report

    def _differences(self, logged: Event, replayed: Event, given: dict[str, Any]) -> Iterator[FieldDifference]:
        for field in logged | replayed:
            if field in _NOT_COMPARED or field in self._added:
                continue
            is_set = isinstance(given.get(field), set | frozenset)
            old = _text(logged, field, is_set=is_set)
            new = _text(replayed, field, is_set=is_set)
            if old != new and BLANK not in old and BLANK not in new:  # neither log nor recording has a secret
                yield FieldDifference(str(logged["event"]), str(logged.get("message_id", "")), field, old, new)


def _identity(event: Event) -> tuple[str, str, str]:
    return str(event.get("message_id")), str(event.get("level")), str(event.get("event"))


def _text(event: Event, field: str, *, is_set: bool) -> str:
    """Return a field as JSON, without the details that differ between processes: addresses, and the order of a set."""
    if field not in event:
        return ""
    value = event[field]
    if is_set and isinstance(value, list):
        value = sorted(value, key=to_json)
    return _ADDRESS.sub("", to_json(value))
