"""The pace of Python's garbage collector in a process with nodes.

Actors and messages leave no cycles, so the collector finds nothing among them, and at its usual pace it costs three
quarters of the rate at which actors can be spawned. Libraries do leave cycles, some with large buffers. So the
collector runs at Python's own pace, and less often only while the kernel makes the new objects and no garbage is found.
"""

from __future__ import annotations

import gc
from collections.abc import Callable

COLLECT_AFTER = 50_000
"""The most new objects between two runs over the young ones. Python's default is 700."""

GROWTH = 4
"""The factor by which the pause grows after a run that was of no use."""

OBJECTS_MAX = 20
"""New objects for each message or actor up to which they count as the kernel's."""

GARBAGE_MIN, GARBAGE_RUNS = 30, 20
"""A run that frees so many objects keeps Python's own pace for so many runs."""


class Collector:
    """Sets the thresholds of the collector, unless a program sets its own. `work()` counts messages and actors."""

    def __init__(self, work: Callable[[], int]) -> None:
        self._work, self._worked = work, work()
        self._usual = self._present = gc.get_threshold()
        self._usual_runs = 0

    def begin(self) -> None:
        """Exempt all that was imported from collections, and begin to set the pace."""
        gc.collect()
        gc.freeze()
        gc.callbacks.append(self._collected)

    def look(self) -> None:
        """Go back to Python's own pace. Called each second, so a burst of messages has no lasting effect."""
        self._set(self._usual)

    def _collected(self, phase: str, info: dict[str, int]) -> None:
        if phase != "stop":
            return
        before, self._worked = self._worked, self._work()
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
