"""Writes crash reports. A report is a text file that explains a failure, and outlasts the recordings.

A crash is a handler that raised, or a process that ended uncleanly. Reports are made afterwards from logs and
recordings. So a crash costs its process nothing, and a killed process gets a report too.
"""

from __future__ import annotations

import bisect
import contextlib
import functools
import importlib.metadata
import os
import re
import shlex
import sys
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from zactor.debug.request.model import NamedMessage
from zactor.debug.request.running import running_at_end
from zactor.debug.request.sentences import message_text, note_of
from zactor.debug.request.tree import RequestTree
from zactor.debug.runs.join import MessageJoin
from zactor.debug.runs.run_clock import RunClock
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import ProcessScan
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.errors import UserError
from zactor.logs.reading.blame import batch_size, is_in_hook
from zactor.logs.reading.runlog import BOOKKEEPING, Event, events_with, own_events, stamp_of, time_ns, time_text
from zactor.message import format_id, parse_id
from zactor.recording.file import RING_BYTES, version_of
from zactor.recording.scan import MessageRow, RecordedNode
from zactor.recording.search import EntrySearch
from zactor.storage.atomic import write_output
from zactor.system.exit_codes import is_crash
from zactor.values.input.words import to_json
from zactor.values.texts.event_names import TRUE_NS, own_name
from zactor.values.texts.text import harmless, readable
from zactor.version import VERSION

FOLDER = "crashes"

KEPT = 10
"""How many reports are kept of a node's first crashes, and of its last crashes. Children count with their node."""

CAUSES_MAX = INPUTS_MAX = LINES_MAX = 20
"""The most causes and inputs in a report, and the most log lines of each process."""

NEIGHBOURS_MAX = 10

AFTER_NS = 500_000_000
"""How long after a crash log lines are still shown, since neighbours notice a crash late."""

_SAFE = re.compile(r"[^\w@.-]")


class Reports:
    """Finds the crashes of a run, and writes their reports. `command` is the name by which the user calls zactor."""

    def __init__(self, run: Path, command: str) -> None:
        self._run = run
        self._command = command

    def path(self, crash: Event) -> Path:
        """Return the file for the report of a crash."""
        return self._run / FOLDER / f"{_SAFE.sub('.', str(crash['node']))[:100]}-{stamp_of(crash):016x}.txt"

    def crashes(self) -> list[Event]:
        """Return the log events of all crashes, oldest first."""
        found: list[Event] = []
        for content in self._logs("*"):
            found += own_events(content, "handler_failed")
            found += events_with(content, b'"process":"@launcher","event":"process_')
        return sorted(filter(has_report, found), key=stamp_of)

    def write_all(self, fetched_ns: int = 1 << 64) -> None:
        """Write the missing reports, and remove the surplus reports. Raises OSError.

        A process that ended after `fetched_ns` is skipped, since its last records have not been fetched yet.
        """
        by_node: dict[str, list[Event]] = {}
        for crash in self.crashes():
            if "traceback" in crash or time_ns(crash) < fetched_ns:
                by_node.setdefault(self._node_of(crash["node"]), []).append(crash)
        for crashes in by_node.values():
            for crash in crashes[KEPT:-KEPT]:
                self.path(crash).unlink(missing_ok=True)
            for crash in crashes[:KEPT] + crashes[-KEPT:]:
                self.write(crash)

    def write(self, crash: Event) -> Path:
        """Write the report of a crash unless the file exists, and return the path. Raises OSError."""
        path = self.path(crash)
        if not path.exists():
            text = harmless(readable("\n".join(self._report(crash)))) + "\n"
            path.parent.mkdir(mode=0o700, exist_ok=True)
            write_output(path, [text.encode()])
        return path

    @functools.cached_property
    def _traces(self) -> Traces:
        return Traces(list(self._run.glob("*.rec")), folder=self._run)

    @functools.cached_property
    def _nodes(self) -> dict[str, RecordedNode]:
        return {each.name: each for file in self._traces.recordings.of() for each in file.about.instances}

    def _report(self, crash: Event) -> Iterator[str]:
        actor = crash["node"]
        number = crash.get("message_id")
        address = self._address(crash)
        file, inputs = self._inputs(crash, address)
        local = time.localtime(time_ns(crash) // 10**9)
        when = time_text(crash) if TRUE_NS in crash else time.strftime("%Y-%m-%d %H:%M:%S %Z", local)
        yield f"{address or actor} crashed at {when}, in run {self._run.name}"
        yield from _section("Error", str(crash.get("traceback") or crash.get("because")).splitlines())
        if file is None or not inputs:
            is_known = number and not is_in_hook(crash)
            yield from _section("Message", [f"{number}  {crash.get('message')}" if is_known else "none is known"])
        else:
            last = inputs[-1]
            title = "Message" if format_id(last.id) == number and not is_in_hook(crash) else "Last message before it"
            if batch_size(crash) > 1:
                title = f"First of the {batch_size(crash)} messages in its batch"
            if "traceback" not in crash:
                lines, running = _running(file)
                yield from _section("Running", lines)
                if running is not None:  # that need not be the last message
                    title = "Message"
                    last = RequestTree(self._traces, running.root or running.id, running.id).asked
                    last = (last, *last.tries)[-1]
            actor = last.target
            number = format_id(last.id)
            yield from _section(title, [self._line(last)])
            yield from _section("Its causes, the nearest first", list(islice(self._causes(last), CAUSES_MAX)))
            yield from _section("Last inputs", [self._input_line(each, last) for each in inputs])
        neighbours = self._neighbours(actor, {each.sender for each in inputs})
        yield from _section("Log of the node and its neighbours", self._log(crash, neighbours))
        yield from _section("Versions", list(_versions(file)))
        stop = ["--stop-at", str(number)] if inputs else []
        words = ["replay", address or actor, "-r", str(self._run.absolute()), *stop]
        yield from _section(
            "Replay", [f"{self._command} {shlex.join(words)}" if file else "no recording has this crash"]
        )

    def _address(self, crash: Event) -> str:
        """Return the address of the entity whose handler failed, or "" for any other crash."""
        node = self._nodes.get(crash["node"])
        if node is None or node.sharding is None or "traceback" not in crash:
            return ""
        return f"{node.node}:{crash['key']}" if "key" in crash else node.node

    def _inputs(self, crash: Event, address: str) -> tuple[EntrySearch | None, list[RunMessage]]:
        """Return the recording of a crash, and the last messages that were handled before the crash, oldest first."""
        traces = self._traces
        stamp = stamp_of(crash)
        segments = list(traces.begin_search().back_to(lambda: stamp, [self._process_of(crash["node"])]))
        if not segments or not 0 < traces.times.first_ns(segments[-1][0]) <= stamp:
            return None, []
        file, segment = segments[-1]
        start = max(0, segment - RING_BYTES // file.segments[segment].size), 0
        scan = ProcessScan(traces, file, file.scan_between(start, file.end()), start)
        table = scan.table
        later = bisect.bisect(table.column("turn.stamp"), stamp)
        until = min(table.column("turn.now")[later : later + 1], default=1 << 64)

        def is_input(row: MessageRow) -> bool:
            target = scan.names[row.target]
            entity = target.partition("/")[0] + scan.names[row.place]
            is_own = "traceback" not in crash or (entity == address if address else target == crash["node"])
            return is_own and 0 < row.handled < until

        indices = [*table.where("id", _named_by(crash)), len(table) - 1]
        end = next((each for each in indices if each >= 0 and is_input(table.row(each))), indices[-1])
        chosen = islice((each for each in range(end, -1, -1) if is_input(table.row(each))), INPUTS_MAX)
        sightings = [scan.sighting(each) for each in chosen][::-1]
        RunClock(traces, sightings)
        joined = (each for message in MessageJoin(traces).messages(sightings) for each in message.tries or [message])
        found = {(each.id, each.target): each for each in joined}
        return file, [found[each.row.id, scan.names[each.row.target]] for each in sightings]

    def _causes(self, message: RunMessage) -> Iterator[str]:
        tree = RequestTree(self._traces, message.root, message.id)
        effect = tree.asked
        while effect.cause:
            cause = tree.causes.get(effect)
            if cause is None or cause.id != effect.cause or not cause.kind:
                yield f"{format_id(effect.cause)}  (in no recording)"
                return
            if effect.is_timer and cause.is_timer and effect.kind == cause.kind:
                yield f"{self._line(cause)}, which sets itself again"
                return
            yield self._line(cause)
            effect = cause

    def _input_line(self, message: RunMessage, last: RunMessage) -> str:
        """Return an input with its time before the `last` one, and with its fate if it has ended badly."""
        note = f"  {note_of(message)}" if message.fate in BAD_FATES else ""
        return f"{((message.handled_ns or 0) - (last.handled_ns or 0)) / 1e6:12.3f} ms  {self._line(message)}{note}"

    def _line(self, message: RunMessage) -> str:
        sender = "a timer" if message.is_timer else message.sender or "nobody"
        text = message_text(message, self._traces.contents, sys.maxsize)
        return f"{format_id(message.id)}  {sender} -> {message.target}  {text}"

    def _neighbours(self, actor: str, senders: set[str]) -> list[str]:
        """Return the processes of an actor, of its senders, and of the nodes that link to it or that it links to."""
        node = self._node_of(actor)
        names = [actor, *sorted(each for each in senders if self._node_of(each) in self._nodes)]
        for name, each in self._nodes.items():
            links = each.targets()
            if name == node:
                names += links
            elif node in links:
                names.append(name)
        return list(dict.fromkeys(map(self._process_of, names)))[: 1 + NEIGHBOURS_MAX]

    def _log(self, crash: Event, processes: list[str]) -> list[str]:
        events: list[Event] = []
        for process in {*processes, str(crash.get("process", "sim")), "@launcher"}:
            for content in self._logs(f"{_SAFE.sub('.', process)}.*"):
                lines = content.splitlines()
                end = bisect.bisect(lines, stamp_of(crash), key=lambda line: stamp_of(_event(line)))
                events += map(_event, lines[max(0, end - LINES_MAX) : end + LINES_MAX // 4])
        events = [each for each in events if own_name(each) not in BOOKKEEPING]
        events = sorted((each for each in events if 0 < stamp_of(each) <= stamp_of(crash) + AFTER_NS), key=stamp_of)
        return [f"{(time_ns(each) - time_ns(crash)) / 1e6:12.3f} ms  {_logged(each)}" for each in events]

    def _logs(self, pattern: str) -> Iterator[bytes]:
        for path in self._run.glob(f"{pattern}jsonl"):
            with contextlib.suppress(FileNotFoundError):  # the log has just been rotated
                yield path.read_bytes()

    def _process_of(self, actor: str) -> str:
        return self._traces.process_of(actor) or actor

    def _node_of(self, actor: str) -> str:
        return next((name for name in self._nodes if f"{actor}/".startswith(f"{name}/")), actor)


def has_report(event: Event) -> bool:
    """Return whether a log event is a crash, of which a report is written."""
    name = own_name(event)
    is_end = event.get("process") == "@launcher" and name.startswith("process_") and is_crash(str(event.get("because")))
    return isinstance(event.get("node"), str) and (is_end or (name == "handler_failed" and "traceback" in event))


def _named_by(crash: Event) -> set[int]:
    with contextlib.suppress(UserError):  # no message was being handled
        return {parse_id(str(crash.get("message_id")))}
    return set()


def _running(file: EntrySearch) -> tuple[list[str], NamedMessage | None]:
    """Describe the handler in which a process has died. Also return its message, if only one is in question."""
    try:
        running = running_at_end(file)
    except LookupError as problem:
        return [f"unknown: {problem}"], None
    if running is None:
        return ["no handler: the process ended between two turns"], None
    lines = [f"{format_id(each.id)}  {each.node}  {each.text}  {each.place}".rstrip() for each in running.messages]
    if len(lines) > 1:
        return [f"one of these {len(lines)} messages of a turn:", *lines[:INPUTS_MAX]], None
    return lines or [f"{running.actor}, in a hook, or for an unknown message"], next(iter(running.messages), None)


def _section(title: str, lines: list[str]) -> list[str]:
    return ["", title, *(f"  {line}" for line in lines or ["none"])]


def _event(line: bytes) -> Event:
    return next(events_with(line + b"\n", b"{"), {})


def _logged(event: Event) -> str:
    unshown = ("level", "hlc", "node", "process", "event", "cause", "root_id", "traceback", TRUE_NS)
    fields = " ".join(f"{key}={to_json(value)[:500]}" for key, value in event.items() if key not in unshown)
    return f"{event.get('node') or event.get('process')}  {event.get('level')}  {event.get('event')}  {fields}"


def _versions(file: EntrySearch | None) -> Iterator[str]:
    if file is not None:
        yield f"the process: zactor {version_of(file.head) or 'unknown'}, Python {file.about.python or 'unknown'}"
    libraries = []
    for name in ("pyzmq", "msgspec"):
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            libraries.append(f"{name} {importlib.metadata.version(name)}")
    system = os.uname()
    yield ", ".join(
        [f"this computer: zactor {VERSION}", *libraries, f"{system.sysname} {system.release} {system.machine}"]
    )
