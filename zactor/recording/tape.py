"""The tape copies records into a mapped segment: in C if `_tape.c` was compiled, else in Python, with the same
bytes.

`file.py` describes a record. The tape writes the record's size last, so a process that dies meanwhile leaves no half
record. The tape refuses a record that has an unblanked `Secret`, or that does not fit.
"""

from __future__ import annotations

import importlib.util
import os
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from zactor.recording.compile import compiled_path
from zactor.system.checksum import crc32c
from zactor.values.secrets.secret import has_secret

HEADER = struct.Struct("@II")  # native byte order, so that a single store writes each field
END = bytes(HEADER.size)
"""The end mark after the last record. Bytes beyond the mark are from an earlier lap of the ring."""

_pack_header = HEADER.pack_into
_checksum = crc32c


class Tape(Protocol):
    """The writer that appends records to a memory-mapped segment of a recording. It exists in C and in Python."""

    at: int
    """The offset of the next record."""

    def move(self, place: Any, at: int, end: int, ordinal: int) -> None:
        """Write into `place` from now on, between the offsets `at` and `end`. `END` must fit after `end`."""

    def close(self) -> None:
        """Release the mapped segment."""

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        """Encode and write a record. Return False and write nothing if the record does not fit, or has a secret."""

    def append(self, head: bytes, frame: bytes) -> bool:
        """Write an encoded record from two parts, to save a copy of the frame. Return False as `keep` does."""


class PythonTape:
    """The writer of a recording's records in Python, for machines without the compiled module."""

    __slots__ = ("_encode", "_end", "_ordinal", "_place", "_size_max", "at")

    def __init__(self, encode: Callable[[Any], bytes], size_max: int) -> None:
        self._encode = encode
        self._size_max = size_max
        self.close()

    def move(self, place: Any, at: int, end: int, ordinal: int) -> None:
        self._place = place
        self.at = at
        self._end = end
        self._ordinal = ordinal

    def close(self) -> None:
        self.move(None, 0, 0, 0)

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        payload = self._encode(entries)
        size = len(payload)
        at = self.at
        end = at + 8 + size
        if end > self._end or size > self._size_max or has_secret(payload):
            return False
        self._place[at + 8 : end + 8] = payload + END
        _pack_header(self._place, at, _checksum(payload, self._ordinal), size)
        self.at = end
        return True

    def append(self, head: bytes, frame: bytes) -> bool:
        at = self.at
        middle = at + 8 + len(head)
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
    """Import the compiled module at `path`. Raises ImportError."""
    spec = importlib.util.spec_from_file_location(f"zactor.recording.{path.name.partition('-')[0]}", path)
    if spec is None or spec.loader is None or not path.exists():
        raise ImportError(f"cannot import the compiled module: there is no {path.name}")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _best() -> tuple[Callable[[Callable[[Any], bytes], int], Tape], str]:
    """Return the `Tape` class that writes recordings: that in C, or else that in Python with the reason why."""
    if os.environ.get("ZACTOR_COMPILED") == "no":
        return PythonTape, "ZACTOR_COMPILED is no"
    try:
        return load(compiled_path()).Tape, ""
    except (ImportError, OSError) as problem:
        return PythonTape, str(problem)


new_tape, not_compiled = _best()
"""`new_tape(encode, size_max)` makes a tape. `not_compiled` says why the tape is in Python, and is empty for C."""
