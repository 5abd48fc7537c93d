"""The vital signs of a process on disk: the file `PROCESS.vitals` in a run's folder, a ring of the newest samples.

Each slot of the ring has a checksum, a size, and one sample as msgpack, by the names of the fields. So a reader skips a
slot that is half written. All incarnations of a process share the ring. `zactor.live.monitoring.vitals` takes the
samples.
"""

from __future__ import annotations

import contextlib
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

import msgspec

SUFFIX = ".vitals"

EVERY_S = 5.0
"""Seconds between two samples. An idle process has cold caches, so a sample takes about 0.2 ms."""

SLOTS = 128
"""The samples in a ring. They cover ten minutes."""

SLOT_BYTES = 1024
_HEAD = struct.Struct("<IH")


class AttributeLength(msgspec.Struct, frozen=True, array_like=True):
    """The length of a container of an actor. A `name` in brackets is a queue of the kernel, such as `(mailbox)`."""

    actor: str
    name: str
    length: int


class VitalSigns(msgspec.Struct, frozen=True, kw_only=True):
    """One sample of a process. Times of CPU are totals since the incarnation began. None means unknown."""

    process: str
    incarnation: int
    wall_ns: int
    cpu_ns: int
    loop_cpu_ns: int | None = None
    """The part of `cpu_ns` that the thread of the handlers has used."""
    memory_bytes: int | None = None
    files: int | None = None
    files_max: int | None = None
    threads: int | None = None
    disk_free_bytes: int | None = None
    disk_bytes: int | None = None
    busy_ns: dict[str, int] = {}
    """For the busiest nodes, the time in their turns since the sample before."""
    longest: tuple[AttributeLength, ...] = ()
    """The longest containers of the process's actors, the longest first."""


class _Slot(msgspec.Struct, array_like=True):
    number: int  # counts the samples of a ring, since a clock may be set back
    signs: VitalSigns


def vitals_in(run: Path) -> dict[str, list[VitalSigns]]:
    """Return the samples of each process of a run, oldest first. A process may have none."""
    rings = (read_vitals(path) for path in sorted(run.glob(f"*{SUFFIX}")))
    return {samples[-1].process: samples for samples in rings if samples}


def read_vitals(path: Path) -> list[VitalSigns]:
    """Return the samples in a ring, oldest first. A missing or unreadable file has none."""
    try:
        with path.open("rb") as file:
            content = file.read(SLOTS * SLOT_BYTES)
    except OSError:
        return []
    return [slot.signs for slot in sorted(_slots(content), key=lambda slot: slot.number)]


def vitals_path(log: Path) -> Path:
    """Return the path of the ring of the process that has this log."""
    return log.with_suffix(SUFFIX)


class VitalsRing:
    """Writes the ring of one process. A sample that the disk refuses is lost, and the next one is tried again."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._handle: int | None = None
        self._number = 0
        with contextlib.suppress(OSError):
            self._open()

    def _open(self) -> int:
        """Open the file once, and take all its space now, since descriptors and space may run out later."""
        if self._handle is None:
            self._handle = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            content = os.pread(self._handle, SLOTS * SLOT_BYTES, 0)
            self._number = max((slot.number + 1 for slot in _slots(content)), default=0)
            os.pwrite(self._handle, bytes(SLOTS * SLOT_BYTES - len(content)), len(content))
        return self._handle

    def add(self, signs: VitalSigns) -> None:
        """Write a sample over the oldest one. If the slot is too small, the shortest containers are left out."""
        with contextlib.suppress(OSError):
            handle = self._open()
            content = msgspec.msgpack.encode(_Slot(self._number, signs))
            while _HEAD.size + len(content) > SLOT_BYTES and signs.longest:
                signs = msgspec.structs.replace(signs, longest=signs.longest[:-1])
                content = msgspec.msgpack.encode(_Slot(self._number, signs))
            slot = _HEAD.pack(zlib.crc32(content), len(content)) + content
            self._number += 1
            os.pwrite(handle, slot[:SLOT_BYTES], (self._number - 1) % SLOTS * SLOT_BYTES)

    def close(self) -> None:
        """Close the file."""
        if self._handle is not None:
            os.close(self._handle)


def _slots(content: bytes) -> Iterator[_Slot]:
    for start in range(0, len(content) - _HEAD.size, SLOT_BYTES):
        checksum, size = _HEAD.unpack_from(content, start)
        body = content[start + _HEAD.size : start + _HEAD.size + size]
        if size and zlib.crc32(body) == checksum:
            with contextlib.suppress(msgspec.DecodeError):  # a later version may write another form
                yield msgspec.msgpack.decode(body, type=_Slot)
