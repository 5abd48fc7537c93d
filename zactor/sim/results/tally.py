"""Sums up what simulated runs have cost and tried: messages, latencies, and faults that no actor could notice.

A tally has a bounded size, however many runs it has. The tallies of any runs can be merged, in any order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec

from zactor.judges.history import Operation
from zactor.sim.world import ProcessWorld, Simulation

DIGITS = 3
"""A histogram keeps so many leading digits of a number, and so has at most 900 entries for each power of ten."""

FUNCTIONS_MAX = 30
"""The most functions with latencies of their own. A workload might put a value into the name of a function."""

OTHER_FUNCTIONS = "(others)"


class DigitHistogram(msgspec.Struct):
    """Counts whole numbers by their leading `DIGITS`. `lowest` and `highest` are exact."""

    counts: Counter[int] = msgspec.field(default_factory=Counter)
    lowest: int = 0
    highest: int = 0

    def add(self, number: int) -> None:
        """Count a number that is not negative."""
        self._widen(number, number)
        self.counts[round(number, DIGITS - len(str(number)))] += 1

    def merge(self, other: DigitHistogram) -> None:
        """Count all numbers of another histogram."""
        if other.counts:
            self._widen(other.lowest, other.highest)
            self.counts.update(other.counts)

    def percentile(self, percent: int) -> int:
        """Return the least number that so many percent of the numbers do not exceed, or 0 without any number."""
        left = self.counts.total() * percent / 100
        for number in sorted(self.counts):
            left -= self.counts[number]
            if left <= 0:
                return min(max(number, self.lowest), self.highest)
        return 0

    def _widen(self, lowest: int, highest: int) -> None:
        self.lowest = min(self.lowest, lowest) if self.counts else lowest
        self.highest = max(self.highest, highest)


class Tally(msgspec.Struct):
    """The sums of some simulated runs. Only messages between processes count, and answers do not."""

    runs: int = 0
    operations: int = 0  # all that were invoked
    client_messages: int = 0
    node_messages: int = 0
    latencies_ns: dict[str, DigitHistogram] = {}  # of the answered operations, by function
    unnoticed: Counter[str] = msgspec.field(default_factory=Counter)  # the part of `acted` that reached no actor

    def add_run(self, sim: Simulation, operations: Iterable[Operation]) -> None:
        """Add a run that has ended, with the operations of its clients."""
        self.runs += 1
        for operation in operations:
            self.operations += 1
            if operation.outcome == "ok" and operation.ended_ns is not None:
                self._latencies_of(operation.call.function).add(operation.ended_ns - operation.invoked_ns)
        for world in sim.worlds:
            if world.process[:1] == "@":
                self.client_messages += world.kernel.shipped
            else:
                self.node_messages += world.kernel.shipped
        self.unnoticed.update({name: sim.acted[name] for name in _unnoticed_in(sim) if sim.acted[name]})

    def merge(self, other: Tally) -> None:
        """Add the runs of another tally."""
        self.runs += other.runs
        self.operations += other.operations
        self.client_messages += other.client_messages
        self.node_messages += other.node_messages
        for function, latencies_ns in other.latencies_ns.items():
            self._latencies_of(function).merge(latencies_ns)
        self.unnoticed.update(other.unnoticed)

    def _latencies_of(self, function: str) -> DigitHistogram:
        if function not in self.latencies_ns:
            if len(self.latencies_ns) >= FUNCTIONS_MAX:
                function = OTHER_FUNCTIONS
            self.latencies_ns.setdefault(function, DigitHistogram())
        return self.latencies_ns[function]


def _unnoticed_in(sim: Simulation) -> list[str]:
    """Return the classes of faults that made no difference to any actor of a run, whatever `acted` says."""
    names = ["double"]  # the kernel drops the second frame; doubled datagrams do arrive, but are not in `acted`
    if any(map(_uses_date, sim.worlds)):  # messages carry the time of day, so any reader may see any wrong clock
        return names
    names += ["step", "wrong_clock"]
    if not any(world.hooks.has_used_time and not sim.clocks[world.process].is_true for world in sim.worlds):
        names.append("drift")
    return names


def _uses_date(world: ProcessWorld) -> bool:
    """Return whether the time of day matters to a process. The timers of a durable actor go by that time."""
    return world.hooks.has_used_date or any(cell.durable is not None for cell in world.kernel.cells.values())
