"""Finds the first event in which two runs differ.

Times, ids and the names of programs differ between any two real runs, and so does the order among nodes. So each
actor's messages, answers and log events are compared in its own order, and the earliest difference is the result.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Any

import msgspec
import numpy as np

from zactor.debug.formatting import Fields, call_of, short_name
from zactor.debug.run import PROGRAMS, RunFolder
from zactor.debug.spans import LogMark
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.recording.scan import TIMER
from zactor.values.text import common_length
from zactor.values.words import to_json

_CHANCE = re.compile(r"@[0-9a-f]{12}\b|\b1023\.\d+\.\d+\b")
"""The name of a program, or the id of its message: both are drawn at random."""

_MEASURED = re.compile(r".*_(ns|us|ms|s)|traceback")

SORTS = ("message", "log event", "answer")
"""Sorts of events, in the order in which one turn has them."""

OF_LOAD = ("books", "slow_handler", "warning_begun", "warning_ended")
"""Log events that say how busy the computer was, and not what an actor did."""


class Side(msgspec.Struct, frozen=True):
    """An event in one of the runs."""

    at_ns: int
    id: str
    does: str
    fields: Fields


class Divergence(msgspec.Struct, frozen=True):
    """The first difference: after `same` equal events of that `sort` at a node. A side is None if it has no more."""

    node: str
    sort: str
    same: int
    first: Side | None
    second: Side | None

    def changes(self) -> list[str]:
        """Return the fields that both sides have with different values, in words."""
        if self.first is None or self.second is None or self.first.fields.keys() != self.second.fields.keys():
            return []
        pairs = [(name, one, self.second.fields[name]) for name, one in self.first.fields.items()]
        found = []
        for name, one, other in (pair for pair in pairs if pair[1] != pair[2]):
            start = max(0, common_length(one, other) - 40)
            first, second = ("..." * bool(start) + text[start : start + 80] for text in (one, other))
            found.append(f"{name} is {first} in the first run, and {second} in the second")
        return found


def first_difference(one: RunFolder, other: RunFolder) -> Divergence | None:
    """Compare two runs."""
    runs, streams = (one, other), (_streams(one), _streams(other))
    found: list[Divergence] = []
    for key in sorted(streams[0].keys() | streams[1].keys()):
        for index, items in enumerate(zip_longest(*(each.get(key, ()) for each in streams))):
            first, second = (_side(run, key[0], item) for run, item in zip(runs, items, strict=True))
            if first is None or second is None or _CHANCE.sub("", first.does) != _CHANCE.sub("", second.does):
                found.append(Divergence(key[1], SORTS[key[0]], index, first, second))
                break
    # The times of two runs cannot be compared, so each names its earliest. If these are two, one may be an event that
    # only its own run has: then the other follows from it.
    firsts = [_earliest(run, found, side) for run, side in zip(runs, ("first", "second"), strict=True)]
    return min(filter(None, firsts), key=lambda each: bool(each.first and each.second), default=None)


def _earliest(run: RunFolder, found: list[Divergence], name: str) -> Divergence | None:
    messages = run.messages

    def place(each: Divergence) -> tuple[int, int]:
        """Return its time, and the number of its causes at that time: in a simulation, turns take none."""
        side, depth = getattr(each, name), 0
        with contextlib.suppress(UserError):  # a log event without a message
            rows = messages.find(parse_id(side.id), each.node)
            while rows and messages.handled[rows[0]] == side.at_ns and depth < len(messages):
                rows, depth = messages.find(messages.cause.item(rows[0])), depth + 1
        return side.at_ns, depth

    return min((each for each in found if getattr(each, name)), key=place, default=None)


def _streams(run: RunFolder) -> dict[tuple[int, str], Sequence[Any]]:
    """Return rows of messages and lines of the log, by their sort and their actor."""
    messages = run.messages
    found: dict[tuple[int, str], Any] = {}
    for sort, times in ((0, messages.handled), (2, messages.answered)):
        rows = np.flatnonzero(times)
        rows = rows[np.lexsort((messages.came[rows], times[rows], messages.target[rows]))]
        for part in np.split(rows, np.flatnonzero(np.diff(messages.target[rows])) + 1) if len(rows) else ():
            if run.track(name := messages.names[messages.target[part[0]]]) != PROGRAMS:
                found[sort, name] = part.tolist()
    for line in run.lines:
        if line.event not in OF_LOAD:
            found.setdefault((1, _CHANCE.sub(PROGRAMS, line.node)), []).append(line)
    return found


def _side(run: RunFolder, sort: int, item: int | LogMark | None) -> Side | None:
    if item is None:
        return None
    if isinstance(item, LogMark):
        fields = {key: to_json(value) for key, value in item.fields.items() if not _MEASURED.fullmatch(key)}
        return Side(item.at_ns, item.message, f"logs {call_of(item.event, fields)}", fields)
    messages = run.messages
    number, name = format_id(messages.id.item(item)), short_name(messages.names[messages.kind.item(item)])
    if sort:
        return Side(messages.answered.item(item), number, f"answers {name} with {messages.answer(item)}", {})
    sender = "a timer" if messages.flags.item(item) & TIMER else messages.names[messages.sender.item(item)]
    fields = messages.fields(item)
    return Side(messages.handled.item(item), number, f"gets {call_of(name, fields)} from {sender}", fields)
