"""Invariants for simulations of PTP: bounds always contain the true time, and in the end one clock is the master."""

from __future__ import annotations

from collections.abc import Mapping

from zactor.actor import Actor
from zactor.clocks.clock import Clock
from zactor.context import clock_of
from zactor.judges.subjects import about

from .actor import PtpClock
from .bmca import PRIMARY_CLASS_MAX


@about(PtpClock)
class PtpTruthInside:
    """Checks that the bounds of each steered clock contain the true time.

    The true time is the machine time of any clock that is not `slave_only`, so those machines must agree.
    """

    is_local = True  # bounds only widen between two checks

    def __init__(self) -> None:
        self._truth: Clock | None = None

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Describe a clock whose bounds exclude the true time, or return None."""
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


@about(PtpClock)
def one_grandmaster(actors: Mapping[str, Actor]) -> str | None:
    """Describe the problem unless exactly one clock is master, and each other clock is its slave or may be passive."""
    clocks = {name: actor for name, actor in actors.items() if isinstance(actor, PtpClock)}
    masters = [name for name, clock in clocks.items() if clock.state == "MASTER"]
    if len(masters) != 1:
        return f"{', '.join(masters) or 'nobody'} leads"
    (master,) = masters
    grandmaster = clocks[master].grandmaster
    for name, clock in clocks.items():
        if clock.state == "PASSIVE" and clock.clock_class <= PRIMARY_CLASS_MAX:
            continue
        if clock.grandmaster != grandmaster or (name != master and clock.state != "SLAVE"):
            return f"{name} ({clock.state}) does not follow {master}"
    return None
