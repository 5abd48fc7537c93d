"""Invariants of clocks that follow the best of them: the bounds always hold, and in the end all follow one."""

from __future__ import annotations

from collections.abc import Mapping

from zactor.actor import Actor
from zactor.clocks.clock import Clock as KernelClock
from zactor.context import clock_of

from .actor import PtpClock
from .bmca import PRIMARY_CLASS_MAX


class PtpTruthInside:
    """The bounds that actors read contain the true time: that of any clock that can lead."""

    is_local = True  # between two checks, what is known only grows

    def __init__(self) -> None:
        self._truth: KernelClock | None = None

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Name a clock whose bounds exclude the true time."""
        for name, actor in actors.items():
            if not isinstance(actor, PtpClock):
                continue
            clock = clock_of(actor)
            if not actor.slave_only:
                self._truth = clock
            if self._truth is None or clock.steering is None:
                continue
            _, truth_ns, _ = self._truth.clocks()
            known = clock.steering.interval(clock.raw_ns())
            if off_ns := known.off_ns(truth_ns):
                return f"{name} ({actor.state}) has bounds that exclude the true time, by {off_ns / 1e3:.1f} us"
        return None


def one_grandmaster(actors: Mapping[str, Actor]) -> str | None:
    """Exactly one clock is master, and the others follow it; only primary clocks may be passive."""
    clocks = {name: actor for name, actor in actors.items() if isinstance(actor, PtpClock)}
    masters = [name for name, clock in clocks.items() if clock.state == "MASTER"]
    if len(masters) != 1:
        return f"{', '.join(masters) or 'nobody'} leads"
    grandmaster = clocks[masters[0]].grandmaster
    for name, clock in clocks.items():
        if clock.state == "PASSIVE" and clock.clock_class <= PRIMARY_CLASS_MAX:
            continue
        if clock.grandmaster != grandmaster or (name != masters[0] and clock.state != "SLAVE"):
            return f"{name} ({clock.state}) does not follow {masters[0]}"
    return None
