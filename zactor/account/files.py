"""Carries the records of a real process to the account of `zactor chaos`, by a file for each incarnation.

A record is written at once, since the process may be killed at any moment.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import msgspec

from zactor.account.witness import Life, Record
from zactor.values.input.words import encode

RECORDS_MAX = 1000
"""The most troubles of one kind that a process writes. A handler may fail in an endless loop."""

_CLOSED = b"closed\n"
"""The last line of a process that has ended in order. A crash, a signal and `os._exit` leave none."""


def account_file(folder: Path, stem: str, incarnation: int) -> Path:
    """Return the file of an incarnation, in the folder of a run."""
    return folder / f"{stem}.{incarnation}.account"


class AccountFile:
    """Appends the records of one process to a file, from any thread."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        self._counts: Counter[str] = Counter()
        self._lock = threading.Lock()

    def note(self, record: Record) -> None:
        """Write a record, unless there are too many of its kind."""
        if not isinstance(record, Life):
            self._counts[record.trouble.kind] += 1
            if self._counts[record.trouble.kind] > RECORDS_MAX:
                return
        self._write(encode(record) + b"\n")

    def close(self) -> None:
        """Note that the process ends in order."""
        self._write(_CLOSED)
        with self._lock:
            os.close(self._descriptor)
            self._descriptor = -1

    def _write(self, line: bytes) -> None:
        with self._lock, contextlib.suppress(OSError):  # the disk is full, or a thread outlives the process's end
            os.write(self._descriptor, line)


def records_in(path: Path) -> Iterator[Record]:
    """Yield the records of a file. The last line of a killed process may be cut off."""
    for line in path.read_bytes().splitlines():
        with contextlib.suppress(msgspec.DecodeError):
            yield msgspec.json.decode(line, type=Record)


def has_ended_in_order(path: Path) -> bool:
    """Return whether the process of a file has closed it."""
    return path.exists() and path.read_bytes().endswith(_CLOSED)
