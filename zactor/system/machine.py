"""Facts about this computer: its clocks, the identity of its present boot, and whether it has a screen."""

from __future__ import annotations

import contextlib
import os
import struct
import time
from functools import partial
from pathlib import Path

from zactor.system import libc
from zactor.system.support import IS_LINUX

# `CLOCK_MONOTONIC_RAW` stands still while Linux sleeps, and goes on while macOS sleeps: clock_gettime(3) of each.
raw_ns = partial(time.clock_gettime_ns, getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC_RAW))
"""Read the raw clock in nanoseconds. No daemon adjusts this clock, and it stands still during a suspend."""

boot_ns = partial(time.clock_gettime_ns, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC_RAW))
"""Read a clock in nanoseconds that goes on during a suspend."""


TRIES = 3
"""The readings of `clocks`, whose results can be compared only if they are of nearly the same moment."""


def clocks() -> tuple[int, int, int]:
    """Return the raw clock, the wall clock and `boot_ns`, from the quickest of `TRIES` joint readings."""
    held_ns = 1 << 62
    found = (0, 0, 0)
    for _ in range(TRIES):
        before_ns = raw_ns()
        wall_ns = time.time_ns()
        after_ns = raw_ns()
        awake_ns = boot_ns()
        if after_ns - before_ns < held_ns:
            held_ns = after_ns - before_ns
            found = (before_ns + after_ns) // 2, wall_ns, awake_ns
    return found


def boot_id() -> bytes:
    """Return the unique id of this computer's present boot, which is the same for all processes. Raises OSError."""
    if IS_LINUX:
        return Path("/proc/sys/kernel/random/boot_id").read_bytes()
    value = bytearray(64)  # a UUID as a text has 37 bytes
    size = bytearray(struct.pack("N", len(value)))
    libc.call("sysctlbyname", b"kern.bootsessionuuid", value, size, 0, 0)
    return bytes(value).rstrip(b"\0")


def steady_clock_id() -> bytes:
    """Return an id of the monotonic clock, which changes with each boot and time namespace. Raises OSError."""
    name = boot_id()
    with contextlib.suppress(OSError):
        name += Path("/proc/self/timens_offsets").read_bytes()
    return name


def clock_sources() -> tuple[str, str]:
    """Return the kernel's present clocksource and the available clocksources; "" where the system does not tell."""
    folder = Path("/sys/devices/system/clocksource/clocksource0")
    try:
        current = (folder / "current_clocksource").read_text()
        available = (folder / "available_clocksource").read_text()
    except OSError:
        return "", ""
    return current.strip(), available.strip()


def has_screen() -> bool:
    """Guess from the environment whether the user would see a window: a display on Linux, no SSH login on macOS."""
    if not IS_LINUX:
        return "SSH_CONNECTION" not in os.environ
    return "DISPLAY" in os.environ or "WAYLAND_DISPLAY" in os.environ
