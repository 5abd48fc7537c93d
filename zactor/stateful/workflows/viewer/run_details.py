"""One run for the page: its history with all attempts, its feed, its code, and the commands for it.

Values become texts here. JavaScript would round a large number, and the browser must never get a secret. The
scripts in `page/` read the structs as JSON, by the names of their fields.
"""

from __future__ import annotations

import contextlib
import shlex
from collections import deque
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from zactor.debug.display.formatting import LENGTH_MAX
from zactor.deploys.code.loaded_code import checksum_of
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.stored_errors import error_text
from zactor.stateful.feeds.feed import Feed
from zactor.stateful.feeds.messages import FeedItem
from zactor.stateful.workflows import history
from zactor.stateful.workflows.arrivals import AnswerArrival, BeginArrival, CancelArrival, StepArrival, read_arrival
from zactor.stateful.workflows.history import RunTurn
from zactor.stateful.workflows.stored_runs import HistoryItem, StoredRun, items_of
from zactor.stateful.workflows.viewer.run_list import RunRow, row_of
from zactor.values.input.words import plain, to_json
from zactor.values.storing.stored import loads

ITEMS_MAX = 500
"""The most items of a feed that are shown. The page shows the last items."""

LINES_AROUND = 5
"""Lines of code before and after the line of a run."""

_PLAIN_BYTES = frozenset(range(ord(" "), ord("~") + 1)) - set(b"'\\!")


class FailedAttempt(msgspec.Struct):
    """An attempt of a step, and the pause that has followed it."""

    at_ns: int
    error: str
    pause_ns: int


class HistoryEntry(msgspec.Struct):
    """The start, a cancellation, or a command with its outcome.

    `state` is "done", "failed", "waiting" for the command at the run's line, or "open" for another without a result.
    A history does not say whether the code still awaits an open one.
    """

    did: str
    at_ns: int
    state: str = "done"
    ended_ns: int = 0
    due_ns: int = 0  # the end of a sleep or a timeout
    place: str = ""
    target: str = ""
    function: str = ""  # only a step has one
    value: str = ""  # the first message, the result or the error
    attempts: list[FailedAttempt] = []


class ShownItem(msgspec.Struct):
    """An item of a run's feed, or a message that waits for the run."""

    name: str
    value: str
    offset: int = 0  # in the feed
    is_taken_back: bool = False  # a later reset has withdrawn the item


class SourceLines(msgspec.Struct):
    """The code around the line of a run. There is no `text` if the file is newer: the line may have moved."""

    file: str
    line: int
    first: int = 0  # the number of the first line in `text`
    text: list[str] = []


class RunDetails(msgspec.Struct):
    """All that the page shows of one run."""

    row: RunRow
    result: str
    history: list[HistoryEntry]
    arrivals: list[ShownItem]
    signals: list[ShownItem]
    feed: list[ShownItem]
    items_left_out: int  # of the feed
    source: SourceLines | None
    commands: dict[str, str]  # for the shell, by their titles
    read_ns: int


def details_of(
    run: StoredRun, entries: Entries, files: Mapping[str, int], command: str, topology: str, read_ns: int
) -> RunDetails:
    """Describe a run whose key is its whole address. `files` has the checksums of its code; `command` calls zactor."""
    row = row_of(run)
    row.error = run.status().error or row.error
    last = history.read_turn(run.history[-1]) if run.history else None
    shown = list(map(_entry_of, items_of(run.history)))
    if last is not None and row.status == history.RUNNING:
        _mark_waiting([each for each in shown if each.state == "open"], last)
    feed = Feed(entries)
    items = _last_items(feed)
    return RunDetails(
        row=row,
        result=_stored_text(last.outcome) if last is not None and row.status == history.DONE else "",
        history=shown,
        arrivals=list(_arrivals(run)),
        signals=[ShownItem(wire.rpartition(".")[2], _stored_text(body)) for (_, wire), body in run.signals],
        feed=items,
        items_left_out=feed.last - len(items),
        source=_source(row, files),
        commands=_commands(row, command, topology),
        read_ns=read_ns,
    )


def shell_word(text: str) -> str:
    """Quote a text for bash and zsh. Control characters become escapes, since a terminal would act on pasted ones."""
    if text.isprintable():
        return shlex.quote(text)
    escaped = (chr(byte) if byte in _PLAIN_BYTES else f"\\x{byte:02x}" for byte in text.encode())
    return f"$'{''.join(escaped)}'"


def _commands(row: RunRow, command: str, topology: str) -> dict[str, str]:
    verbs = {}
    if row.status == history.PARKED:
        verbs["Retry"] = "workflow retry"
    if row.status in (history.RUNNING, history.PARKED):
        verbs["Cancel"] = "workflow cancel"
    verbs["Whole history"] = "state get --all"
    verbs["Trace"] = "trace"
    words = f"{shell_word(row.key)} -t {shell_word(topology)}"
    return {title: f"{shell_word(command)} {verb} {words}" for title, verb in verbs.items()}


def _entry_of(item: HistoryItem) -> HistoryEntry:
    command = item.command
    at_ns = item.turn.at_ns
    if command is None:
        value = _stored_text(item.turn.body) if item.turn.event == history.STARTED else ""
        return HistoryEntry(item.did, at_ns, ended_ns=at_ns, value=value)
    entry = HistoryEntry(item.did, at_ns, "open", place=command.place, target=command.target)
    if item.needs_no_result:
        entry.state = "done"
        entry.ended_ns = at_ns
    elif command.sort == history.STEP:
        entry.function = command.path or command.name
    elif command.span_ns != history.NO_TIME:
        entry.due_ns = at_ns + command.span_ns
    for failed in item.attempts:
        entry.attempts.append(FailedAttempt(failed.at_ns, _cut(failed.body.decode()), max(0, failed.pause_ns)))
    if (end := item.end) is not None:
        entry.ended_ns = end.at_ns
        entry.state = "done" if end.event == history.RETURNED else "failed"
        entry.value = _stored_text(end.body) if end.event == history.RETURNED else _cut(error_text(end.body))
    return entry


def _mark_waiting(entries: list[HistoryEntry], last: RunTurn) -> None:
    """Mark the open commands that the run's status names. A loop may have left earlier sleeps and receives open."""
    named = [each for each in entries if each.did == last.waits_for]
    at_the_line = [each for each in named if each.place == last.place]
    for entry in at_the_line:
        if entry.function or entry.target or entry is at_the_line[-1]:
            entry.state = "waiting"


def _arrivals(run: StoredRun) -> Iterator[ShownItem]:
    """Yield the messages that a parked run has got. These enter the history only when a retry succeeds."""
    for arrival in map(read_arrival, run.arrivals):
        match arrival:
            case BeginArrival(body):
                yield ShownItem("first message", _stored_text(body))
            case StepArrival(ended) if ended.has_failed:
                yield ShownItem(f"error of {ended.step}", _cut(error_text(ended.body)))
            case StepArrival(ended):
                yield ShownItem(f"result of {ended.step}", _stored_text(ended.body))
            case AnswerArrival():
                yield ShownItem("the outcome of an ask", "")
            case CancelArrival():
                yield ShownItem("a cancellation", "")


def _last_items(feed: Feed) -> list[ShownItem]:
    page = feed.page(None)
    items: deque[FeedItem] = deque(page.items, ITEMS_MAX)
    while page.has_more:
        page = feed.page(page.after)
        items += page.items
    resets = [each.value() for each in items if each.sort == "reset"]
    return [
        ShownItem(each.class_name(), _item_text(each), each.offset, any(one.takes_back(each.offset) for one in resets))
        for each in items
    ]


def _item_text(item: FeedItem) -> str:
    if item.sort == "reset":
        return f"takes back the items of an attempt of {item.value().step}"
    return _text(item.plain())


def _source(row: RunRow, files: Mapping[str, int]) -> SourceLines | None:
    name, _, number = row.place.rpartition(":")
    paths = [Path(each) for each in files if each.endswith(f"/{name}")]
    if len(paths) != 1 or not number.isdecimal():
        return None
    source = SourceLines(str(paths[0]), int(number))
    with contextlib.suppress(OSError):  # the file is on another host
        if paths[0].stat().st_ctime_ns <= row.since_ns and checksum_of(source.file) == files[source.file]:
            source.first = max(1, source.line - LINES_AROUND)
            lines = paths[0].read_text("utf-8", errors="replace").split("\n")
            source.text = lines[source.first - 1 : source.line + LINES_AROUND]
        return source
    return None


def _stored_text(body: bytes) -> str:
    return _text(loads(body, for_people=True))


def _text(value: object) -> str:
    return _cut(to_json(plain(value)))


def _cut(text: str) -> str:
    return text if len(text) <= LENGTH_MAX else f"{text[:LENGTH_MAX]}… ({len(text):,} characters)"
