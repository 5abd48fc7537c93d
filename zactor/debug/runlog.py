"""The log of a run: what its processes wrote, in one order, and while they write it.

Each file is read as a stream, so a log of any length is shown from its first line at once. The order is that of the
stamps (`zactor.clocks.hlc`), in which no effect comes before its cause.
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Self

import msgspec

from zactor.clocks.hlc import COUNTER_MASK
from zactor.values.event_names import own_name

Event = dict[str, Any]

_decode = msgspec.json.Decoder(Event).decode


OLDER = ".older.jsonl"
"""The end of the name of the older half of a log."""

ROTATED = "log_rotated"
"""The first event of each file but the very first. In the older half it shows that earlier events are gone."""

BOOKKEEPING = (ROTATED, "messages_held")
"""Events that only tell commands what they can know. People are not shown these events."""

_OPENING, _CLOSING = b"{}"

_NOTED = (*BOOKKEEPING, "lines_lost")


def stamp_of(event: Event) -> int:
    """An event's place in the order; 0 when it has none."""
    stamp = event.get("hlc", 0)
    return stamp if isinstance(stamp, int) else 0


def time_ns(event: Event) -> int:
    """An event's time, in nanoseconds since 1970."""
    return stamp_of(event) & ~COUNTER_MASK


class RunLog:
    """All files of a run's folder, within a `with`. A file that is put aside for a new one is read to its end."""

    def __init__(self, folder: Path, *, has_bookkeeping: bool = False) -> None:
        self._folder = folder
        self._left_out = () if has_bookkeeping else BOOKKEEPING
        self._tails: dict[int, _Tail] = {}  # by inode, since names change

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for tail in self._tails.values():
            tail.file.close()

    def read(self, *, is_last: bool = False, may_fit: Callable[[bytes], object] | None = None) -> Iterator[Event]:
        """The events so far, oldest first; a second call has those that came since.

        With `is_last`, text that was printed without a line's end is an event, too. Lines that `may_fit` refuses are
        not decoded.
        """
        # The rotated file comes first: the last stamp there may be the first one of the new file, too.
        for path in sorted(self._folder.glob("*.jsonl"), key=lambda path: (".older." not in path.name, path.name)):
            try:
                file = path.open("rb")
            except FileNotFoundError:  # it has just been put aside
                continue
            number = os.fstat(file.fileno()).st_ino
            if number in self._tails:
                file.close()
            else:
                self._tails[number] = _Tail(path.name, file, self._left_out)
        return heapq.merge(*(tail.read(is_last, may_fit) for tail in self._tails.values()), key=stamp_of)

    def unfinished(self) -> list[str]:
        """The files that end within a line."""
        return [tail.name for tail in self._tails.values() if tail.rest]

    def with_holes(self) -> list[str]:
        """The logs in which lines that were read so far are damaged, or say that others were not written."""
        names = {tail.name.removesuffix(".jsonl") for tail in self._tails.values() if tail.has_holes}
        return sorted({name.removesuffix(".older") for name in names})


class _Tail:
    """A file, read from where the last look ended."""

    def __init__(self, name: str, file: BinaryIO, left_out: tuple[str, ...]) -> None:
        self.name = name
        self.file = file
        self.rest = b""  # the beginning of a line
        self.has_holes = False
        self._left_out = left_out
        self._stamp = 0

    def read(self, is_last: bool, may_fit: Callable[[bytes], object] | None) -> Iterator[Event]:
        if os.fstat(self.file.fileno()).st_size < self.file.tell():  # another program has emptied it
            self.file.seek(0)
            self.rest = b""
        for line in self.file:
            whole = self.rest + line
            if not line.endswith(b"\n"):
                self.rest = whole
                break
            self.rest = b""
            if may_fit is not None and not may_fit(whole):
                # The signs of a hole are never passed over.
                is_sound = whole[0] == _OPENING and whole[-2] == _CLOSING and b'"lines_lost"' not in whole
                if is_sound:
                    continue
            event = event_in(whole)
            if not event:  # it has no time, and goes after the line before it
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


def event_in(line: bytes) -> Event | None:
    """The event in a line, also in one that ends within what was printed; None if there is none."""
    try:
        return _decode(line)
    except (msgspec.MsgspecError, UnicodeError):
        pass
    try:
        return _decode(line.rstrip(b"\n") + b'"}')
    except (msgspec.MsgspecError, UnicodeError):
        return None
