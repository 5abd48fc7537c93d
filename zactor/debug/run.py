"""Reads a whole run onto one time axis: nodes, messages, log and spans. The viewer, diagrams and diffs build on
this.
"""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np

from zactor.debug import sim_info
from zactor.debug.blame import batch_size, is_in_hook
from zactor.debug.clocks import RecordedClock
from zactor.debug.coverage import log_starts
from zactor.debug.formatting import short_name, wire_of
from zactor.debug.hops import Hop, with_copies
from zactor.debug.messages import Messages
from zactor.debug.request.excerpts import request_excerpts
from zactor.debug.runlog import RunLog, stamp_of, time_ns
from zactor.debug.sim_info import TRUE_NS, SimProcessInfo, TrialNote
from zactor.debug.spans import LogMark, Spans
from zactor.debug.trace import Traces
from zactor.debug.verdicts import MessageFacts, verdict_of
from zactor.errors import UserError
from zactor.message import BUILT_IN, parse_id
from zactor.recording.file import NothingRecorded
from zactor.recording.firstfailure import is_first
from zactor.recording.scan import ASK, FAILED, LOST, RecordingScan
from zactor.values.text import did_you_mean

PROGRAMS = "@programs"
"""The shared lane of all senders that are not nodes. Commands and programs have a new name each time."""

READERS = 4
"""How many recordings are scanned at the same time."""

UNDER_WAY_NS = 10**9
"""A message that left less than this time before the end of its target's recording does not count as lost."""

_OWN = ("level", "node", "process", "event", "message_id", "hlc", "cause", "root_id")
"""The fields that zactor adds to a log event."""


class RunNode(msgspec.Struct):
    """A node instance of a run. `group` is the name that it shares with its replicas; `links` names other instances."""

    name: str
    group: str
    kind: str = ""
    process: str = ""
    host: str = ""
    links: list[str] = []
    is_recorded: bool = False


class _TimedScan(NamedTuple):
    scan: RecordingScan
    clock: RecordedClock


class RunFolder:
    """The nodes, messages, log lines and spans in a run's folder, read once. `gaps` describes any missing data."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.read_ns = time.time_ns()
        self.gaps: list[str] = []
        self.note = self._note()
        with ThreadPoolExecutor(READERS) as pool:
            scans = [scan for scan in pool.map(self._scan, sorted(folder.glob("*.rec"))) if scan is not None]
        self.nodes = self._nodes(scans)
        self._durable = {
            each.name for scan in scans for each in scan.about.instances if each.durable or each.sharding is not None
        }
        hosts = {node.process: node.host for node in self.nodes.values()}
        offsets: defaultdict[str, list[int]] = defaultdict(list)
        clocks = [RecordedClock(scan, self.note, offsets[hosts.get(scan.head.process, "")]) for scan in scans]
        self._clocks: dict[str, list[RecordedClock]] = {}
        timed = [_TimedScan(scan, clock) for scan, clock in zip(scans, clocks, strict=True) if len(clock.times)]
        for scan, clock in sorted(timed, key=lambda each: each.clock.times.item(0)):
            self._clocks.setdefault(scan.head.process, []).append(clock)
        self.whole_ns = max((clock.times.item(0) for scan, clock in timed if not scan.from_start), default=0)
        """The time from which no ring has overwritten anything."""
        self._watched = _watched(timed)
        self.excerpts = request_excerpts(scans)
        """The scans from which `requests_in` can list the requests."""
        self.messages = Messages(scans, clocks)  # empties the scans' tables, so clocks and excerpts are made before
        self.lines = self._lines()
        self.endings: dict[int, str] = {}
        """The reasons why messages failed or were lost, by their rows."""
        self._mark()
        self.members: dict[str, list[str]] = {}
        """The nodes of each process."""
        for node in self.nodes.values():
            self.members.setdefault(node.process, []).append(node.name)
        starts = {name: [each.times.item(0) for each in found] for name, found in self._clocks.items()}
        self.spans = Spans(self.members, starts).read(self.lines, self.note)
        times = [clock.times.item(end) for _, clock in timed for end in (0, -1)]
        times += [line.at_ns for line in (*self.lines[:1], *self.lines[-1:])]
        times += self.messages.sent[:1].tolist() + self.messages.sent[-1:].tolist()
        self.first_ns = min(times, default=time.time_ns())
        self.last_ns = max(times, default=time.time_ns())
        self.gaps.sort()  # the threads of `_scan` append in any order

    def track(self, actor: str) -> str:
        """Return the node instance that is this actor or its ancestor; for an entity, the name of its node.

        A sender outside the topology gives `PROGRAMS`.
        """
        if not actor.startswith("@"):
            actor, _, _key = actor.partition(":")
        name = actor
        while name and name not in self.nodes:
            name = name.rpartition("/")[0]
        return name or (PROGRAMS if actor[:1] in ("@", "") else actor)

    def lane(self, name: int) -> str:
        """Return the node in whose column of a diagram an actor is drawn.

        `name` is an index into `messages.names`. For an entity, this is the instance that served it.
        """
        return self.messages.entities.homes.get(name) or self.track(self.messages.names[name])

    def clock(self, at_ns: int) -> str:
        """Format a time to the microsecond: as the time of day, or as seconds since the start of a simulation."""
        if self.note.seed is not None:
            return f"{(at_ns - self.note.wall_ns) / 1e9:.6f} s"
        return f"{time.strftime('%H:%M:%S', time.localtime(at_ns // 10**9))}.{at_ns // 1000 % 10**6:06d}"

    def ending(self, row: int) -> str:
        """Return why the message in a row failed or was lost, or "" if it did neither."""
        if row in self.endings:
            return self.endings[row]
        return "LOST: it was not seen to arrive, or was dropped" if self.messages.flags[row] & LOST else ""

    def rows_of(self, message: str) -> list[int]:
        """Return the rows of a message, given by its id or as the last message of a type. Raises `UserError`."""
        messages = self.messages
        if message[:1].isdigit():
            rows = messages.find(parse_id(message))
            if not rows:
                hint = (
                    "Either its sender and its receiver were not recorded, or newer messages have overwritten it. "
                    "Set `record: full` to keep all messages"
                )
                raise UserError(f"there is no message {message} in the run {self.folder.name}. {hint}")
            return rows
        kinds = {each: messages.names[each] for each in np.unique(messages.kind).tolist()}
        wanted = [each for each, kind in kinds.items() if message in (wire_of(kind), short_name(kind))]
        if not wanted:
            known = sorted({short_name(kind) for kind in kinds.values()})
            hint = did_you_mean(message, known) or f" The run has these types: {', '.join(known) or 'none'}."
            raise UserError(f"there is no message of type {message!r} in {self.folder.name}.{hint}")
        return messages.find(messages.id[np.isin(messages.kind, wanted)].item(-1))

    def has_requests(self, rows: slice) -> bool:
        """Return whether a program has sent one of these messages to a node. That is faster than listing them."""
        messages = self.messages
        is_outside = np.array([name.startswith("@") for name in messages.names], bool)
        sent = np.flatnonzero(is_outside[messages.sender[rows]]) + rows.start
        kinds = messages.kind[sent[~is_outside[messages.target[sent]]]]
        return any(not messages.names[kind].startswith(BUILT_IN) for kind in set(kinds.tolist()))

    def traces(self, *, is_running: bool) -> Traces | None:
        """Return a reader of the run's requests, or None if the run has no recording."""
        paths = list(self.folder.glob("*.rec"))
        if not paths:
            return None
        traces = _RememberingTraces(paths, is_running=is_running, trial=None if self.note.seed is None else self.note)
        traces.hosts = {process.name: process.host for process in self.note.processes}
        traces.contents = self.messages.contents  # else all files would be searched for their heads
        return traces

    def _note(self) -> TrialNote:
        for name in (sim_info.FILE, "run.json"):
            try:
                return msgspec.json.decode((self.folder / name).read_bytes(), type=TrialNote)
            except FileNotFoundError:
                continue
            except (OSError, ValueError, msgspec.MsgspecError) as problem:
                self.gaps.append(f"{name} cannot be read: {problem}")
        return TrialNote(self.folder.name)

    def _scan(self, path: Path) -> RecordingScan | None:
        try:
            scan = RecordingScan(path)
        except NothingRecorded:
            return None
        except UserError as problem:
            self.gaps.append(str(problem))
            return None
        if scan.damaged:
            self.gaps.append(f"{path.name} is damaged, or was being overwritten: some of its messages are missing")
        if not scan.from_start:
            self.gaps.append(f"{path.name} has overwritten its oldest messages; `record: full` keeps all")
        return scan

    def _nodes(self, scans: list[RecordingScan]) -> dict[str, RunNode]:
        recorded = {each.name for scan in scans for each in scan.about.instances if each.record != "off"}
        nodes: dict[str, RunNode] = {}
        from_heads = [SimProcessInfo(scan.head.process, scan.about.instances) for scan in scans]
        for process in (*self.note.processes, *from_heads):
            for each in process.instances:
                is_recorded = each.name in recorded or self.note.seed is not None
                group = each.node or each.name
                node = RunNode(each.name, group, each.kind, process.name, process.host, each.targets(), is_recorded)
                nodes.setdefault(each.name, node)
        if silent := [name for name, node in nodes.items() if not node.is_recorded]:
            self.gaps.append(
                f"there is no recording of {', '.join(silent)}, so only messages recorded by other nodes are shown"
            )
        return nodes

    def _lines(self) -> list[LogMark]:
        lines: list[LogMark] = []
        stamped: defaultdict[str, list[tuple[int, LogMark]]] = defaultdict(list)
        with RunLog(self.folder) as log:
            for event in log.read(is_last=True):
                stamp = stamp_of(event)
                at_ns = time_ns(event)
                true_ns = event.pop(TRUE_NS, None)
                # This relies on the order of `_OWN`. `*_` also removes the other fields from the event.
                level, node, process, name, message, *_ = (str(event.pop(key, None) or "") for key in _OWN)
                if not 0 < stamp < 2**63:  # numpy holds the stamps as int64
                    continue
                line = LogMark(at_ns, level, node or process, name, message, event)
                lines.append(line)
                if type(true_ns) is int and self.note.seed is not None:
                    line.at_ns = self.note.wall_ns + true_ns
                else:
                    stamped[process].append((stamp, line))
        for process, pairs in stamped.items():
            stamps = np.array([stamp for stamp, _ in pairs])
            own_lines = [line for _, line in pairs]
            for clock in self._clocks.get(process, ()):  # oldest first, so a later recording overwrites the time
                chosen = np.flatnonzero(stamps >= clock.stamps[0])
                for index, at_ns in zip(chosen.tolist(), clock.of_stamps(stamps[chosen]).tolist(), strict=True):
                    own_lines[index].at_ns = at_ns
        for start in log_starts(self.folder):
            self.gaps.append(f"the log of {start.name} may have lost its oldest events")
        return sorted(lines, key=lambda line: line.at_ns)

    def _mark(self) -> None:
        """Flag the messages that the log reports as failed or lost, and those missing from their target's recording."""
        messages = self.messages
        missing = np.flatnonzero(messages.came == 0)
        for target in set(messages.target[missing].tolist()):
            node = self.nodes.get(self.lane(target))
            rows = missing[messages.target[missing] == target]
            for first_ns, last_ns in self._watched.get(node.process, ()) if node is not None else ():
                sent = messages.sent[rows]
                messages.flags[rows[(sent > first_ns) & (sent < last_ns)]] |= LOST
        durable = [messages.numbers[name] for name in self._durable if name in messages.numbers]
        if durable:  # an ask that did not reach such a node is repeated, or its asker gets an error
            messages.flags[np.isin(messages.target, durable) & (messages.flags & ASK != 0)] &= ~np.uint8(LOST)
        facts = dict.fromkeys(messages.late, MessageFacts("answered", is_ask=True, has_expired=True))
        for line in self.lines:
            if line.own_event == "handler_failed" and not is_in_hook(line.fields):
                batch = f"its batch of {size}: " if (size := batch_size(line.fields)) > 1 else ""
                facts |= self._facts_of(line, MessageFacts("begun", failure=f"{batch}{line.fields.get('error')}"))
            elif line.own_event == "dead_letter":
                line.message = str(line.fields.get("id"))
                facts |= self._facts_of(line, MessageFacts("dropped", dead_letter=str(line.fields.get("reason"))))
        for row, each in facts.items():
            fate, note = verdict_of(each)
            messages.flags[row] |= LOST if fate == "lost" else FAILED
            self.endings[row] = f"{fate.upper()}: {note}"

    def _facts_of(self, line: LogMark, facts: MessageFacts) -> dict[int, MessageFacts]:
        """Return the rows of the message that a log event names, each with these facts."""
        with contextlib.suppress(UserError):  # no message was being handled, or the event is a user's
            return dict.fromkeys(self.messages.find(parse_id(line.message), line.node), facts)
        return {}


def shown_level(line: LogMark) -> str:
    """Return the level at which the viewer shows a line. Whatever makes a card red belongs under "Problems"."""
    if line.own_event == "printed" and str(line.fields.get("text")).startswith("Fatal Python error"):
        return "error"  # these words are all that a log may have of a crash
    if line.own_event in ("process_blocked", "mailbox_full") and line.level == "info":
        return "warning"
    return line.level


class _RememberingTraces(Traces):
    """Keeps the last tree of a simulation, in which all requests of a client have one root."""

    _last: tuple[int, dict[int, Hop], list[tuple[Hop, list[Hop]]]] | None = None

    def hops_of(self, numbers: set[int]) -> dict[int, Hop]:
        self._last = None  # `places` and `known_as` will no longer be those of that tree
        return super().hops_of(numbers)

    def tree(self, root: int, number: int = 0) -> dict[int, Hop]:
        if self._last is not None:
            last_root, hops, branches = self._last
            if root == last_root and self.known_as.get(number, number) in hops:
                for hop, effects in branches:  # `read_request` has pruned them
                    hop.effects = list(effects)
                return hops
        self._last = None
        hops = super().tree(root, number)
        if self.trial is not None and not self.left_out:
            self._last = root, hops, [(hop, list(hop.effects)) for hop in with_copies(hops)]
        return hops


def _watched(timed: list[_TimedScan]) -> dict[str, list[tuple[int, int]]]:
    """Return, for each process, the intervals in which every arriving message is sure to be recorded."""
    starts = {
        (scan.head.process, scan.head.incarnation): clock.times.item(0) for scan, clock in timed if scan.from_start
    }
    found: dict[str, list[tuple[int, int]]] = {}
    for scan, clock in timed:
        if scan.damaged:
            continue
        next_ns = None if is_first(scan.path) else starts.get((scan.head.process, scan.head.incarnation + 1))
        span = clock.times.item(0), next_ns or clock.times.item(-1) - UNDER_WAY_NS
        found.setdefault(scan.head.process, []).append(span)
    return found
