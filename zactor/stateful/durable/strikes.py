"""Counts how often a message has killed the process, so that the shell can park that message and go on. Pure.

A message that kills comes again after each restart. To count deliveries would also blame the messages that only waited
during the crash, and a record before each handler would cost a sync.

So the *crash marker*, the end of a mapped file, names the message whose handler runs. The marker outlives `kill -9`,
and the next start counts a *strike* against that message. A death at any other moment counts against no message. The
store keeps the strikes. Steps run outside of handlers: see `lost_steps.py`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from zactor.system.checksum import crc32c

CRASH_MARKER = struct.Struct("<IIQB")
"""The checksums of the names of actor and source, the number of the message, and its strikes if the process dies now.
The last byte is written last, and is 0 between handlers."""

STRIKES_MAX = 2

Suspect: TypeAlias = tuple[int, int]
"""A message: the checksum of its source, and its number."""

_MARKER_OFFSET = -CRASH_MARKER.size


class MarkerFile(Protocol):
    """The owner of a mapped file that ends with a crash marker."""

    crash_marker: Any


def suspect_of(source: str, number: int) -> Suspect:
    """Return the name under which a message gets strikes."""
    return crc32c(source.encode()), number


class StrikeCounter:
    """The strikes against the messages of one actor or node. `on_return` hears of each suspect that comes again."""

    __slots__ = ("_file", "_name_checksum", "_on_return", "counts")

    def __init__(self, file: MarkerFile, name: str, on_return: Callable[[Suspect], None] | None = None) -> None:
        self._file = file
        self._name_checksum = crc32c(name.encode())
        self._on_return = on_return
        self.counts: dict[Suspect, int] = {}

    def mark_unless_killer(self, source: str, number: int) -> bool:
        """Name a message on the crash marker. Return False instead if the message has too many strikes."""
        checksum = crc32c(source.encode())
        strikes = self.counts.get((checksum, number), 0) if self.counts else 0
        if strikes and self._on_return is not None:
            self._on_return((checksum, number))
        if strikes >= STRIKES_MAX:
            return False
        marker = self._file.crash_marker
        CRASH_MARKER.pack_into(marker, _MARKER_OFFSET, self._name_checksum, checksum, number, strikes + 1)
        return True
