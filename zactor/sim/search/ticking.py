"""Lets the actors' clocks advance between two turns of an instant run, as each real clock does.

In an instant run, turns and disks take no time. A correct actor may fail there, for example if it divides by the time
of a write. So each find is run once more with these clocks. The kernels keep their own, so the plan keeps its course.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from zactor.actor import Actor
from zactor.kernel.scheduler import Kernel


@contextmanager
def ticking_clocks() -> Iterator[None]:
    """Within a `with`, let each turn of a process read a later `now_ns` and `wall_ns` than the turns before."""
    usual = {name: getattr(Actor, name) for name in ("now_ns", "wall_ns")}
    try:
        for name, read in usual.items():
            setattr(Actor, name, _ticking(read))
        yield
    finally:
        for name, read in usual.items():
            setattr(Actor, name, read)


def _ticking(read: Callable[[Actor], int]) -> Callable[[Actor], int]:
    readings: dict[Kernel, tuple[int, int]] = {}  # the last reading, with the stamp of its turn

    def read_ticking(actor: Actor) -> int:
        kernel = actor._cell.kernel
        last_ns, stamp = readings.get(kernel, (0, 0))
        now_ns = max(read(actor), last_ns if stamp == kernel.hlc else last_ns + 1)
        readings[kernel] = now_ns, kernel.hlc
        return now_ns

    return read_ticking
