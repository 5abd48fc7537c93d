"""Lets the actors' clocks advance between two turns of an instant run, as each real clock does.

In an instant run, turns and disks take no time. A correct actor may fail there, for example if it divides by the time
of a write. So each find is run again with these clocks. The kernels keep their own, so the plan keeps its course.

A timer often meets a deadline to the nanosecond, and a clock that is ahead may turn that comparison. Clocks that keep
their lead preserve `now >= deadline`, and clocks that give it back preserve `now <= deadline`. So both are tried.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from zactor.actor import Actor
from zactor.clocks.clock import Interval
from zactor.context import ClusterClock
from zactor.kernel.scheduler import Kernel

TICK_NS = 1_000
"""No real turn is shorter. A smaller step would not show in the seconds since 1970, as a float."""

_CLOCKS = ((Actor, ("now_ns", "wall_ns")), (ClusterClock, ("now", "time_ns", "raw_ns", "machine")))


@contextmanager
def ticking_clocks(*, keeps_lead: bool) -> Iterator[None]:
    """Within a `with`, let at least a tick pass between two turns of a process that read a clock."""
    usual = [(owner, name, getattr(owner, name)) for owner, names in _CLOCKS for name in names]
    try:
        for owner, name, read in usual:
            # `wall_ns` is coarse, and would go back with its lead.
            setattr(owner, name, _ticking(read, keeps_lead=keeps_lead or name == "wall_ns"))
        yield
    finally:
        for owner, name, read in usual:
            setattr(owner, name, read)


def _ticking(read: Callable[[Any], Any], *, keeps_lead: bool) -> Callable[[Any], Any]:
    readings: dict[Kernel, tuple[int, int, int]] = {}  # the stamp and the time of the last reading's turn, and its lead

    def read_ticking(owner: Actor | ClusterClock) -> Any:
        kernel = (owner._cell if isinstance(owner, Actor) else owner.cell).kernel
        stamp, last_ns, lead_ns = readings.get(kernel, (0, 0, 0))
        if stamp != kernel.hlc:
            lead_ns = max(lead_ns if keeps_lead else 0, last_ns + lead_ns + TICK_NS - kernel.now_ns)
            readings[kernel] = kernel.hlc, kernel.now_ns, lead_ns
        value = read(owner)
        if isinstance(value, Interval):
            return Interval(value.earliest + lead_ns, value.latest + lead_ns, value.status)
        return tuple(each + lead_ns for each in value) if isinstance(value, tuple) else value + lead_ns

    return read_ticking
