"""Finds the parts of a run that its logs and recordings lack.

Logs and recordings drop their oldest parts, and a file may be cut or removed. So a tool may claim that something did
not happen only for other times.
"""

from __future__ import annotations

import contextlib
import functools
from itertools import islice
from pathlib import Path
from statistics import median_high
from typing import NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.runs.dead_letters import ENDINGS
from zactor.debug.runs.run_search import RunRecordings
from zactor.errors import UserError
from zactor.logs.reading.runlog import (
    OLDER,
    ROTATED,
    Event,
    clock_of,
    event_in,
    log_name_of,
    moment,
    own_events,
    time_ns,
)
from zactor.recording.file import ENDED, HEAD_INCARNATION, HEAD_PROCESS, INPUT, INPUT_TAG, KIND
from zactor.recording.firstfailure import is_first
from zactor.recording.scan import TURN, TurnRow
from zactor.recording.search import EntrySearch, Place, turn_of
from zactor.system.exit_codes import is_reported_failure
from zactor.values.texts.event_names import own_name

LAST_RECORDS = 64
"""So many records at the end of a recording are searched for its last turn, and for the stop of an actor."""

SAMPLE = 32
"""How many entries are read to compare a process's two clocks."""

UNDER_WAY_NS = 10**9
"""A message that left so shortly before a gap in its target's recordings may have arrived within that gap."""

FOREVER_NS = (1 << 63) - 1


class LogStart(NamedTuple):
    """The time of the oldest event in a log that has lost earlier events. `name` is the file's name without
    `.jsonl`.

    `is_sure` is False for a log whose format does not note whether events were dropped. A log that is gone as a whole
    begins at `FOREVER_NS`.
    """

    name: str
    at_ns: int
    is_sure: bool

    def __str__(self) -> str:
        if self.at_ns == FOREVER_NS:
            return f"the log of {self.name} is missing"
        were = "were" if self.is_sure else "may have been"
        return f"the log of {self.name} begins at {moment(self.at_ns)}: older events {were} removed to save space"


def log_starts(folder: Path) -> list[LogStart]:
    """Return the logs of a run whose oldest events were removed, or may have been."""
    found = []
    for older in sorted(folder.glob(f"*{OLDER}")):
        name = older.name.removesuffix(OLDER)
        first = _first_event(older)
        is_sure = own_name(first) == ROTATED
        if is_sure or own_name(_first_event(folder / f"{name}.jsonl")) != ROTATED:
            found.append(LogStart(name, time_ns(first), is_sure))
    if (folder / "book.json").exists():  # a launcher gives each process a log of its own
        recorded = {path.stem.rpartition(".")[0] for path in folder.glob("*.rec")}
        logged = {log_name_of(path.name) for path in folder.glob("*.jsonl")}
        found += (LogStart(name, FOREVER_NS, True) for name in sorted(recorded - logged))
    return found


def _first_event(path: Path) -> Event:
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # the log may be in the middle of a rotation
        return event_in(file.readline()) or {}
    return {}


class RunGap(NamedTuple):
    """A time of which a process has no recording. `is_cut` means that a recording breaks off, and was not removed."""

    process: str
    since_ns: int
    until_ns: int
    is_cut: bool = False

    def __str__(self) -> str:
        since = f" from {clock_of(self.since_ns)}" if self.since_ns else ""
        until = " on" if self.until_ns == FOREVER_NS else f" until {clock_of(self.until_ns)}"
        how = "it breaks off" if self.is_cut else "it was overwritten or removed"
        return f"the recording of {self.process}{since}{until} is missing: {how}, so what happened there is unknown"


class RecordedTimes:
    """Tells which times the recordings of each process cover, in nanoseconds since 1970."""

    def __init__(self, recordings: RunRecordings) -> None:
        self._recordings = recordings
        self._lives = functools.cache(recordings.of)
        self._first_ns = functools.cache(_first_turn_since)
        self._unrecorded = functools.cache(self._unrecorded_end)
        self.gaps = functools.cache(self._gaps)
        self.is_damaged = functools.cache(self._is_damaged)
        self.restarted_ns = functools.cache(self._restarted_ns)

    def first_ns(self, file: EntrySearch) -> int:
        """Return the time of the oldest turn that a recording still has, or 0 if it has none."""
        return self._first_ns(file, file.oldest())

    def last_ns(self) -> int:
        """Return the time of the run's last recorded turn, or 0."""
        return max(map(_last_turn_ns, self._recordings.of()), default=0)

    def all_gaps(self) -> list[RunGap]:
        """Return the gaps of all processes."""
        processes = {file.head[HEAD_PROCESS] for file in self._recordings.of()}
        return [gap for process in sorted(processes) for gap in self.gaps(process)]

    def gap_at(self, process: str, at_ns: int, *, is_over: bool) -> str:
        """Return why the recordings of a process may lack a message that was sent to it at a time, or ""."""
        for gap in self.gaps(process):
            if gap.since_ns - UNDER_WAY_NS <= at_ns < gap.until_ns:
                gone = f"{process} has no recording of that time any more"
                return f"the recording of {process} breaks off before that time" if gap.is_cut else gone
        return f"the recording of {process} is damaged" if is_over and self.is_damaged(process) else ""

    def whole_since_ns(self, process: str) -> int:
        """Return the time since which no recording of a process was overwritten or removed, or 0."""
        return max(
            (gap.until_ns for gap in self.gaps(process) if not gap.is_cut and gap.until_ns != FOREVER_NS), default=0
        )

    def logged_since_ns(self, process: str) -> int:
        """Return the time before which the events of a process are missing from its log, or 0."""
        return self._log_starts.get(process.replace("/", "."), 0)

    def is_cut(self, file: EntrySearch) -> bool:
        """Return whether a recording ends before its process has ended."""
        return bool(self._unrecorded(file))

    def is_continued(self, file: EntrySearch) -> bool:
        """Return whether a recording was put aside for its first failure, while its process went on in another."""
        lives = [each.head[HEAD_INCARNATION] for each in self._lives(file.head[HEAD_PROCESS])]
        return is_first(file.path) and lives.count(file.head[HEAD_INCARNATION]) > 1

    def last_incarnation(self, process: str) -> int:
        """Return the newest incarnation of a process that has a recording, or 0."""
        return max((file.head[HEAD_INCARNATION] for file in self._lives(process)), default=0)

    def logged_ends(self, process: str) -> list[Event]:
        """Return the events by which a launcher has noted the ends of a process."""
        return [event for event in self._endings if event.get("node") == process]

    @functools.cached_property
    def _log_starts(self) -> dict[str, int]:
        return {each.name: each.at_ns for each in log_starts(self._recordings.folder) if each.is_sure}

    @functools.cached_property
    def _endings(self) -> list[Event]:
        contents = (path.read_bytes() for path in self._recordings.folder.glob("@launcher*.jsonl"))
        return [event for content in contents for name in ENDINGS for event in own_events(content, name)]

    def _gaps(self, process: str) -> list[RunGap]:
        """Return the gaps of a process, oldest first. An incarnation may have two files: see `firstfailure.py`."""
        found = []
        since_ns = incarnation = ordinal = 0  # where the last file has ended
        for file in reversed(self._lives(process)):
            own = file.head[HEAD_INCARNATION]
            is_after_others = own > incarnation + 1 and process[:1] != "@"  # clients are numbered by incarnations
            if is_after_others or file.segments[file.oldest()].ordinal != (ordinal if own == incarnation else 0):
                found.append(RunGap(process, since_ns, self.first_ns(file)))
            if (unrecorded := self._unrecorded(file)) and not self.is_continued(file):
                found.append(RunGap(process, unrecorded.start, unrecorded.stop, is_cut=True))
            since_ns = _last_turn_ns(file)
            incarnation = own
            ordinal = file.segments[-1].ordinal + 1
        restarts = [time_ns(each) for each in self.logged_ends(process) if each["event"] == "process_restarting"]
        is_newest = self._recordings.book.get("processes", {}).get(process, {}).get("incarnation") == incarnation
        if len(restarts) >= incarnation > 0 and max(restarts) >= since_ns and not is_newest:
            found.append(RunGap(process, min(each for each in restarts if each >= since_ns), FOREVER_NS))
        return found

    def _is_damaged(self, process: str) -> bool:
        """Return whether a recording of a process is damaged, so that it may lack any message."""
        if any(path.stem.rpartition(".")[0] == process.replace("/", ".") for path in self._recordings.unreadable):
            return True
        return any(file.is_damaged() for file in self._lives(process))

    def _restarted_ns(self, process: str) -> int:
        """Return when the recording of a process's last restart begins, or 0 if the process never restarted."""
        last = self.last_incarnation(process)
        if last <= 1:
            return 0
        return self.first_ns([file for file in self._lives(process) if file.head[HEAD_INCARNATION] == last][-1])

    def _unrecorded_end(self, file: EntrySearch) -> range:
        """Return the times from a recording's last turn to the end of its process, if the recording lacks them."""
        last_ns = _last_turn_ns(file)
        ends = (each for each in self.logged_ends(file.head[HEAD_PROCESS]) if time_ns(each) >= last_ns)
        end = min(ends, key=time_ns, default={})
        end_ns = time_ns(end)
        if any(entry[KIND] == ENDED for _, entry in file.after(file.before(file.end(), 1))):
            return range(last_ns, end_ns or FOREVER_NS)
        entries = (entry for _, entry in file.after(file.before(file.end(), LAST_RECORDS)))
        stops = (entry[KIND] == INPUT and entry[INPUT_TAG:][:1] == ["stop"] for entry in entries)
        is_closed = not end_ns or file.has_end_mark() or is_reported_failure(str(end.get("because"))) or any(stops)
        return range(0) if is_closed else range(last_ns, end_ns)


def last_turn(file: EntrySearch) -> TurnRow | None:
    """Return the last turn of a recording, or None if its last records have none."""
    for count in (LAST_RECORDS, LAST_RECORDS**2):
        if turns := file.scan_between(file.before(file.end(), count), file.end()).turns:
            return TurnRow(*TURN.unpack_from(turns, len(turns) - TURN.size))
    return None


def _last_turn_ns(file: EntrySearch) -> int:
    turn = last_turn(file)
    return 0 if turn is None else turn.stamp & WALL_MASK


def wall_offset_ns(file: EntrySearch, place: Place) -> int | None:
    """Return how far a process's wall clock is ahead of its monotonic clock, near a record."""
    for count in (0, SAMPLE, SAMPLE**2):
        near = (entry for _, record in file.sound_after(file.before(place, count)) for entry in record or ())
        if whens := list(filter(None, map(turn_of, islice(near, SAMPLE + count)))):
            return median_high(when.stamp - when.now_ns for when in whens[:3])
    return None


def first_turn_ns(recording: Path) -> int:
    """Return the time of the oldest turn in a recording, or 0 if it has none."""
    with contextlib.suppress(UserError):
        return _first_turn_since(EntrySearch(recording), 0)
    return 0


def _first_turn_since(file: EntrySearch, segment: int) -> int:
    turns = (turn_of(entry) for _, entry in file.after((segment, 0)))
    return next((turn.stamp & WALL_MASK for turn in turns if turn), 0)
