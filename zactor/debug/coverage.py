"""Finds the times from which the logs and the recordings of a run are complete.

Logs and recordings drop their oldest parts. So a command may claim that something did not happen only for later
times.
"""

from __future__ import annotations

import contextlib
import functools
import glob
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.dead_letters import ENDINGS
from zactor.debug.runlog import OLDER, ROTATED, Event, event_in, own_events, time_ns
from zactor.errors import UserError
from zactor.recording.file import (
    ENDED,
    HEAD_INCARNATION,
    HEAD_PROCESS,
    INPUT,
    INPUT_TAG,
    KIND,
    MAIL,
    SETTLED,
    STAMP,
    TURN,
    EntrySearch,
    NothingRecorded,
    read,
    version_of,
)
from zactor.recording.firstfailure import is_first
from zactor.values.event_names import own_name

VERSIONS_WITHOUT_BOUNDS = ("0.0.", "0.1.", "0.2.", "0.3.")

LAST_RECORDS = 64
"""So many records at the end of a recording are searched for its last turn, and for the stop of an actor."""


class LogStart(NamedTuple):
    """The time of the oldest event in a log that has lost earlier events. `name` is the file's name without
    `.jsonl`.

    `is_sure` is False for the log of an older version, which does not note whether events were dropped.
    """

    name: str
    at_ns: int
    is_sure: bool


def log_starts(folder: Path) -> list[LogStart]:
    """Return the logs of a run whose oldest events were removed, or may have been."""
    found = []
    for older in sorted(folder.glob(f"*{OLDER}")):
        name = older.name.removesuffix(OLDER)
        first = _first_event(older)
        is_sure = own_name(first) == ROTATED
        if is_sure or own_name(_first_event(folder / f"{name}.jsonl")) != ROTATED:
            found.append(LogStart(name, time_ns(first), is_sure))
    return found


def _first_event(path: Path) -> Event:
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # the log may be in the middle of a rotation
        return event_in(file.readline()) or {}
    return {}


class _Life(NamedTuple):
    """A recording of one incarnation of a process."""

    incarnation: int
    from_start: bool
    path: Path


class RecordedTimes:
    """Tells which times the recordings of each process cover, in nanoseconds since 1970."""

    def __init__(self, recordings: Iterable[Path]) -> None:
        self._lives: dict[str, list[_Life]] = {}
        self._unreadable: set[str] = set()  # processes, as the names of their files have them
        for path in recordings:
            try:
                recording = read(path, head_only=True)
            except NothingRecorded:
                continue
            except UserError:  # the command that reads the recording reports the problem
                self._unreadable.add(path.stem.rpartition(".")[0])
            else:
                life = _Life(recording.head[HEAD_INCARNATION], recording.from_start, path)
                self._lives.setdefault(recording.head[HEAD_PROCESS], []).append(life)
        self.first_ns = functools.cache(first_turn_ns)
        self._unrecorded = functools.cache(_unrecorded_end)
        self._is_damaged = functools.cache(lambda path: EntrySearch(path).is_damaged())

    def is_damaged(self, process: str) -> bool:
        """Return whether a recording of a process is damaged, so that it may lack any message."""
        if process.replace("/", ".") in self._unreadable:
            return True
        return any(self._is_damaged(life.path) for life in self._lives.get(process, ()))

    def has_broken_off(self, process: str, at_ns: int) -> bool:
        """Return whether a process still ran at a time, but its recording had stopped, or was cut before that time."""
        paths = (life.path for life in self._lives.get(process, ()) if not is_first(life.path))
        return any(at_ns in self._unrecorded(path) for path in paths)

    def whole_since_ns(self, process: str) -> int:
        """Return the time since which the recordings of a process are complete, or 0 if they cover the whole run."""
        oldest: _Life | None = None
        # An incarnation may have two files: its start, kept for a first failure, and the ring that went on. The ring
        # is looked at first.
        for life in sorted(self._lives.get(process, ()), key=lambda life: (-life.incarnation, life.from_start)):
            if oldest is not None and life.incarnation != oldest.incarnation - 1:
                break
            if not life.from_start:
                return self.first_ns(life.path)
            oldest = life
        return 0 if oldest is None or oldest.incarnation <= 1 else self.first_ns(oldest.path)

    def last_incarnation(self, process: str) -> int:
        """Return the newest incarnation of a process that has a recording, or 0."""
        return max((life.incarnation for life in self._lives.get(process, ())), default=0)

    def restarted_ns(self, process: str) -> int:
        """Return when the recording of a process's last restart begins, or 0 if the process never restarted."""
        if self.last_incarnation(process) <= 1:
            return 0
        return self.first_ns(max(self._lives[process]).path)


def counts_no_mailboxes(folder: Path, process: str) -> bool:
    """Return whether a process ran a zactor before 0.4, which did not log how many messages its mailboxes held."""
    for path in folder.glob(f"{glob.escape(process.replace('/', '.'))}.*.rec"):
        with contextlib.suppress(UserError):  # the command that reads the recording reports the problem
            head = read(path, head_only=True).head
            version = version_of(head)
            if head[HEAD_PROCESS] == process and (not version or version.startswith(VERSIONS_WITHOUT_BOUNDS)):
                return True
    return False


def _unrecorded_end(recording: Path) -> range:
    """Return the times from a recording's last turn to the end of its process, if the recording lacks them."""
    file = EntrySearch(recording)
    entries = [entry for _, entry in file.after(file.before(file.end(), LAST_RECORDS))]
    stamps = (entry[TURN][STAMP] for entry in entries if entry[KIND] in (MAIL, SETTLED, INPUT) and entry[TURN])
    last_ns = max(stamps, default=0) & WALL_MASK
    logged = (time_ns(event) for event in logged_ends(recording.parent, file.head[HEAD_PROCESS]))
    end_ns = min((each for each in logged if each >= last_ns), default=None)
    if any(entry[KIND] == ENDED for entry in entries):
        return range(last_ns, end_ns or 1 << 63)
    has_stopped = any(entry[KIND] == INPUT and entry[INPUT_TAG] == "stop" for entry in entries)
    return range(0) if has_stopped or file.has_end_mark() else range(last_ns, end_ns or 0)


def logged_ends(folder: Path, process: str) -> Iterator[Event]:
    """Yield the events by which a launcher has noted the ends of a process."""
    for path in folder.glob("@launcher*.jsonl"):
        content = path.read_bytes()
        yield from (event for name in ENDINGS for event in own_events(content, name) if event.get("node") == process)


def first_turn_ns(recording: Path) -> int:
    """Return the time of the oldest turn in a recording, or 0 if it has none."""
    with contextlib.suppress(UserError):
        for _, entry in EntrySearch(recording).after((0, 0)):
            if entry[KIND] in (MAIL, SETTLED, INPUT) and entry[TURN] is not None:
                return int(entry[TURN][STAMP] & WALL_MASK)
    return 0
