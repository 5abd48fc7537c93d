"""Reads the events of a run's log that `zactor why` needs, at a cost that does not grow with the run.

Each log is searched from its end, and only the lines that matter are decoded. All logs share one budget of bytes.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import re
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path

from zactor.logs.reading.runlog import OLDER, Event, event_in, stamp_of, time_ns
from zactor.values.texts.event_names import own_name

BUDGET_BYTES = 96 << 20
BLOCK_BYTES = 256 << 10

EVENTS_MAX = 1000
"""The most events of one name that are taken from one log. The events of the node in question are counted apart."""

_NAME = re.compile(rb'"event":"([^"]*)"')
_TORN_END = re.compile(rb"\n(?<!}\n)")


class LogExcerpt:
    """The newest warnings, errors, and events with one of some `names`, oldest first.

    The logs of the processes in `whole` are read in addition to the budget. `node` is the node in question.
    """

    def __init__(self, folder: Path, names: Collection[str], node: str = "", whole: Collection[str] = ()) -> None:
        # Matches `"level":"w` and `"event":"NAME"`. Their common letter lets the search skip most bytes.
        self._wanted = re.compile(rf'v(?:el":"[we]|ent":"(?:{"|".join(names)}|lines_lost)")'.encode())
        self._node = f'"node":"{node}'.encode()
        self._holes: set[str] = set()
        self.unread: dict[str, int] = {}
        """By log: the time before which it was not read."""
        logs = _logs_in(folder)
        left_bytes = BUDGET_BYTES
        found = []
        for index, (name, size) in enumerate(logs):
            if not (name.startswith("@launcher") or name in (each.replace("/", ".") for each in whole)):
                size = min(size, left_bytes // (len(logs) - index))
                left_bytes -= size
            found.append(list(self._newest_first(folder, name, size))[::-1])
        self.events = list(heapq.merge(*found, key=stamp_of))

    def with_holes(self) -> list[str]:
        """Return the names of the logs that have a damaged line, or that report lost lines."""
        return sorted(self._holes)

    def _newest_first(self, folder: Path, log: str, budget_bytes: int) -> Iterator[Event]:
        counts: Counter[tuple[bytes, bool]] = Counter()
        newer = b""
        for block in _blocks_back(folder, log):
            if budget_bytes <= 0 and newer:
                self.unread[log] = time_ns(event_in(newer.partition(b"\n")[0]) or {})
                return
            budget_bytes -= len(block)
            newer = block
            if b"\0" in block or _TORN_END.search(block):
                self._holes.add(log)
            for line in reversed(self._lines_in(block)):
                name = _NAME.search(line)
                alike = (name[1] if name else b"", self._node in line)
                counts[alike] += 1
                # A loss of power leaves zeros in the place of lines. The next line follows them at once.
                if counts[alike] <= EVENTS_MAX and (event := event_in(line.rpartition(b"\0")[2])):
                    if own_name(event) == "lines_lost":
                        self._holes.add(log)
                    yield event

    def _lines_in(self, block: bytes) -> list[bytes]:
        lines = []
        end = 0
        while found := self._wanted.search(block, end):
            end = block.find(b"\n", found.end()) + 1 or len(block)
            lines.append(block[block.rfind(b"\n", 0, found.start()) + 1 : end])
        return lines


def _logs_in(folder: Path) -> list[tuple[str, int]]:
    """Return the name and the size of each log, the smallest first. So a small log leaves its share to the others."""
    sizes: Counter[str] = Counter()
    for path in sorted(folder.glob("*.jsonl")):
        with contextlib.suppress(FileNotFoundError):  # the log has just been rotated
            sizes[path.name.removesuffix(OLDER).removesuffix(".jsonl")] += path.stat().st_size
    return sorted(sizes.items(), key=lambda pair: pair[1])


def _blocks_back(folder: Path, log: str) -> Iterator[bytes]:
    """Yield a log in blocks of whole lines, the newest block first."""
    newer = None
    for path in (folder / f"{log}.jsonl", folder / f"{log}{OLDER}"):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            status = os.fstat(file.fileno())
            end = 0 if status.st_ino == newer else status.st_size  # a rotation may have renamed the file meanwhile
            newer = status.st_ino
            rest = b""  # the end of a line that begins in an older block
            while end:
                start = max(0, end - BLOCK_BYTES)
                block = os.pread(file.fileno(), end - start, start) + rest
                cut = (block.find(b"\n") + 1 or len(block)) if start else 0
                rest = block[:cut]
                end = start
                if cut < len(block):
                    yield block[cut:]
