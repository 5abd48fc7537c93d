"""Sets how often Python's garbage collector runs in a process with nodes.

Actors and messages leave no cycles, so the collector finds nothing among them. At its usual pace it costs three
quarters of the rate at which actors can be spawned. Libraries do leave cycles, some with large buffers. So the
collector keeps Python's pace, and runs less often only while the kernel makes the new objects and no garbage is found.
"""

from __future__ import annotations

import contextlib
import gc
from collections.abc import Callable, Iterator

COLLECT_AFTER = 50_000
"""The most new objects between two collections of the young generation. Python's default is 700."""

GROWTH = 4
"""The factor by which the threshold grows after a collection that found no garbage."""

OBJECTS_MAX = 20
"""New objects count as the kernel's while there are at most this many for each message or actor."""

GARBAGE_MIN = 30
GARBAGE_RUNS = 20
"""After a collection that frees `GARBAGE_MIN` objects, the next `GARBAGE_RUNS` collections keep Python's pace."""


class Collector:
    """Adapts the garbage collector's thresholds, unless the program sets them. `work()` counts messages and actors."""

    def __init__(self, work: Callable[[], int]) -> None:
        self._work = work
        self._worked = work()
        self._usual = self._present = gc.get_threshold()
        self._usual_runs = 0

    def begin(self) -> None:
        """Collect garbage once, exempt all remaining objects from collections, and begin to adapt the thresholds."""
        gc.collect()
        gc.freeze()
        gc.callbacks.append(self._collected)

    def look(self) -> None:
        """Restore Python's thresholds. Called each second, so that a burst of messages has no lasting effect."""
        self._set(self._usual)

    def _collected(self, phase: str, info: dict[str, int]) -> None:
        if phase != "stop":
            return
        before = self._worked
        self._worked = self._work()
        young = self._present[0]
        self._usual_runs = GARBAGE_RUNS if info["collected"] >= GARBAGE_MIN else max(0, self._usual_runs - 1)
        if self._usual_runs or abs(self._worked - before) * OBJECTS_MAX < young:
            self._set(self._usual)
        else:
            self._set((min(young * GROWTH, COLLECT_AFTER), 20, 100))

    def _set(self, thresholds: tuple[int, int, int]) -> None:
        if thresholds != self._present and gc.get_threshold() == self._present:
            gc.set_threshold(*thresholds)
            self._present = gc.get_threshold()


@contextlib.contextmanager
def uncollected() -> Iterator[None]:
    """Disable the garbage collector within the block. Imports leave little garbage, and collecting slows them."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
