"""Invariants for simulations of clocks, and a judge of the timestamps that stampers gave."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from zactor.actor import Actor
from zactor.clocks.clock import STEP_NS, Clock, Steering
from zactor.context import clock_of
from zactor.judges.history import Operation
from zactor.judges.subjects import about
from zactor.judges.verdict import Verdict

from .client import NtpClient
from .server import NtpServer


@about(NtpClient)
class NtpTruthInside:
    """Checks that each NTP client's bounds contain the true time, which is the time of a server without `offset`."""

    is_local = True  # bounds only widen between two checks

    def __init__(self) -> None:
        self._truth: Clock | None = None  # the clock of an honest server, which may have died since

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Describe a client whose bounds exclude the true time, or return None."""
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


@about(NtpClient, "ptp.clock")
class StepsAreLogged:
    """Checks that no clock of NTP or PTP jumps without a log event, or by more than its node's `step_max`.

    The limits hold for each estimate. One turn may bring several, from the answers of several servers.
    """

    is_local = True

    def __init__(self) -> None:
        # Each node's actor, estimate and count of estimates at the last check.
        self._last: dict[str, tuple[Actor, Steering | None, int]] = {}
        self._logged: set[str] = set()  # the nodes that have logged a step since their last check

    def hear(self, log: tuple[int, str, str, str, dict[str, Any]]) -> None:
        """Take a log event of the simulation, and remember its node if the event reports a step."""
        _, _, node, event, _ = log
        if event in ("clock_stepped", "leap_second"):
            self._logged.add(node)

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Describe a clock that has jumped silently or too far, or return None."""
        for name, actor in actors.items():
            if not getattr(actor, "steers", False):
                continue
            clock = clock_of(actor)
            new = clock.steering
            has_logged = name in self._logged
            last_actor, old, old_changes = self._last.get(name, (None, None, 0))
            self._last[name] = (actor, new, clock.changes)
            self._logged.discard(name)
            if last_actor is not actor or old is None or new is None:  # a restart or a first estimate is no jump
                continue
            by_ns = new.time_ns - old.guess(new.raw_ns)
            mean_ns = abs(by_ns) / max(1, clock.changes - old_changes)  # one of the changes is at least so large
            if mean_ns > STEP_NS and not has_logged:
                return f"the clock of {name} has jumped by {by_ns / 1e6:.0f} ms, and it has not logged that"
            may_lead = not getattr(actor, "slave_only", True)  # a grandmaster follows its machine, without a limit
            if not may_lead and mean_ns > getattr(actor, "step_max", mean_ns):
                return f"the clock of {name} has jumped by {by_ns / 1e6:.0f} ms, beyond its step_max"
        return None


@about(NtpClient, "ptp.clock")
def synced_is_confirmed(actors: Mapping[str, Actor]) -> str | None:
    """Describe a clock of NTP or PTP that says `synced`, although the last answers of its sources contradict it."""
    for name, actor in actors.items():
        if getattr(actor, "steers", False) and getattr(actor, "is_contradicted", False):
            clock = clock_of(actor)
            if clock.steering is not None and clock.steering.interval(clock.raw_ns()).status == "synced":
                return f"the clock of {name} says synced, although the last answer of its source contradicts it"
    return None


def external_consistency(operations: Sequence[Operation]) -> Verdict:
    """Judge that each timestamp is later than all timestamps that were given before its request (Gifford 1981)."""
    stamps = [each for each in operations if each.call.function == "stamp" and each.completed is not None]
    given = sorted(stamps, key=lambda each: each.completed or 0)
    latest: Operation | None = None  # has the highest stamp among the first `count` of `given`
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
