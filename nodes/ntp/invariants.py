"""Invariants of clocks at every moment, and a judge of timestamps that they gave."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from zactor.actor import Actor
from zactor.clocks.clock import STEP_NS, Clock, Steering
from zactor.context import clock_of
from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict

from .client import NtpClient
from .server import NtpServer


class NtpTruthInside:
    """The estimates of all clients, and the clocks that they steer, include the time of honest servers."""

    is_local = True  # between two checks, what is known only grows

    def __init__(self) -> None:
        self._truth: Clock | None = None  # of an honest server, alive or not

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Name a client whose bounds exclude the true time."""
        for name, actor in actors.items():
            clock = clock_of(actor)
            if isinstance(actor, NtpServer) and actor.offset == 0:
                self._truth = clock
            elif isinstance(actor, NtpClient) and self._truth is not None:
                steering = clock.steering if actor.steers else actor.steering
                if steering is None:
                    continue
                _, truth_ns, _ = self._truth.clocks()
                known = steering.interval(clock.raw_ns())
                if off_ns := known.off_ns(truth_ns):
                    return f"{name} ({known.status}) has bounds that exclude the true time, by {off_ns / 1e3:.1f} us"
        return None


class StepsAreLogged:
    """No clock that a node of NTP or PTP steers jumps without a log event, or by more than the node's `step_max`."""

    is_local = True

    def __init__(self) -> None:
        self._seen: dict[str, tuple[Actor, Steering | None]] = {}
        self._told: set[str] = set()  # the nodes that have logged a step since they were last looked at

    def hear(self, log: tuple[int, str, str, str, dict[str, Any]]) -> None:
        """Note the nodes that log a step."""
        _, _, node, event, _ = log
        if event in ("clock_stepped", "leap_second"):
            self._told.add(node)

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Name a clock that has jumped without a word, or too far."""
        for name, actor in actors.items():
            if not getattr(actor, "steers", False):
                continue
            new, has_told = clock_of(actor).steering, name in self._told
            before, old = self._seen.get(name, (None, None))
            self._seen[name] = (actor, new)
            self._told.discard(name)
            if before is not actor or old is None or new is None:
                continue
            by_ns = new.time_ns - old.guess(new.raw_ns)
            if abs(by_ns) > STEP_NS and not has_told:
                return f"the clock of {name} has jumped by {by_ns / 1e6:.0f} ms, and it has not logged that"
            may_lead = not getattr(actor, "slave_only", True)  # a grandmaster has the time of its machine
            if not may_lead and abs(by_ns) > getattr(actor, "step_max", abs(by_ns)):
                return f"the clock of {name} has jumped by {by_ns / 1e6:.0f} ms, beyond its step_max"
        return None


def external_consistency(operations: Sequence[Operation]) -> Verdict:
    """Judge timestamps: one that was requested after another had been given is later than that (Gifford 1981)."""
    stamps = [each for each in operations if each.call.function == "stamp" and each.completed is not None]
    given = sorted(stamps, key=lambda each: each.completed or 0)
    latest: Operation | None = None
    count = 0
    for operation in sorted(stamps, key=lambda each: each.invoked):
        while count < len(given) and (given[count].completed or 0) < operation.invoked:
            if latest is None or given[count].call.result > latest.call.result:
                latest = given[count]
            count += 1
        if latest is not None and operation.call.result <= latest.call.result:
            because = f"{operation.call.result} was given after {latest.call.result}"
            return Verdict("violation", because, (latest, operation))
    return Verdict("ok", f"{len(stamps)} timestamps: each is later than all that had been given before")
