"""Finds the times from which the logs and the recordings of a run are complete.

Logs and recordings drop their oldest parts. So a command may claim that something did not happen only for later
times.
"""

from __future__ import annotations

import contextlib
import functools
import glob
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.runlog import OLDER, ROTATED, Event, event_in, time_ns
from zactor.errors import UserError
from zactor.recording.file import (
    HEAD_INCARNATION,
    HEAD_PROCESS,
    INPUT,
    KIND,
    MAIL,
    SETTLED,
    STAMP,
    TURN,
    EntrySearch,
    read,
    version_of,
)
from zactor.values.event_names import own_name

VERSIONS_WITHOUT_BOUNDS = ("0.0.", "0.1.", "0.2.", "0.3.")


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
        for path in recordings:
            with contextlib.suppress(UserError):  # the command that reads the recording reports the problem
                recording = read(path, head_only=True)
                life = _Life(recording.head[HEAD_INCARNATION], recording.from_start, path)
                self._lives.setdefault(recording.head[HEAD_PROCESS], []).append(life)
        self.first_ns = functools.cache(first_turn_ns)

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


def first_turn_ns(recording: Path) -> int:
    """Return the time of the oldest turn in a recording, or 0 if it has none."""
    with contextlib.suppress(UserError):
        for _, entry in EntrySearch(recording).after((0, 0)):
            if entry[KIND] in (MAIL, SETTLED, INPUT) and entry[TURN] is not None:
                return int(entry[TURN][STAMP] & WALL_MASK)
    return 0
