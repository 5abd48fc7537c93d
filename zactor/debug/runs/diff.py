"""Finds the first event in which two runs differ.

Any two real runs differ in times, ids, names of programs, and the order among nodes. So each actor's messages,
answers and log events are compared as separate streams, and the earliest difference in any stream is the result.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Any

import msgspec
import numpy as np

from zactor.debug.display.formatting import Fields, call_of, short_name
from zactor.debug.runs.run import PROGRAMS, RunFolder
from zactor.debug.runs.spans import LogMark
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.recording.scan import TIMER
from zactor.values.input.words import to_json
from zactor.values.texts.text import common_length

_CHANCE = re.compile(r"@[0-9a-f]{12}\b|\b1023\.\d+\.\d+\b")
"""Matches the name of a program, or the id of a program's message. Both are random."""

_MEASURED = re.compile(r".*_(ns|us|ms|s)|traceback")

SORTS = ("message", "log event", "answer")
"""The sorts of events, in their order within a turn."""

_MESSAGE, _LOG_EVENT, _ANSWER = range(3)

OF_LOAD = ("books", "slow_handler", "warning_begun", "warning_ended")
"""The log events that show how busy the computer was. These events are not compared."""


class Side(msgspec.Struct, frozen=True):
    """The event that one of two runs has at their first difference. `does` describes the event."""

    at_ns: int
    id: str
    does: str
    fields: Fields


class Divergence(msgspec.Struct, frozen=True):
    """The first difference of two runs, after `same` equal events of a `sort` at `node`. A missing event is None."""

    node: str
    sort: str
    same: int
    first: Side | None
    second: Side | None

    def changes(self) -> list[str]:
        """Return a sentence for each field whose value differs between the two events."""
        if self.first is None or self.second is None or self.first.fields.keys() != self.second.fields.keys():
            return []
        found = []
        for name, one in self.first.fields.items():
            other = self.second.fields[name]
            if one != other:
                start = max(0, common_length(one, other) - 40)
                dots = "..." if start else ""
                first, second = (dots + text[start : start + 80] for text in (one, other))
                found.append(f"{name} is {first} in the first run, and {second} in the second")
        return found


def first_difference(one: RunFolder, other: RunFolder) -> Divergence | None:
    """Return the earliest event in which two runs differ, or None if all their actors did the same."""
    runs = (one, other)
    streams = [_streams(run) for run in runs]
    found: list[Divergence] = []
    for sort, actor in sorted(streams[0].keys() | streams[1].keys()):
        for index, items in enumerate(zip_longest(*(each.get((sort, actor), ()) for each in streams))):
            first, second = (_side(run, sort, item) for run, item in zip(runs, items, strict=True))
            if first is None or second is None or _CHANCE.sub("", first.does) != _CHANCE.sub("", second.does):
                found.append(Divergence(actor, SORTS[sort], index, first, second))
                break
    # The times of two runs cannot be compared, so each run names its earliest difference. Of these two, prefer an
    # event that only one run has, since the other difference may follow from that event.
    firsts = [_earliest(run, found, side) for run, side in zip(runs, ("first", "second"), strict=True)]
    return min(filter(None, firsts), key=lambda each: bool(each.first and each.second), default=None)


def _earliest(run: RunFolder, found: list[Divergence], name: str) -> Divergence | None:
    messages = run.messages

    def place(each: Divergence) -> tuple[int, int]:
        """Return the event's time, and its number of causes at that same time: simulated turns may take no time."""
        side = getattr(each, name)
        depth = 0
        with contextlib.suppress(UserError):  # a log event without a message
            rows = messages.find(parse_id(side.id), each.node)
            while rows and messages.handled[rows[0]] == side.at_ns and depth < len(messages):
                rows = messages.find(messages.cause.item(rows[0]))
                depth += 1
        return side.at_ns, depth

    return min((each for each in found if getattr(each, name)), key=place, default=None)


def _streams(run: RunFolder) -> dict[tuple[int, str], Sequence[Any]]:
    """Group a run's handled messages, answers and log lines by (sort, actor), each group in the order of time."""
    messages = run.messages
    found: dict[tuple[int, str], Any] = {}
    for sort, times in ((_MESSAGE, messages.handled), (_ANSWER, messages.answered)):
        rows = np.flatnonzero(times)
        rows = rows[np.lexsort((messages.came[rows], times[rows], messages.target[rows]))]
        for part in np.split(rows, np.flatnonzero(np.diff(messages.target[rows])) + 1) if len(rows) else ():
            if run.track(name := messages.names[messages.target[part[0]]]) != PROGRAMS:
                found[sort, name] = part.tolist()
    for line in run.lines:
        if line.event not in OF_LOAD:
            found.setdefault((_LOG_EVENT, _CHANCE.sub(PROGRAMS, line.node)), []).append(line)
    return found


def _side(run: RunFolder, sort: int, item: int | LogMark | None) -> Side | None:
    if item is None:
        return None
    if isinstance(item, LogMark):
        fields = {key: to_json(value) for key, value in item.fields.items() if not _MEASURED.fullmatch(key)}
        return Side(item.at_ns, item.message, f"logs {call_of(item.event, fields)}", fields)
    messages = run.messages
    number = format_id(messages.id.item(item))
    name = short_name(messages.names[messages.kind.item(item)])
    if sort == _ANSWER:
        return Side(messages.answered.item(item), number, f"answers {name} with {messages.answer(item)}", {})
    sender = "a timer" if messages.flags.item(item) & TIMER else messages.names[messages.sender.item(item)]
    fields = messages.fields(item)
    return Side(messages.handled.item(item), number, f"gets {call_of(name, fields)} from {sender}", fields)
