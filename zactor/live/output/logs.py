"""The log of one process: JSON lines, collected during a pass and written with one write at its end.

Times are integers; the commands that show the log format them. A log that cannot be written never stops a process.
"""

from __future__ import annotations

import contextlib
import os
import stat
import threading
import time
from pathlib import Path
from typing import Any

import msgspec

from zactor.clocks import hlc
from zactor.logs.reading.runlog import IN_ORDER, OLDER, ROTATED, events_through, highest_stamp
from zactor.values.input.words import lenient, plain_or
from zactor.values.secrets.masking import masked_line, masked_text
from zactor.values.texts.event_names import PRINTED as PRINTED
from zactor.values.texts.text import readable

_strict = msgspec.json.Encoder(enc_hook=plain_or(repr)).encode
_encode = lenient(_strict)

PENDING_BYTES_MAX = 1 << 20
"""When the waiting events exceed this size, they are written before the end of the pass."""

LOG_BYTES = 56 << 20
"""Largest size of a process's log in a run. A file of half this size is rotated, and replaces the older file."""

OUTPUT_BYTES = 8 << 20
"""Largest size of the log of output that does not pass through Python. Both logs together are 64 MiB a process."""

NEWLINE = ord("\n")

USER_MARK = b" "
"""Begins the line of an event that a user's code has logged, unless the console has it already.

The launcher shows these events on its terminal. The mark is white space, so all readers of JSON get the same event.
"""

IN_ORDER_BYTES = 8 << 10
"""Bytes from one event with the mark `IN_ORDER` to the next."""

TEXT_LENGTH_MAX = 1 << 16
"""Most characters of one printed event. A longer line continues in the next event."""

FREE_BYTES_MIN = 64 << 20
"""Logging pauses below this free space. Recordings stop earlier, and the rest is left for state."""

LOOK_BYTES = 1 << 20
"""Bytes written between two checks of the free space."""

NEARLY_FULL = "the disk is nearly full, so nothing is logged until it has space again"
DISPLACED = "another program has emptied, moved or removed the file"


class Lines:
    """Writes a log file, one JSON event a line. Events that do not fit on the disk are counted, and the count is logged
    later.

    The event of a printed line may end within its text, if the process was killed there.
    """

    def __init__(self, path: Path, budget_bytes: int = LOG_BYTES) -> None:
        self._path = path
        self._size_max = budget_bytes // 2
        self._lock = threading.RLock()  # any thread may print
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._stamp = 0  # time of the last event, for the event that reports losses
        self.read_at = 0
        """The stamp of the last event that read the clock. No later event is stamped earlier."""
        self._speaker: tuple[str, str] | None = None  # the node and level whose line is not complete
        self._spoken = 0  # the length of that line so far
        self.lost = 0
        self._is_paused = False  # the log says that the disk is nearly full
        self.standing: dict[str, dict[str, Any]] = {}
        """Events that stay valid until the next event of the same name. Each new file repeats them."""
        self._open()
        self._highest = highest_stamp(self._handle) if self._size else 0  # no stamp in the file is higher
        end = os.pread(self._handle, 1, self._size - 1) if self._size else b"\n"
        self._is_whole = end == b"\n"  # the file ends with a complete line
        self._is_torn = not self._is_whole  # the last line is incomplete, and will not be continued

    def _open(self) -> None:
        self._handle = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        self._size = os.fstat(self._handle).st_size
        self._unseen = LOOK_BYTES  # bytes since the last check of the free space
        self._mark_at = self._size + IN_ORDER_BYTES

    def add(self, event: dict[str, Any], mark: bytes = b"") -> None:
        """Keep an event for the next write. A value that JSON cannot represent is logged as text."""
        if self.read_at and event["hlc"].__class__ is int and event["hlc"] < self.read_at:
            event["hlc"] = self.read_at
        try:
            line = _strict(event)
            known_nulls = 1 if event.get("cause", "") is None else 0
            if line.count(b"null") > known_nulls:  # a null may stand for NaN or infinity
                line = _encode(event)
        except Exception:
            line = _encode_anyhow(event)
        line = masked_line(line)
        with self._lock:
            if self._speaker is not None:
                self._end_text(goes_on=True)
            self._stamp = event.get("hlc", 0)
            self._keep(mark + self._marked(line) + b"\n")

    def _marked(self, line: bytes) -> bytes:
        """Return the line of the newest event, with the mark `IN_ORDER` if that is due and true."""
        if self._stamp.__class__ is int and self._stamp >= self._highest:
            self._highest = self._stamp
            if self._size + self._pending_bytes >= self._mark_at:
                self._mark_at = self._size + self._pending_bytes + IN_ORDER_BYTES
                return IN_ORDER + line
        return line

    def say(self, event: dict[str, Any], text: str) -> None:
        """Write printed text at once, an event for each line, since the process may be killed right after.

        An unfinished line continues with the next text of the same node and level. Only the closing bytes of an event
        wait for the next write. That halves the cost of a `print`, and readers accept an event without them.
        """
        speaker = (event["node"], event["level"])
        text = masked_text(text)
        with self._lock:
            if self._speaker is not None and self._speaker != speaker:
                self._end_text(goes_on=True)
            self._stamp = event["hlc"]
            if text == "\n" and self._speaker is not None:
                self._end_text()
                return
            first, *others = text.split("\n") if "\n" in text else (text,)
            self._speak(speaker, event, first)
            for line in others:
                if self._speaker is None:
                    self._begin_text(speaker, event)
                self._end_text()
                if line:
                    self._speak(speaker, event, line)
            self.flush()

    def _speak(self, speaker: tuple[str, str], event: dict[str, Any], text: str) -> None:
        begin = 0
        while begin < len(text):
            if self._speaker is None:
                self._begin_text(speaker, event)
            part = text[begin : begin + TEXT_LENGTH_MAX - self._spoken]
            self._keep(_encode(part)[1:-1])
            begin += len(part)
            self._spoken += len(part)
            if self._spoken == TEXT_LENGTH_MAX:
                self._end_text(goes_on=True)

    def _begin_text(self, speaker: tuple[str, str], event: dict[str, Any]) -> None:
        self._speaker = speaker
        self._spoken = 0
        self._pending.append(self._marked(_strict(event))[:-1] + b',"text":"')

    def _end_text(self, goes_on: bool = False) -> None:
        self._speaker = None
        self._keep(b'","goes_on":true}\n' if goes_on else b'"}\n')

    def _keep(self, part: bytes) -> None:
        self._pending.append(part)
        self._pending_bytes += len(part)
        if self._pending_bytes > PENDING_BYTES_MAX and part[-1] == NEWLINE:  # else the file could not be rotated
            self.flush()

    def flush(self) -> None:
        """Write the waiting events. Count the lines that cannot be written."""
        if not self._pending:
            return
        with self._lock:
            whole = text = b"".join(self._pending)
            self._pending = []
            self._pending_bytes = 0
            if self._is_torn or self.lost:
                whole = self._notice() + text
            done = self._write(whole)
            if done:
                self._is_whole = whole[done - 1] == NEWLINE
                self._size += done
                self._unseen += done
            if done == len(whole):
                self._is_torn = False
                self.lost = 0
            else:
                self._is_torn = not self._is_whole
                self._speaker = None  # the open event is torn, so further text begins a new event
                self.lost += min(whole.count(b"\n", done), text.count(b"\n"))  # the notice is no lost line
            if self._size > self._size_max and self._is_whole:
                self._rotate()

    def _notice(self) -> bytes:
        """Return the bytes that end a torn line and report the count of lost lines."""
        notice = b"\n" if self._is_torn else b""
        if self.lost:
            event = {"level": "error", "hlc": self._stamp, "event": "lines_lost", "count": self.lost}
            notice += _encode(event) + b"\n"
        return notice

    def _write(self, whole: bytes) -> int:
        """Append to the file, unless the disk is nearly full. Return the bytes written, and raise no write error."""
        if self._unseen >= LOOK_BYTES:
            if not self._has_free_space():
                if not self._is_paused:
                    self._note_pause()
                return 0
            self._unseen = 0  # only here: while the disk is nearly full, each write checks again
        self._is_paused = False
        done = 0
        try:
            done = os.write(self._handle, whole)
            while done < len(whole):
                done += os.write(self._handle, whole[done:])
        except OSError:
            pass  # the caller counts the missing bytes
        return done

    def _note_pause(self) -> None:
        """Write a last event into the reserved space, so that readers know that the log is incomplete."""
        self._is_paused = True
        notice = (b"" if self._is_whole else b"\n") + _encode(self._gap(NEARLY_FULL)) + b"\n"
        with contextlib.suppress(OSError):  # the disk is quite full; the count follows when it has space again
            done = os.write(self._handle, notice)
            self._size += done
            self._is_whole = done == len(notice)

    def _gap(self, because: str) -> dict[str, Any]:
        stamp = self._stamp or hlc.from_wall(time.time_ns())
        self._highest = max(self._highest, stamp)
        return {"level": "error", "hlc": stamp, "event": "lines_lost", "because": because}

    def _has_free_space(self) -> bool:
        status = os.fstatvfs(self._handle)
        # Special files such as /dev/null have no free space of their own.
        return not status.f_blocks or status.f_bavail * status.f_frsize >= FREE_BYTES_MIN

    def check_file(self) -> None:
        """Reopen the log if another program, such as logrotate, has emptied, moved or removed the file.

        The new file says that lines are missing, so that no command takes the rest for the whole. The count of lines
        that could not be written is logged first.
        """
        with self._lock, contextlib.suppress(OSError):  # without its folder, the next check tries again
            if self.lost:  # the disk may have space again, for the count
                self._pending.append(b"")  # `flush` does nothing for an empty list
                self.flush()
            own = os.fstat(self._handle)
            is_there = self._path.exists() and os.path.samestat(own, self._path.stat())
            if not stat.S_ISREG(own.st_mode) or (is_there and own.st_size >= self._size):
                return
            if self._speaker is not None:
                self._end_text(goes_on=True)
            self.flush()
            displaced = self._handle
            self._open()
            os.close(displaced)
            notice = self._gap(DISPLACED)
            for event in (notice, *self.standing.values()):
                self._keep(_encode(event | {"hlc": notice["hlc"]}) + b"\n")
            self.flush()

    def _rotate(self) -> None:
        """Begin a new file. The present file replaces the older half of the log, whose events are lost."""
        try:
            events_before = events_through(self._handle)
            self._path.rename(self._path.with_name(self._path.stem + OLDER))
            full = self._handle
            self._open()
            os.close(full)
        except OSError:
            self._size = 0  # continue in the present file, and retry later
            return
        events = [{"level": "info", "event": ROTATED, "events_before": events_before}, *self.standing.values()]
        notice = b"".join(_encode(event | {"hlc": self._stamp}) + b"\n" for event in events)
        done = self._write(notice)
        self._size += done
        if 0 < done < len(notice):
            self._is_whole = False
            self._is_torn = True

    def close(self) -> None:
        """Write the waiting events, and close the file."""
        with self._lock:
            if self._speaker is not None:
                self._end_text()
            self.flush()
            self.check_file()
            os.close(self._handle)
            self._handle = -1  # a thread that still prints must not write to another file


def as_logged(event: dict[str, Any]) -> dict[str, Any]:
    """Return an event as a reader of the log would find it."""
    found: dict[str, Any] = msgspec.json.decode(masked_line(_encode_anyhow(event)))
    return found


def _encode_anyhow(event: dict[str, Any]) -> bytes:
    try:
        return _encode(event)
    except Exception:  # a list that contains itself, or an object whose repr fails
        return _encode({key: _value_or_text(value) for key, value in event.items()})


def _value_or_text(value: Any) -> Any:
    with contextlib.suppress(Exception):  # then its text follows
        _encode(value)
        return value
    try:
        return readable(str(value))
    except Exception as problem:
        return f"a {type(value).__name__} whose str() raised {type(problem).__name__}"
