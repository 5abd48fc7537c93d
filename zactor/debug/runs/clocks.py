"""Converts the times in all recordings of a run to one axis: nanoseconds since 1970.

Stamps (`zactor.clocks.hlc`) advance in steps of 65 µs, which is too coarse for a diagram. So the axis is each
computer's monotonic clock plus a single offset to its wall clock. In a simulation, the axis is the true time.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

import numpy as np

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.runs.sightings import ProcessScan
from zactor.debug.runs.sim_info import TrialNote

Column: TypeAlias = np.ndarray[Any, Any]

JUMP_NS = 10 * 10**9
"""A greater jump of the wall clock against the monotonic clock starts a new offset: the computer slept, or was off."""

SAMPLE = 200
"""How many turns are used to estimate an offset."""


class _Piece(NamedTuple):
    """A stretch of a recorded clock without jumps: from the reading `start` on, the time is reading plus `offset`.

    The drift of the clock is corrected, too.
    """

    start: int
    offset: int
    drift_ppb: int = 0


class RecordedClock:
    """Converts one recording's clock readings to the run's time axis.

    `offsets` has the known offsets of the same computer, so that its processes agree. New offsets are appended.
    """

    def __init__(self, scan: ProcessScan, note: TrialNote, offsets: list[int]) -> None:
        self.stamps, readings = (
            np.asarray(scan.table.column(each)).astype("i8") for each in ("turn.stamp", "turn.now")
        )
        if note.seed is None:
            self._pieces = _pieces(self.stamps, readings, offsets)
        else:
            drifts = [(0, 0, 0), *note.drifts.get(scan.process, ())]
            self._pieces = [_Piece(shown, note.wall_ns + true - shown, ppb) for shown, true, ppb in drifts]
        self.times = self.true(readings)
        """The time of each turn."""

    def __call__(self, reading: int) -> int:
        """Convert one reading, as `true` does."""
        start, offset, ppb = self._pieces[max(0, bisect_right(self._pieces, reading, key=itemgetter(0)) - 1)]
        return reading + offset - int((reading - start) * (ppb / (1e9 + ppb)))

    def true(self, readings: Column) -> Column:
        """Convert readings of the monotonic clock to nanoseconds since 1970. A reading of 0 (unknown) stays 0."""
        found: Column = readings + self._pieces[0].offset
        for start, offset, ppb in self._pieces[1:]:
            gained = ((readings - start) * (ppb / (1e9 + ppb))).astype("i8")
            found = np.where(readings >= start, readings + offset - gained, found)
        found[readings == 0] = 0
        return found

    def of_stamps(self, stamps: Column) -> Column:
        """Convert hybrid logical clock stamps to the run's time axis. An event of a handler gets its turn's time."""
        turn = np.maximum(np.searchsorted(self.stamps, stamps, "right") - 1, 0)
        found: Column = self.times[turn] + ((stamps & WALL_MASK) - (self.stamps[turn] & WALL_MASK))
        following = self.times[np.minimum(turn + 1, len(self.times) - 1)]
        return np.where(turn + 1 < len(self.times), np.minimum(found, following), found)


def _pieces(stamps: Column, readings: Column, offsets: list[int]) -> list[_Piece]:
    """Split a recording's turns where the wall clock jumps, and return the clock's offset for each stretch."""
    if not len(readings):
        return [_Piece(0, offsets[-1] if offsets else 0)]
    ahead = stamps - readings
    starts = [0, *(np.flatnonzero(np.abs(np.diff(ahead)) > JUMP_NS)[:SAMPLE] + 1).tolist()]
    pieces = []
    for start, end in zip(starts, [*starts[1:], len(readings)], strict=True):
        # Take the upper quartile. Most stamps lag, since they are rounded down and as old as their pass. A few are
        # ahead, pushed by the clock of another computer.
        sample = sorted(ahead[start : min(end, start + SAMPLE)].tolist())
        found = sample[len(sample) * 3 // 4]
        offset = next((each for each in offsets if abs(each - found) < JUMP_NS), found)
        if offset not in offsets:
            offsets.append(offset)
        pieces.append(_Piece(int(readings[start - 1]) + 1 if start else 0, offset))
    return pieces
