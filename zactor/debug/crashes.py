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
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.debug.blame import batch_size, is_in_hook
from zactor.debug.formatting import Contents
from zactor.debug.join import MessageJoin
from zactor.debug.request.model import RunningHandler
from zactor.debug.request.running import running_at_end
from zactor.debug.request.sentences import note_of
from zactor.debug.run_clock import RunClock
from zactor.debug.run_message import RunMessage
from zactor.debug.runlog import BOOKKEEPING, Event, events_with, own_events, stamp_of, time_ns
from zactor.debug.sightings import ProcessScan
from zactor.debug.trace import Traces
from zactor.debug.verdicts import BAD_FATES
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.recording.file import RING_BYTES, read
from zactor.recording.scan import ATTEMPT, FOR_ENTITY, LEFT, TIMER, MessageRow, RecordedNode, RecordingScan, SegmentHead
from zactor.storage.atomic import write_output
from zactor.system.exit_codes import is_crash
from zactor.values.event_names import own_name
from zactor.values.text import harmless, readable
from zactor.values.words import to_json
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


class _PlacedNode(NamedTuple):
    process: str
    about: RecordedNode


class _Running(NamedTuple):
    lines: list[str]
    row: MessageRow | None = None


class Reports:
    """Finds the crashes of a run, and writes their reports. `command` is the name by which the user calls zactor."""

    def __init__(self, run: Path, command: str) -> None:
        self._run = run
        self._command = command
        self._contents = Contents()
        self._files: dict[str, list[Path]] = {}  # the recordings of each process, newest first
        self._nodes: dict[str, _PlacedNode] = {}
        self._scan = functools.lru_cache(3)(functools.partial(_scanned, self._contents))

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

    def _report(self, crash: Event) -> Iterator[str]:
        actor = crash["node"]
        message = crash.get("message_id")
        scan, inputs = self._inputs(crash)
        address = self._address(crash)
        when = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(time_ns(crash) // 10**9))
        yield f"{address or actor} crashed at {when}, in run {self._run.name}"
        yield from _section("Error", str(crash.get("traceback") or crash.get("because")).splitlines())
        senders = set()
        if scan is None or not inputs:
            is_known = message and not is_in_hook(crash)
            yield from _section("Message", [f"{message}  {crash.get('message')}" if is_known else "none is known"])
        else:
            row = inputs[0]
            actor = scan.names[row.target]
            senders = {scan.names[each.sender] for each in inputs}
            title = "Message" if format_id(row.id) == message and not is_in_hook(crash) else "Last message before it"
            if batch_size(crash) > 1:
                title = f"First of the {batch_size(crash)} messages in its batch"
            if "traceback" not in crash:
                running = self._running(scan)
                yield from _section("Running", running.lines)
                if running.row is not None:
                    title = "Message"
                    row = running.row
                    actor = scan.names[row.target]
            message = format_id(row.id)
            yield from _section(title, [self._line(scan, row)])
            yield from _section("Its causes, the nearest first", list(islice(self._causes(scan, row), CAUSES_MAX)))
            yield from _section("Last inputs", list(self._input_lines(scan, inputs, row.handled)))
        yield from _section("Log of the node and its neighbours", self._log(crash, self._neighbours(actor, senders)))
        yield from _section("Versions", list(_versions(scan)))
        stop = ["--stop-at", str(message)] if inputs else []
        words = ["replay", address or actor, "-r", str(self._run.absolute()), *stop]
        yield from _section(
            "Replay", [f"{self._command} {shlex.join(words)}" if scan is not None else "no recording has this crash"]
        )

    def _input_lines(self, scan: RecordingScan, inputs: list[MessageRow], zero_ns: int) -> Iterator[str]:
        """Yield the inputs, oldest first, each with its fate if it has ended badly."""
        fates: dict[tuple[int, str], RunMessage] = {}
        traces = Traces([scan.path])
        for file in traces.recordings.of():  # it has none if the recording has just been put aside
            own = ProcessScan(traces, file, scan)
            sightings = list(map(own.sighting, scan.where("id", {row.id for row in inputs})))
            RunClock(traces, sightings)
            for message in MessageJoin(traces).messages(sightings):
                fates |= {(each.id, each.target): each for each in message.tries or [message]}
        for row in reversed(inputs):
            traced = fates.get((row.id, scan.names[row.target]))
            note = f"  {note_of(traced)}" if traced and traced.fate in BAD_FATES else ""
            yield f"{(row.handled - zero_ns) / 1e6:12.3f} ms  {self._line(scan, row)}{note}"

    def _running(self, scan: RecordingScan) -> _Running:
        """Describe the handler in which a process has died. That need not be the handler of its last message."""
        try:
            running = running_at_end(scan.path, self._contents)
        except (LookupError, UserError) as problem:
            return _Running([f"unknown: {problem}"])
        if running is None:
            return _Running(["no handler: the process ended between two turns"])
        lines = [f"{format_id(each.id)}  {each.node}  {each.text}  {each.place}".rstrip() for each in running.messages]
        if not lines:
            return _Running([f"{running.actor}, in a hook, or for an unknown message"])
        if len(lines) > 1:
            return _Running([f"one of these {len(lines)} messages of a turn:", *lines[:INPUTS_MAX]])
        own = map(scan.row, scan.where("id", {running.messages[0].id}))
        return _Running(lines, next((row for row in own if scan.names[row.target] == running.actor), None))

    def _address(self, crash: Event) -> str:
        """Return the address of the entity whose handler failed, or "" for any other crash."""
        found = self._nodes.get(self._node_of(crash["node"]))
        if found is None or "traceback" not in crash:
            return ""
        node = found.about
        if node.sharding is None or node.name != crash["node"]:
            return ""
        return f"{node.node}:{crash['key']}" if "key" in crash else node.node

    def _inputs(self, crash: Event) -> tuple[RecordingScan | None, list[MessageRow]]:
        """Return the recording of a crash, and the last messages that were handled before the crash, newest first."""
        actor = crash["node"]
        address = self._address(crash)
        scan = None
        end = 0
        until_ns = 1 << 64
        if "message_id" in crash:
            with contextlib.suppress(UserError):
                scan, end = self._find(parse_id(str(crash["message_id"])), address or actor)
        else:
            scan, until_ns = self._before(self._process_of(actor), stamp_of(crash))
            end = len(scan) if scan is not None else 0
        if scan is None:
            return None, []
        rows = (row for row in map(scan.row, reversed(range(end))) if 0 < row.handled <= until_ns)
        if address:
            place = address.removeprefix(address.partition(":")[0])
            names = scan.names
            rows = (
                row
                for row in rows
                if names[row.target] == address or (names[row.place] == place and row.flags & ATTEMPT)
            )
        elif "traceback" in crash:
            rows = (row for row in rows if scan.names[row.target] == actor)
        return scan, list(islice(rows, INPUTS_MAX))

    def _before(self, process: str, stamp: int) -> tuple[RecordingScan | None, int]:
        """Return the recording with the last turn of a process before a stamp, and the time of that turn."""
        for scan in self._scans(process):
            stamps = scan.column("turn.stamp")
            if count := bisect.bisect(stamps, stamp):
                return scan, 1 << 64 if count == len(stamps) else scan.column("turn.end")[count - 1]
        return None, 0

    def _find(self, number: int, actor: str) -> tuple[RecordingScan | None, int]:
        """Return the recording in which a message reached an actor or an entity, and the index after its row."""
        hosts = self._hosts_of(actor)
        for scan in (scan for host in hosts for scan in self._scans(self._process_of(host))):
            for index in reversed(list(scan.where("id", {number}))):
                row = scan.row(index)
                if not row.flags & LEFT and scan.names[row.target] in (actor, *hosts):
                    return scan, index + 1
        return None, 0

    def _hosts_of(self, actor: str) -> list[str]:
        """Return the instances that may have served an entity. For any other actor, return only the actor's name."""
        node = self._node_of(actor).partition(":")[0]
        hosts = [name for name, (_, each) in self._nodes.items() if each.node == node and each.sharding is not None]
        return hosts or [actor]

    def _routed_cause(self, number: int, sender: str) -> int:
        """Return the cause of a message that was recorded on its way to an entity's shard; else `number` itself."""
        for scan in (scan for host in self._hosts_of(sender) for scan in self._scans(self._process_of(host))):
            for row in map(scan.row, scan.where("id", {number})):
                if row.flags & FOR_ENTITY:
                    return row.cause
        return number

    def _causes(self, scan: RecordingScan, row: MessageRow) -> Iterator[str]:
        while row.cause:
            sender = scan.names[row.sender]
            found, end = self._find(row.cause, sender)
            if found is None and (cause := self._routed_cause(row.cause, sender)) != row.cause:
                if not cause:
                    return
                found, end = self._find(cause, sender)
            if found is None:
                yield f"{format_id(row.cause)}  (in no recording)"
                return
            effect = row
            scan = found
            row = found.row(end - 1)
            if effect.flags & row.flags & TIMER and effect.kind == row.kind:
                yield f"{self._line(scan, row)}, which sets itself again"
                return
            yield self._line(scan, row)

    def _line(self, scan: RecordingScan, row: MessageRow) -> str:
        sender = "a timer" if row.flags & TIMER else scan.names[row.sender] or "nobody"
        text = self._contents.text(scan.names[row.kind], scan.body(row.body))
        return f"{format_id(row.id)}  {sender} -> {scan.names[row.target]}  {text}"

    def _neighbours(self, actor: str, senders: set[str]) -> list[str]:
        """Return the processes of an actor, of its senders, and of the nodes that link to it or that it links to."""
        node = self._node_of(actor)
        names = [actor, *sorted(each for each in senders if self._node_of(each) in self._nodes)]
        for name, each in self._nodes.items():
            links = each.about.targets()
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

    def _scans(self, process: str) -> Iterator[RecordingScan]:
        return (scan for scan in map(self._scan, self._files.get(process, ())) if scan is not None)

    def _process_of(self, actor: str) -> str:
        found = self._nodes.get(self._node_of(actor))
        return actor if found is None else found.process

    def _node_of(self, actor: str) -> str:
        if not self._files:
            self._read_heads()
        return next((name for name in self._nodes if f"{actor}/".startswith(f"{name}/")), actor)

    def _read_heads(self) -> None:
        heads = []
        for path in sorted(self._run.glob("*.rec")):
            with contextlib.suppress(UserError, msgspec.ValidationError):
                heads.append((msgspec.convert(read(path, head_only=True).head, SegmentHead), path))
        for head, path in sorted(heads, key=lambda pair: -pair[0].incarnation):
            self._files.setdefault(head.process, []).append(path)
            if head.about is not None:
                self._nodes |= {each.name: _PlacedNode(head.process, each) for each in head.about.instances}
                self._contents.add(head.about)


def has_report(event: Event) -> bool:
    """Return whether a log event is a crash, of which a report is written."""
    name = own_name(event)
    is_end = event.get("process") == "@launcher" and name.startswith("process_") and is_crash(str(event.get("because")))
    return isinstance(event.get("node"), str) and (is_end or (name == "handler_failed" and "traceback" in event))


def last_handler(recording: Path) -> RunningHandler | None:
    """Return the turn in which a recording ends, without a scan of the whole file. Raises as `running_at_end` does."""
    contents = Contents()
    with contextlib.suppress(msgspec.ValidationError):  # then the fields of messages have no names
        if (about := msgspec.convert(read(recording, head_only=True).head, SegmentHead).about) is not None:
            contents.add(about)
    return running_at_end(recording, contents)


def _scanned(contents: Contents, path: Path) -> RecordingScan | None:
    try:
        scan = RecordingScan(path, RING_BYTES)
        contents.add(scan.about)
    except UserError:
        return None
    return scan


def _section(title: str, lines: list[str]) -> list[str]:
    return ["", title, *(f"  {line}" for line in lines or ["none"])]


def _event(line: bytes) -> Event:
    return next(events_with(line + b"\n", b"{"), {})


def _logged(event: Event) -> str:
    unshown = ("level", "hlc", "node", "process", "event", "cause", "root_id", "traceback", "true_ns")
    fields = " ".join(f"{key}={to_json(value)[:500]}" for key, value in event.items() if key not in unshown)
    return f"{event.get('node') or event.get('process')}  {event.get('level')}  {event.get('event')}  {fields}"


def _versions(scan: RecordingScan | None) -> Iterator[str]:
    if scan is not None:
        yield f"the process: zactor {scan.head.version or 'unknown'}, Python {scan.about.python or 'unknown'}"
    libraries = []
    for name in ("pyzmq", "msgspec"):
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            libraries.append(f"{name} {importlib.metadata.version(name)}")
    system = os.uname()
    yield ", ".join(
        [f"this computer: zactor {VERSION}", *libraries, f"{system.sysname} {system.release} {system.machine}"]
    )
