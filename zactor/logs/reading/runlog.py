"""Merges the log files of a run's processes into one stream of events, also while the files are being written.

Each file is read as a stream, so the first lines of a long log appear at once. Events are ordered by their stamps
(`zactor.clocks.hlc`), so no effect comes before its cause.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, Self

import msgspec

from zactor.clocks.hlc import COUNTER_MASK
from zactor.values.texts.event_names import TRUE_NS, own_name

Event = dict[str, Any]

_decode = msgspec.json.Decoder(Event).decode

RAW_OUTPUT = ".out"
"""The suffix of the file with a process's raw output: the bytes that did not go through Python's streams."""


OLDER = ".older.jsonl"
"""The suffix of the file with the older half of a log."""

ROTATED = "log_rotated"
"""The first event of each file after a rotation. In the older half, this event shows that earlier events are gone.

Its field `events_before` counts the events in all earlier files of the log. A log may lack that field.
"""

BOOKKEEPING = (ROTATED, "messages_held")
"""The events that only tell commands how complete a log is. People are not shown these events."""

IN_ORDER = b"\t"
"""Marks some of the events whose stamp is the highest in their file so far. Stamps fall if a clock is set back."""

_OPENINGS = b"{ " + IN_ORDER  # a space is the mark of a user's event
_BAD_BREAK = re.compile(rb"\n(?:(?<!}\n)|[^{ \t])")

_NOTED = (*BOOKKEEPING, "lines_lost")

_COUNTED_BYTES = 1 << 20
"""Bytes that are read at a time to count the events of a file."""

_TAIL_BYTES = 16 << 10
"""A search from the end of a file first looks so far back, and then doubles the distance."""

_BLOCK_BYTES = 32 << 10
"""Bytes of lines that a filter can refuse together."""

_FIRST_LINE_BYTES = 256
"""The line of `ROTATED` is shorter than this."""


def stamp_of(event: Event) -> int:
    """Return an event's stamp of the hybrid logical clock, or 0 if the event has none."""
    stamp = event.get("hlc", 0)
    return stamp if isinstance(stamp, int) else 0


def time_ns(event: Event) -> int:
    """Return an event's time, in nanoseconds since 1970."""
    return stamp_of(event) & ~COUNTER_MASK


def clock_of(at_ns: int) -> str:
    """Format nanoseconds since 1970 as the local time of day, with milliseconds."""
    return f"{time.strftime('%H:%M:%S', time.localtime(at_ns // 10**9))}.{at_ns // 10**6 % 1000:03d}"


def moment(at_ns: int) -> str:
    """Return a local time as `--since` takes it, with the date unless that is today."""
    day = time.strftime("%Y-%m-%d", time.localtime(at_ns // 10**9))
    return clock_of(at_ns) if day == time.strftime("%Y-%m-%d") else f"{day}T{clock_of(at_ns)}"


def time_text(event: Event) -> str:
    """Return the time of day of an event. For a simulated one, return the true seconds since the start."""
    return f"{true_ns / 1e9:.6f} s" if type(true_ns := event.get(TRUE_NS)) is int else clock_of(time_ns(event))


def events_through(handle: int) -> int:
    """Return the number of events that a log has up to the end of this open file, with those of its earlier files."""
    before = _events_before(handle)
    count = (before or 0) - (0 if before == 0 else 1)  # the line of `ROTATED` is no event
    offset = 0
    while part := os.pread(handle, _COUNTED_BYTES, offset):
        part = part[: part.rfind(b"\n") + 1] or part  # whole lines, unless a single one is longer
        count += part.count(b"\n") - part.count(b'"event":"messages_held"')
        offset += len(part)
    return count


def _events_before(handle: int) -> int | None:
    """Return the number of events that a log has before this open file, or None if the file does not say."""
    first = event_in(os.pread(handle, _FIRST_LINE_BYTES, 0).partition(b"\n")[0]) or {}
    return first.get("events_before") if own_name(first) == ROTATED else 0


class MissedEvents(NamedTuple):
    """Events that a rotation has removed from the log `name` before they were read. `number` is None if unknown."""

    name: str
    number: int | None


class RunLog:
    """Reads all log files in a run's folder, within a `with`. A file that is rotated meanwhile is read to its end."""

    def __init__(self, folder: Path, *, has_bookkeeping: bool = False) -> None:
        self._folder = folder
        self._left_out = () if has_bookkeeping else BOOKKEEPING
        self._tails: dict[int, _Tail] = {}  # by inode, since names change
        self._newest: dict[str, _Tail] = {}  # by log: the last file that `missed` has seen
        self._has_looked = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for tail in self._tails.values():
            tail.file.close()

    def read(self, *, is_last: bool = False, may_fit: Callable[[bytes], object] | None = None) -> Iterator[Event]:
        """Yield the events so far, oldest first. A further call yields the events that were written since.

        With `is_last`, printed text without a newline counts as an event too. A line that `may_fit` refuses is not
        decoded. `may_fit` also gets blocks of lines, and must accept a block if it accepts one of these lines.
        """
        for number, tail in list(self._tails.items()):
            if not tail.is_new and tail is not self._newest[tail.log_name] and tail.is_done():
                self._tails.pop(number).file.close()  # a follower's open files would keep their space on the disk
        # The older half comes first, since its last stamp may equal the first stamp of the new file.
        for path in sorted(self._folder.glob("*.jsonl"), key=lambda path: (".older." not in path.name, path.name)):
            try:
                file = path.open("rb")
            except FileNotFoundError:  # the file has just been rotated
                continue
            number = os.fstat(file.fileno()).st_ino
            if number in self._tails:
                file.close()
            else:
                self._tails[number] = _Tail(path.name, file, self._left_out)  # stays open, so its inode is not reused
        return heapq.merge(*(tail.read(is_last, may_fit) for tail in self._tails.values()), key=stamp_of)

    def skip(self, is_enough: Callable[[Iterator[Event]], bool], share: float = 1.0) -> None:
        """Pass over the older lines of each file, if `is_enough` holds for the events from an `IN_ORDER` on.

        Call this before the first `read`. At most this `share` of a file is tried, from its end.
        """
        self.read()  # opens the files
        for tail in self._tails.values():
            if not tail.log_name.endswith(".out"):  # this log has two writers, which know only their own stamps
                tail.skip(is_enough, share)

    def missed(self) -> list[MissedEvents]:
        """Return the gaps before the files that the last `read` has opened.

        A follower calls this after each `read`, before it takes the events. What a log had lost before the first
        `read` is no gap.
        """
        found = []
        for tail in self._tails.values():
            if tail.is_new:
                tail.is_new = False
                before = self._newest.get(tail.log_name)
                self._newest[tail.log_name] = tail
                if self._has_looked and (number := tail.events_since(before)) != 0:
                    found.append(MissedEvents(tail.log_name, number))
        self._has_looked = True
        return found

    def unfinished(self) -> list[str]:
        """Return the names of the files that end in the middle of a line."""
        return [tail.name for tail in self._tails.values() if tail.rest]

    def with_holes(self) -> list[str]:
        """Return the names of the logs that had a damaged line so far, or that report lost lines."""
        return sorted({tail.log_name for tail in self._tails.values() if tail.has_holes})


class _Tail:
    """An open log file. Each `read` continues where the previous call ended."""

    def __init__(self, name: str, file: BinaryIO, left_out: tuple[str, ...]) -> None:
        self.name = name
        self.log_name = log_name_of(name)
        self.file = file
        self.is_new = True
        self.rest = b""  # the beginning of a line
        self.has_holes = False
        self._left_out = left_out
        self._stamp = 0

    def events_since(self, before: _Tail | None) -> int | None:
        """Return the number of events between the end of an earlier file and this one, or None if it is unknown."""
        count = _events_before(self.file.fileno())
        if count is None:  # only if the file was rotated unseen can the one before it be gone
            return None if self.name.endswith(OLDER) else 0
        return max(0, count - (events_through(before.file.fileno()) if before and count else 0))

    def is_done(self) -> bool:
        """Return whether the file is removed, and was read to its end."""
        status = os.fstat(self.file.fileno())
        return not status.st_nlink and self.file.tell() >= status.st_size

    def skip(self, is_enough: Callable[[Iterator[Event]], bool], share: float = 1.0, mark: bytes = IN_ORDER) -> None:
        """Do `RunLog.skip` for this file. The first line that is kept has the `mark`."""
        start = self.file.tell()
        size = os.fstat(self.file.fileno()).st_size
        back = _TAIL_BYTES
        while back < share * (size - start):
            self.file.seek(size - back)
            place = size - back + len(self.file.readline())  # behind the rest of a line
            before, found, _ = self.file.read(_BLOCK_BYTES).partition(mark)
            place = self.file.seek(place + before.rfind(b"\n") + 1)
            if found and is_enough(_Tail(self.name, self.file, self._left_out).read(False, None)):
                start = place
                break
            back *= 2
        self.file.seek(start)

    def _lines_that_may_fit(self, may_fit: Callable[[bytes], object]) -> Iterator[bytes]:
        while lines := self.file.readlines(_BLOCK_BYTES):
            block = b"".join(lines)
            if self.rest or not _is_sound(block):
                yield from (line for line in lines if self.rest or may_fit(line) or not _is_sound(line))
            elif may_fit(block):
                yield from filter(may_fit, lines)

    def read(self, is_last: bool, may_fit: Callable[[bytes], object] | None) -> Iterator[Event]:
        if os.fstat(self.file.fileno()).st_size < self.file.tell():  # another program has truncated the file
            self.file.seek(0)
            self.rest = b""
        for line in self.file if may_fit is None else self._lines_that_may_fit(may_fit):
            whole = self.rest + line
            if not line.endswith(b"\n"):
                self.rest = whole
                continue
            self.rest = b""
            event = event_in(whole)
            if not event:  # an unreadable line has no time, so it gets the stamp of the previous line
                self.has_holes = True
                yield {"level": "error", "hlc": self._stamp, "event": "unreadable_line", "file": self.name}
                # A loss of power leaves zeros in the place of lines. The next line follows them at once.
                if b"\0" not in whole or not (event := event_in(whole.rpartition(b"\0")[2])):
                    continue
            self._stamp = stamp_of(event) or self._stamp
            if event.get("event") in _NOTED:
                self.has_holes |= own_name(event) == "lines_lost"
                if own_name(event) in self._left_out:
                    continue
            yield event
        if is_last and self.rest and (unfinished := event_in(self.rest)) is not None:
            self.rest = b""
            yield unfinished


def _is_sound(lines: bytes) -> bool:
    """Return whether lines look whole, and report no lost lines. A filter may pass over no other lines."""
    is_whole = lines[0] in _OPENINGS and lines.endswith(b"\n") and not _BAD_BREAK.search(lines)
    return is_whole and b'"lines_lost"' not in lines


def begin_before(since_ns: int, events: Iterator[Event]) -> bool:
    """Return whether the first of a file's events is older than a time. Then no earlier event is needed."""
    return 0 < time_ns(next(events, {})) < since_ns


def event_in(line: bytes) -> Event | None:
    """Decode a log line. A line that is cut off within its last text is completed. Return None if it is unreadable."""
    try:
        return _decode(line)
    except (msgspec.MsgspecError, UnicodeError):
        pass
    try:
        return _decode(line.rstrip(b"\n") + b'"}')
    except (msgspec.MsgspecError, UnicodeError):
        return None


def log_name_of(file_name: str) -> str:
    """Return the name of the log to which a file belongs, whichever half it is."""
    return file_name.removesuffix(".jsonl").removesuffix(".older")


def log_since(path: Path, since_ns: int) -> Iterator[bytes]:
    """Yield the end of a log file in blocks of lines, with at least those since a time. The file may be gone."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        _Tail(path.name, file, ()).skip(partial(begin_before, since_ns), mark=b"{")
        while block := file.read(_BLOCK_BYTES):
            yield block + file.readline()


def highest_stamp(handle: int) -> int:
    """Return the highest stamp in an open log file."""
    with open(handle, "rb", closefd=False) as file:
        tail = _Tail("", file, ())
        tail.skip(any)
        return max(map(stamp_of, tail.read(True, None)), default=0)


def events_with(content: bytes, needle: bytes) -> Iterator[Event]:
    """Yield the events of a log whose lines contain `needle`. Other lines are not decoded."""
    at = content.find(needle)
    while at >= 0:
        end = content.find(b"\n", at)
        if end < 0:
            return  # the line is still being written
        try:
            yield msgspec.json.decode(content[content.rfind(b"\n", 0, at) + 1 : end])
        except msgspec.MsgspecError:
            pass
        at = content.find(needle, end)


def own_events(content: bytes, name: str) -> Iterator[Event]:
    """Yield the events of a log that have this name, without users' events of the same name."""
    return (event for event in events_with(content, f'"event":"{name}"'.encode()) if own_name(event) == name)
