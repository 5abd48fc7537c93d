"""Reads a whole run onto one time axis: nodes, messages, log and spans. The viewer, diagrams and diffs build on it."""

from __future__ import annotations

import functools
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import numpy as np

from zactor.debug.runs import sim_info
from zactor.debug.runs.clocks import RecordedClock
from zactor.debug.runs.coverage import log_starts
from zactor.debug.runs.messages import Messages
from zactor.debug.runs.sightings import ProcessScan
from zactor.debug.runs.sim_info import SimProcessInfo, TrialNote
from zactor.debug.runs.spans import LogMark, Spans
from zactor.debug.runs.trace import Traces
from zactor.errors import UserError
from zactor.logs.reading.runlog import RunLog, stamp_of, time_ns
from zactor.message import BUILT_IN
from zactor.recording.file import NothingRecorded
from zactor.recording.scan import TIMER, RecordingScan
from zactor.recording.search import EntrySearch
from zactor.values.texts.event_names import TRUE_NS

PROGRAMS = "@programs"
"""The shared lane of all senders that are not nodes. Commands and programs have a new name each time."""

READERS = 4
"""How many recordings are scanned at the same time."""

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


class RunFolder:
    """The nodes, messages, log lines and spans in a run's folder, read once. `gaps` describes any missing data."""

    def __init__(self, folder: Path, *, is_running: bool = False) -> None:
        self.folder = folder
        self.read_ns = time.time_ns()
        self.gaps: list[str] = []
        self.note = note = self._note()
        trial = None if note.seed is None else note
        self.traces = Traces(list(folder.glob("*.rec")), is_running=is_running, trial=trial, folder=folder)
        self.traces.hosts = {process.name: process.host for process in note.processes}
        with ThreadPoolExecutor(READERS) as pool:
            self.scans = [scan for scan in pool.map(self._scan, self.traces.recordings.files.values()) if scan]
        missing = self.traces.times.all_gaps()
        self.gaps += (*self.traces.problems, *map(str, missing))
        self.nodes = self._nodes()
        offsets: defaultdict[str, list[int]] = defaultdict(list)
        clocks = [RecordedClock(scan, note, offsets[self.traces.hosts.get(scan.process, "")]) for scan in self.scans]
        for scan, clock in zip(self.scans, clocks, strict=True):
            scan.clock = clock
        self._clocks: dict[str, list[RecordedClock]] = {}
        timed = [(scan, clock) for scan, clock in zip(self.scans, clocks, strict=True) if len(clock.times)]
        for scan, clock in sorted(timed, key=lambda each: each[1].times.item(0)):
            self._clocks.setdefault(scan.process, []).append(clock)
        self.whole_ns = max((gap.until_ns for gap in missing if not gap.since_ns), default=0)
        """The time from which no ring has overwritten anything."""
        self.messages = Messages(self.traces, self.scans, clocks)
        self.lines = self._lines()
        self.members: dict[str, list[str]] = {}
        """The nodes of each process."""
        for node in self.nodes.values():
            self.members.setdefault(node.process, []).append(node.name)
        starts = {name: [each.times.item(0) for each in found] for name, found in self._clocks.items()}
        self.spans = Spans(self.members, starts, missing).read(self.lines, self.note)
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
        return self.messages.homes.get(name) or self.track(self.messages.names[name])

    def clock(self, at_ns: int) -> str:
        """Format a time to the microsecond: as the time of day, or as seconds since the start of a simulation."""
        if self.note.seed is not None:
            return f"{(at_ns - self.note.wall_ns) / 1e9:.6f} s"
        return f"{time.strftime('%H:%M:%S', time.localtime(at_ns // 10**9))}.{at_ns // 1000 % 10**6:06d}"

    def has_requests(self, rows: slice) -> bool:
        """Return whether a program has sent one of these messages to a node. That is faster than listing them."""
        messages = self.messages
        is_outside = np.array([name.startswith("@") for name in messages.names], bool)
        sent = np.flatnonzero(is_outside[messages.sender[rows]]) + rows.start
        kinds = messages.kind[sent[~is_outside[messages.target[sent]]]]
        return any(not messages.names[kind].startswith(BUILT_IN) for kind in set(kinds.tolist()))

    def passed_nodes(self, requests: list[int]) -> dict[int, set[str]]:
        """Return, for the messages in some rows, the nodes to which they and their effects went. Timers end a chain."""
        messages = self.messages
        found: dict[int, set[str]] = {row: set() for row in requests}
        if not requests:
            return found
        own = np.arange(len(messages), dtype="i4")
        causes = messages.causes()
        tops = np.where((causes < 0) | (messages.flags & TIMER != 0), own, causes)
        tops[requests] = requests
        for _ in range(len(tops).bit_length()):  # each round follows twice as many causes
            tops, before = tops[tops], tops
            if np.array_equal(tops, before):
                break
        is_request = np.zeros(len(tops), bool)
        is_request[requests] = True
        pairs = (tops.astype("i8") * len(messages.names) + messages.target)[is_request[tops]]
        lane = functools.cache(self.lane)
        for pair in np.unique(pairs[np.diff(pairs, prepend=-1) != 0]).tolist():
            row, target = divmod(pair, len(messages.names))
            found[row].add(lane(target))
        return found

    def _note(self) -> TrialNote:
        for name in (sim_info.FILE, "run.json"):
            try:
                return msgspec.json.decode((self.folder / name).read_bytes(), type=TrialNote)
            except FileNotFoundError:
                continue
            except (OSError, ValueError, msgspec.MsgspecError) as problem:
                self.gaps.append(f"{name} cannot be read: {problem}")
        return TrialNote(self.folder.name)

    def _scan(self, file: EntrySearch) -> ProcessScan | None:
        try:
            table = RecordingScan(file.path)  # `file.scan` shares its cache with the other threads
        except NothingRecorded:
            return None
        except UserError as problem:
            self.gaps.append(str(problem))
            return None
        if table.damaged:
            self.gaps.append(f"{file.path.name} is damaged, or was being overwritten: some of its messages are missing")
        return ProcessScan(self.traces, file, table)

    def _nodes(self) -> dict[str, RunNode]:
        from_heads = [SimProcessInfo(scan.process, scan.file.about.instances) for scan in self.scans]
        recorded = {each.name for process in from_heads for each in process.instances if each.record != "off"}
        nodes: dict[str, RunNode] = {}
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
                if line.own_event == "dead_letter":
                    line.message = str(event.get("id"))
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
        self.gaps += map(str, log_starts(self.folder))
        return sorted(lines, key=lambda line: line.at_ns)


def shown_level(line: LogMark) -> str:
    """Return the level at which the viewer shows a line. Whatever makes a card red belongs under "Problems"."""
    if line.own_event == "printed" and str(line.fields.get("text")).startswith("Fatal Python error"):
        return "error"  # these words are all that a log may have of a crash
    if line.own_event in ("process_blocked", "mailbox_full") and line.level == "info":
        return "warning"
    return line.level
