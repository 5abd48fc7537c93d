"""Steps of a clock, the same for all protocols, pure (RFC 5905, 11.3 and 12).

A small change of the time is approached slowly. One of more than `STEP_NS`, or against what was known, is made at once
and logged. One of more than the clock's `step_max` is refused, since a source that jumps so far is more often wrong
than right. The first time that a clock gets has no limit.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from zactor.clocks.clock import STEP_NS, Steering
from zactor.units import format_duration

STEP_NS_MAX = 1_000_000_000_000
"""The default of `step_max`. RFC 5905, 7.2: PANICT."""

JUMP_NS = 1_000_000
"""A jump of the machine's clock by more than this is logged; a daemon that steers the clock stays below it."""

SLEW_PPM = 1_000
"""The most by which such a daemon makes the machine's clock faster or slower."""

RULE = "RFC 5905 12"


class Step(NamedTuple):
    """A change of the time that is made at once, or not at all."""

    by_ns: int
    because: str

    def fields(self) -> dict[str, Any]:
        """Return the fields of the event `clock_stepped`."""
        return {"by_ms": self.by_ns / 1e6, "because": self.because, "rule": RULE}

    def refusal(self, source: str, step_ns_max: int) -> str:
        """Return why a clock with this limit refuses the step, or ""."""
        if abs(self.by_ns) <= step_ns_max:
            return ""
        moved = f"the time of {source} has moved by {signed(self.by_ns)}"
        return f"{moved}, and step_max is {step_ns_max / 1e9:g}s; restart this node if that time is right"

    def panic_fields(self, refusal: str) -> dict[str, Any]:
        """Return the fields of the event `clock_panic`."""
        return {"seconds": round(self.by_ns / 1e9), "because": refusal, "rule": RULE}


def step_between(old: Steering | None, new: Steering) -> Step | None:
    """Return the step from one estimate to the next. None: there was no estimate, or the clock can slew."""
    if old is None:
        return None
    by_ns = new.time_ns - old.guess(new.raw_ns)
    if new.contradicts(old):
        return Step(by_ns, "what was known is contradicted")
    return Step(by_ns, "it moved by more than 128 ms") if abs(by_ns) > STEP_NS else None


def check_step_max(step_ns_max: int) -> Iterator[tuple[str, str]]:
    """Report a limit that could mean "no step" as well as "no limit"."""
    if step_ns_max <= 0:
        yield "step_max", "expected a duration above 0; to follow every step, write a long one such as 36500d"


class MachineJumps:
    """Notices when the clock of this machine is set, for a node that gives its time to others."""

    def __init__(self) -> None:
        self._ahead_ns = 0  # of the raw clock, the wall clock
        self._raw_ns: int | None = None

    def since_last(self, raw_ns: int, wall_ns: int) -> int:
        """Take a reading of both clocks. Return by how much the wall clock has jumped since the last one, or 0."""
        before_ns, moved_ns = self._raw_ns, wall_ns - raw_ns - self._ahead_ns
        self._raw_ns = raw_ns
        self._ahead_ns = wall_ns - raw_ns
        if before_ns is None or abs(moved_ns) <= JUMP_NS + (raw_ns - before_ns) * SLEW_PPM // 1_000_000:
            return 0
        return moved_ns


def signed(span_ns: int) -> str:
    """Return a span that may be negative, for people."""
    return ("-" if span_ns < 0 else "") + format_duration(abs(span_ns))
