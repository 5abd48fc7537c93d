"""Writes records into a mapped segment: in C where `_tape.c` was compiled, else in Python. Both write the same bytes.

A record is its checksum, which begins with its segment's ordinal, its size, and its payload; 8 zeros stand behind the
last one. The size comes last into the file: a process that dies before that leaves the end where it was. A record
with a `Secret` that is not blanked is refused, like one for which there is no room.
"""

from __future__ import annotations

import importlib.util
import os
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

import crc32c

from zactor.recording.compile import compiled_path
from zactor.values.secret import has_secret

HEADER = struct.Struct("@II")  # as the machine has it, so that each of the two is written at once
END = bytes(HEADER.size)
"""Written after each record. What stands beyond it is of an earlier lap: its checksums began with another ordinal."""

_pack_header = HEADER.pack_into
_checksum = crc32c.crc32c


class Tape(Protocol):
    """The place for the next records."""

    at: int
    """Where the next record begins."""

    def move(self, place: Any, at: int, end: int, ordinal: int) -> None:
        """Write on in a mapped place, from one byte to another, behind which there is room for `END`."""

    def close(self) -> None:
        """Let go of the place."""

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        """Write a record of these entries. False: nothing was written, since it is too long or there is no room."""

    def append(self, head: bytes, frame: bytes) -> bool:
        """Write a record that is encoded, in two parts. False: there is no room."""


class PythonTape:
    """The tape that works everywhere."""

    __slots__ = ("_encode", "_end", "_ordinal", "_place", "_size_max", "at")

    def __init__(self, encode: Callable[[Any], bytes], size_max: int) -> None:
        self._encode = encode
        self._size_max = size_max
        self.close()

    def move(self, place: Any, at: int, end: int, ordinal: int) -> None:
        """Write on there."""
        self._place, self.at, self._end, self._ordinal = place, at, end, ordinal

    def close(self) -> None:
        """Let go of the place."""
        self.move(None, 0, 0, 0)

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        """Write a record of these entries, or nothing. Raises what `encode` does."""
        payload = self._encode(entries)
        size, at = len(payload), self.at
        end = at + 8 + size
        if end > self._end or size > self._size_max or has_secret(payload):
            return False
        self._place[at + 8 : end + 8] = payload + END
        _pack_header(self._place, at, _checksum(payload, self._ordinal), size)
        self.at = end
        return True

    def append(self, head: bytes, frame: bytes) -> bool:
        """Write a record that is encoded, in two parts: so a frame is copied once."""
        at, middle = self.at, self.at + 8 + len(head)
        end = middle + len(frame)
        if end > self._end or has_secret(head) or has_secret(frame):
            return False
        self._place[at + 8 : middle] = head
        self._place[middle:end] = frame
        self._place[end : end + 8] = END
        _pack_header(self._place, at, _checksum(frame, _checksum(head, self._ordinal)), end - at - 8)
        self.at = end
        return True


def load(path: Path) -> Any:
    """The compiled module in that file. Raises ImportError."""
    spec = importlib.util.spec_from_file_location(f"zactor.recording.{path.name.partition('-')[0]}", path)
    if spec is None or spec.loader is None or not path.exists():
        raise ImportError(f"there is no {path.name}")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _best() -> tuple[Callable[[Callable[[Any], bytes], int], Tape], str]:
    """The fastest tape that there is here, and why it is not the one in C."""
    if os.environ.get("ZACTOR_COMPILED") == "no":
        return PythonTape, "ZACTOR_COMPILED is no"
    try:
        return load(compiled_path()).Tape, ""
    except (ImportError, OSError) as problem:
        return PythonTape, str(problem)


new_tape, not_compiled = _best()
"""`new_tape(encode, size_max)` makes a tape. `not_compiled` says why that is the one in Python, or is empty."""
