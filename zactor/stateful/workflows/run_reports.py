"""Describes a stored run for `zactor state get`: its status, its history and its timer. Pure.

The keys of the result are printed by `--json`, and so are public.
"""

from __future__ import annotations

import itertools
from collections import Counter
from datetime import UTC, datetime
from typing import Any

from zactor.stateful.durable.stored_errors import error_text
from zactor.stateful.workflows.history import (
    DONE,
    NO_TIME,
    RAISED,
    RETRYING,
    RETURNED,
    RUNNING,
    SLEEP,
    STARTED,
    STEP,
    read_turn,
)
from zactor.stateful.workflows.stored_runs import HistoryItem, StoredRun, items_of
from zactor.units import format_duration
from zactor.values.storing.stored import loads

WHOLE_MAX = 20
"""The most entries of a history that is shown whole."""

FIRST_SHOWN = 3

LAST_SHOWN = 5

UNUSUAL_SHOWN = 5
"""Entries from the middle of a long history: so many without a result, and so many with an error."""


def run_report(run: StoredRun, *, is_whole: bool) -> dict[str, Any]:
    """Return a run's status, history and next timer. Without `is_whole`, a long history is shortened."""
    report = described(run)
    if not is_whole and len(report["history"]) > WHOLE_MAX:
        report["history"] = _in_short(items_of(run.history))
    if run.header.alarm_ns:
        due = datetime.fromtimestamp(run.header.alarm_ns // 10**9, UTC).isoformat()
        report["$timers"] = [{"for": _purpose_of_timer(run), "due": due}]
    return report


def described(run: StoredRun) -> dict[str, Any]:
    """Return a run for people: the status, the current line, the history, and the signals that wait."""
    status = run.status()
    shown: dict[str, object] = {"status": status.status or "not started"}
    names = "place", "waits_for", "error", "attempt", "last_error", "is_cancelled"
    shown |= {name: getattr(status, name) for name in names if getattr(status, name)}
    times = {"next_attempt": status.next_attempt_ns, "started": status.started_ns, "ended": status.ended_ns}
    shown |= {name: _time(at) for name, at in times.items() if at}
    if status.status == DONE:
        shown["result"] = _value(read_turn(run.history[-1]).outcome)
    shown["history"] = list(map(_shown_item, items_of(run.history)))
    if run.signals:
        shown["signals"] = [{wire.rpartition(".")[2]: _value(body)} for (_, wire), body in run.signals]
    return shown


def _shown_item(item: HistoryItem) -> dict[str, object]:
    """Return an item for people, with the result or the error."""
    command = item.command
    entry: dict[str, object] = {"did": item.did, "at": _time(item.turn.at_ns)}
    if command is None:
        return entry | {"message": _value(item.turn.body)} if item.turn.event == STARTED else entry
    entry = {"did": item.did, "to": command.target, "place": command.place, "at": entry["at"]}
    entry["function"] = command.path if command.sort == STEP else ""
    entry["for"] = "" if command.span_ns == NO_TIME else format_duration(command.span_ns)
    entry = {name: value for name, value in entry.items() if value}
    if item.attempts:
        entry |= {"failed_attempts": len(item.attempts), "last_error": item.attempts[-1].body.decode()}
    if (end := item.end) is not None:
        entry["ended"] = _time(end.at_ns)
        entry |= {"result": _value(end.body)} if end.event == RETURNED else {"error": error_text(end.body)}
    return entry


def _value(body: bytes) -> object:
    return loads(body, for_people=True)


def _time(at_ns: int) -> str:
    return datetime.fromtimestamp(at_ns / 1e9, UTC).isoformat(timespec="milliseconds")


def _purpose_of_timer(run: StoredRun) -> str:
    """Return the purpose of a run's timer. A run has only one timer, set for whichever of its waits ends first."""
    if run.header.status != RUNNING:
        return "the end of its retention"
    for turn in map(read_turn, reversed(run.history)):
        span_ns = run.header.alarm_ns - turn.at_ns
        if turn.event == RETRYING and turn.pause_ns == span_ns:
            return "the next attempt of a step"
        for command in turn.commands:
            if command.sort != STEP and command.span_ns == span_ns != NO_TIME:
                return f"the {'end' if command.sort == SLEEP else 'timeout'} of `{command}` at {command.place}"
    return "a check that no step or ask was lost"


def _in_short(items: list[HistoryItem]) -> list[dict[str, object]]:
    """Shorten a history to both ends and some entries that may explain a hang. The other entries are counted."""
    middle = range(FIRST_SHOWN, len(items) - LAST_SHOWN)
    unended = [at for at in middle if items[at].end is None and not items[at].needs_no_result]
    failed = [at for at in middle if _has_failed(items[at])]
    hidden = set(middle) - {*unended[:UNUSUAL_SHOWN], *failed[-UNUSUAL_SHOWN:]}
    shown: list[dict[str, object]] = []
    for is_hidden, indexes in itertools.groupby(range(len(items)), hidden.__contains__):
        group = [items[at] for at in indexes]
        shown += [_summary(group)] if is_hidden else map(_shown_item, group)
    return shown


def _has_failed(item: HistoryItem) -> bool:
    return bool(item.attempts) or (item.end is not None and item.end.event == RAISED)


def _summary(items: list[HistoryItem]) -> dict[str, object]:
    summary: dict[str, object] = {"left_out": dict(Counter(each.did for each in items))}
    if failed := sum(map(_has_failed, items)):
        summary["with_errors"] = failed
    return summary | {"hint": "--all shows these"}
