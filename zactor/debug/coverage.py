"""Finds the times from which the logs and the recordings of a run are complete.

Both drop their oldest parts. A command may say that something did not happen only for the time since then.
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
from zactor.recording.file import HEAD_PROCESS, INPUT, KIND, MAIL, SETTLED, STAMP, TURN, EntrySearch, read
from zactor.values.event_names import own_name

HEAD_INCARNATION, HEAD_VERSION = 3, 5

VERSIONS_WITHOUT_BOUNDS = ("0.0.", "0.1.", "0.2.", "0.3.")


class LogStart(NamedTuple):
    """The oldest event of a log that has lost earlier ones. `name` is that of the file, without `.jsonl`.

    `is_sure` is False for a log of an older version, which left no notice of whether it has dropped anything.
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
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # it may just be renamed
        return event_in(file.readline()) or {}
    return {}


class RecordedTimes:
    """The recordings of each process of a run, as times in nanoseconds since 1970."""

    def __init__(self, recordings: Iterable[Path]) -> None:
        self._lives: dict[str, list[tuple[int, bool, Path]]] = {}  # incarnation, whether from its start, file
        for path in recordings:
            with contextlib.suppress(UserError):  # whoever reads the recording says what is wrong with it
                recording = read(path, head_only=True)
                life = recording.head[HEAD_INCARNATION], recording.from_start, path
                self._lives.setdefault(recording.head[HEAD_PROCESS], []).append(life)
        self._first_ns = functools.cache(first_turn_ns)

    def whole_since_ns(self, process: str) -> int:
        """Return the time since which the recordings of a process lack nothing: 0 if they have the whole run."""
        oldest: tuple[int, Path] | None = None
        # The recording of a first failure has the start of a life, and the ring of that life goes on in another file.
        for incarnation, from_start, path in sorted(self._lives.get(process, ()), key=lambda life: (-life[0], life[1])):
            if oldest is not None and incarnation != oldest[0] - 1:
                break
            if not from_start:
                return self._first_ns(path)
            oldest = incarnation, path
        return 0 if oldest is None or oldest[0] <= 1 else self._first_ns(oldest[1])

    def last_incarnation(self, process: str) -> int:
        """Return the newest incarnation of a process that has a recording, or 0."""
        return max((incarnation for incarnation, _, _ in self._lives.get(process, ())), default=0)

    def restarted_ns(self, process: str) -> int:
        """Return the time at which the recording of a process begins after its last restart; 0 without a restart."""
        if self.last_incarnation(process) <= 1:
            return 0
        _, _, path = max(self._lives[process])
        return self._first_ns(path)


def counts_no_mailboxes(folder: Path, process: str) -> bool:
    """Return whether a recording shows that a process ran a zactor that logged no bound for its mailboxes."""
    for path in folder.glob(f"{glob.escape(process.replace('/', '.'))}.*.rec"):
        with contextlib.suppress(UserError):  # whoever reads the recording says what is wrong with it
            head = read(path, head_only=True).head
            version = head[HEAD_VERSION] if len(head) > HEAD_VERSION else ""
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
