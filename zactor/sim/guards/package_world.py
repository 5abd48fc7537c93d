"""The clocks and random numbers that installed packages and steps get in a simulation: see `escapes.py`.

All actors of a run share them, so the replay of one actor could not compute them. Therefore each value passes the tap
of the actor whose turn is running, as a reading `{source: value}`. A recorder keeps it, and a replay hands it back.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

from zactor.debug.replays.package_readings import run_as_turn
from zactor.kernel.actors.life import Lifecycle
from zactor.kernel.cell import Cell
from zactor.kernel.scheduler import Kernel
from zactor.sim.heap import WALL_NS

READ_NS = 1_000
"""A reading advances the virtual clocks by this time, so no duration is 0, and a loop that watches the time ends."""

SPIN_READINGS = 5_000
"""A handler that reads the clock so often probably waits for it. That takes 5 ms, and ten times as long in reality."""

_TURNS = frozenset(
    id(each.__code__) for each in (Kernel.take_turn, Lifecycle.boot, Lifecycle.stop_now, Lifecycle.failed, run_as_turn)
)
"""The code of the functions that run an actor. Each has the parameter `cell`."""

_OUTSIDE = frozenset(
    ("zactor.sim.calls.stand_ins", "zactor.sim.world", "zactor.debug.replays.alone", "zactor.debug.replays.watch")
)
"""The modules whose calls within a turn happen only in the run, or only in the replay: threads, and observers."""


class PackageWorld:
    """The virtual clocks and random generators of one run. `on_spin` is called within a handler that spins."""

    def __init__(self, now_ns: Callable[[], int], seed: int, on_spin: Callable[[], None]) -> None:
        self.rng = _TappedRandom(f"{seed}/libraries")
        self.seeds = _TappedRandom(f"{seed}/generators")
        """Seeds the generators that would take their seed from the system."""
        self._now_ns = now_ns
        self._on_spin = on_spin
        self._gain_ns = 0
        self.last_ns = 0
        self._reader: object = None  # stands for the handler that has made the last `_count` readings
        self._count = 0

    def monotonic_ns(self, step_ns: int = READ_NS, ahead_ns: int = 0) -> int:
        """Read the clock, which is then at least `step_ns` later than at the last reading.

        A few readings with a smaller step fit between two others, and move none of them. The runs of stored seeds
        depend on those others. `ahead_ns` is added before the tap, so a replay shows just what its run has shown.
        """
        cell = running_cell()
        now_ns = self._now_ns()
        reader = now_ns if cell is None else (cell.name, cell.kernel.hlc, cell.kernel.current.id)
        self._count = self._count + 1 if reader == self._reader else 1
        self._reader = reader
        if self._count == SPIN_READINGS:
            self._on_spin()
        shown_ns = now_ns + self._gain_ns
        self.last_ns = max(self.last_ns, shown_ns) + step_ns
        if self.last_ns >= shown_ns + READ_NS or self._count * step_ns >= READ_NS:
            self._gain_ns += READ_NS
            self.last_ns = shown_ns + READ_NS
        return int(_tapped(cell, "clock", self.last_ns + ahead_ns))

    def advance(self, seconds: float) -> None:
        """Set the clock forward, in place of a sleep."""
        self._gain_ns += max(0, round(seconds * 1e9))

    def wall_s(self, step_ns: int = READ_NS) -> float:
        """Read the wall clock, in seconds since 1970."""
        return (WALL_NS + self.monotonic_ns(step_ns)) / 1e9


class _TappedRandom(random.Random):
    """A generator whose numbers pass the tap. All other methods of `Random` are built on these."""

    def random(self) -> float:
        return float(_tapped(running_cell(), "random", super().random()))

    def getrandbits(self, count: int, /) -> int:
        return int(_tapped(running_cell(), f"{count} bits", hex(super().getrandbits(count))), 16)

    def gauss(self, mu: float = 0.0, sigma: float = 1.0) -> float:
        # Each second call takes a spare number, which the call of another actor may have left.
        self.gauss_next: float | None = _tapped(running_cell(), "gauss", self.gauss_next)
        return super().gauss(mu, sigma)


def running_cell() -> Cell | None:
    """Return the actor whose own code is on the call stack, if any. A simulation has too many kernels to ask."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_globals.get("__name__") not in _OUTSIDE:
        if id(frame.f_code) in _TURNS:
            cell: Cell = frame.f_locals["cell"]
            return cell
        frame = frame.f_back
    return None


def _tapped(cell: Cell | None, source: str, value: Any) -> Any:
    if cell is None or cell.kernel.tap is None:
        return value
    return cell.kernel.tap.reading(cell, {source: value})[source]
