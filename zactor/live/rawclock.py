"""Readings of this machine's clocks that can be compared."""

from __future__ import annotations

import time

from zactor.system.machine import boot_ns
from zactor.system.machine import raw_ns as raw_ns

TRIES = 3


def clocks() -> tuple[int, int, int]:
    """Read the raw clock, the wall clock and `boot_ns` together, several times. Return the fastest readings."""
    held_ns = 1 << 62
    found = (0, 0, 0)
    for _ in range(TRIES):
        before_ns, wall_ns, after_ns, awake_ns = raw_ns(), time.time_ns(), raw_ns(), boot_ns()
        if after_ns - before_ns < held_ns:
            held_ns = after_ns - before_ns
            found = (before_ns + after_ns) // 2, wall_ns, awake_ns
    return found
