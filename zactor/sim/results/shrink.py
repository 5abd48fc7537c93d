"""Shrinking: finds a small and short run that still fails the same way.

Faults, clients and tiny bounds are removed by delta debugging (Zeller and Hildebrandt 2002, "Simplifying and Isolating
Failure-Inducing Input"). The remaining faults are moved to earlier times and shortened, the end is cut, and clients
leave after fewer operations. Each change alters all later timing, so each is tried in a run.

A plan that a light run has found is tried in a light run first, and in an ordinary run only if that fails alike.

Two failures count as the same when they violate the same rule, or raise the same class of exception in the same line.
Invariant: an accepted run takes no more time than the run before it, and has no more events or operations than the
first. Else a run without faults, in which the bug shows by chance after minutes, would count as smaller.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from zactor.judges.workload import INVOKED
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, START_NS
from zactor.sim.light.run import light_runner
from zactor.sim.results.seen import UNEXPLAINED, sort_of_mistake
from zactor.sim.runner import SeedPlan, SeedResult, run
from zactor.sim.world import Log
from zactor.topology.model import Topology

T = TypeVar("T")

RUNS_MAX = 500

SPAN_NS_MIN = 100 * MILLISECOND_NS
"""A shorter pause between two faults, or a shorter fault, is left as it is."""

PERCENTS_CUT = (95, 85, 70, 50, 25)
"""The shares of a span that shrinking tries to cut. A cut may fail by chance, so there are several."""

IDLE_ROUNDS_MAX = 4
"""Shrinking ends after so many rounds in a row without a gain. Each tries slightly other times for the faults."""


class Shrunk(msgspec.Struct, frozen=True):
    """The smallest failing plan that was found, its result, and the number of runs that were tried."""

    plan: SeedPlan
    result: SeedResult
    runs: int


def shrink(
    topology: Topology,
    plan: SeedPlan,
    result: SeedResult,
    runs_max: int = RUNS_MAX,
    on_run: Callable[[Shrunk], None] = lambda _best: None,
) -> Shrunk:
    """Return the smallest plan found, in at most `runs_max` runs, that fails by the same rule and takes no longer.

    `on_run` gets the best plan so far after each run.
    """
    shrinker = _Shrinker(topology, Shrunk(plan, result, 0), runs_max, on_run)
    idle_rounds = 0
    while idle_rounds < IDLE_ROUNDS_MAX and shrinker.has_runs_left:  # one cut can make another possible
        before = shrinker.plan
        shrinker.cut_end()
        shrinker.remove_bounds()
        shrinker.remove_faults()
        shrinker.remove_clients()
        shrinker.close_gaps([percent - idle_rounds for percent in PERCENTS_CUT])
        shrinker.shorten_faults()
        idle_rounds = idle_rounds + 1 if shrinker.plan == before else 0
    if result.verdict == "violation" and shrinker.has_runs_left:  # others may be stuck because a client has left
        shrinker.cut_operations()
    return shrinker.best


class _Shrinker:
    """The best plan so far, and the ways to make it smaller."""

    def __init__(self, topology: Topology, first: Shrunk, runs_max: int, on_run: Callable[[Shrunk], None]) -> None:
        self._topology = topology
        self._runs_max = runs_max
        self._on_run = on_run
        self._tried = {msgspec.json.encode(first.plan)}
        self._first = first.result
        self._run_lightly = light_runner(topology, first.plan)
        if self._run_lightly and not is_same_failure(self._run_lightly(first.plan, None), first.result):
            self._run_lightly = None
        self.best = first

    @property
    def plan(self) -> SeedPlan:
        return self.best.plan

    @property
    def has_runs_left(self) -> bool:
        return self.best.runs < self._runs_max

    def _accepts(self, **changes: Any) -> bool:
        """Run the best plan with some fields changed. If it fails alike and in time, it becomes the best plan."""
        plan = replace(self.plan, **changes)
        key = msgspec.json.encode(plan)
        if key in self._tried or not self.has_runs_left:
            return False
        self._tried.add(key)
        before = self.best.result
        found = self._run_lightly(plan, before.simulated_s) if self._run_lightly else before
        if is_same_failure(found, before):
            found = run(self._topology, plan, limit_s=before.simulated_s)
        is_same = is_same_failure(found, before) and _place_of(found) == _place_of(before)
        is_small = found.events <= self._first.events and found.operations <= self._first.operations
        is_accepted = is_same and is_small and found.simulated_s <= before.simulated_s
        runs = self.best.runs + 1
        self.best = Shrunk(plan, found, runs) if is_accepted else replace(self.best, runs=runs)
        self._on_run(self.best)
        return is_accepted

    def cut_end(self) -> None:
        """Remove the faults after the failure, and end all faults as early as possible."""
        result = self.best.result
        # Faults count their time from when all nodes are ready, so this is a little later than the failure.
        end_ns = round(result.simulated_s * SECOND_NS) if result.wrong_ns is None else result.wrong_ns - START_NS
        faults = tuple(each for each in self.plan.faults if each.at_ns <= end_ns)
        is_prolonged = any(each.at_ns > self.plan.for_ns for each in faults)  # faults go on until the run counts
        self._accepts(faults=faults, for_ns=end_ns if is_prolonged else min(end_ns, self.plan.for_ns))
        while any(self._end_at(_cut(self.plan.for_ns, percent)) for percent in PERCENTS_CUT):
            pass

    def _end_at(self, end_ns: int) -> bool:
        if end_ns < SPAN_NS_MIN:
            return False
        return self._accepts(for_ns=end_ns, faults=tuple(each for each in self.plan.faults if each.at_ns <= end_ns))

    def remove_bounds(self) -> None:
        """Give their real values back to the bounds that the failure does not need tiny."""
        _minimize(list(self.plan.bounds.items()), lambda bounds: self._accepts(bounds=dict(bounds)))

    def remove_faults(self) -> None:
        """Remove the faults that the failure does not need."""
        _minimize(self.plan.faults, lambda faults: self._accepts(faults=tuple(faults)))

    def remove_clients(self) -> None:
        """Remove the clients that the failure does not need. One stays."""
        _minimize(self.plan.clients, lambda clients: bool(clients) and self._accepts(clients=tuple(clients)))

    def close_gaps(self, percents: Sequence[int]) -> None:
        """Shorten the time before the first fault and between faults, and so cut the operations of that time."""
        times_ns = sorted({0, *(fault.at_ns for fault in self.plan.faults)})
        gained_ns = 0
        for before_ns, at_ns in itertools.pairwise(times_ns):
            gap_ns = at_ns - before_ns
            for percent in percents if gap_ns >= SPAN_NS_MIN else ():
                by_ns = gap_ns - _cut(gap_ns, percent)
                if self._move_up(at_ns - gained_ns, by_ns):
                    gained_ns += by_ns
                    break

    def _move_up(self, since_ns: int, by_ns: int) -> bool:
        """Try the faults from `since_ns` on, and the end, at an earlier time."""
        faults = [
            replace(each, at_ns=each.at_ns - by_ns) if each.at_ns >= since_ns else each for each in self.plan.faults
        ]
        for_ns = self.plan.for_ns - by_ns if self.plan.for_ns >= since_ns else self.plan.for_ns
        joins_ns = {
            client: at_ns - by_ns if at_ns >= since_ns else at_ns for client, at_ns in self.plan.joins_ns.items()
        }
        return self._accepts(faults=tuple(faults), for_ns=for_ns, joins_ns=joins_ns)

    def shorten_faults(self) -> None:
        """Let each passing fault, such as a partition, end earlier."""
        for index, fault in enumerate(self.plan.faults):
            for percent in PERCENTS_CUT if fault.for_ns >= SPAN_NS_MIN else ():
                faults = list(self.plan.faults)
                faults[index] = replace(fault, for_ns=_cut(fault.for_ns, percent))
                if self._accepts(faults=tuple(faults)):
                    break

    def cut_operations(self) -> None:
        """Let each client leave as early as possible, by bisection."""
        counts: Counter[str] = Counter()

        def count(log: Log) -> None:
            _, _, client, event, _ = log
            if event == INVOKED:
                counts[client] += 1

        run(self._topology, self.plan, count)
        for client in self.plan.clients:
            too_few = 0
            enough = counts[f"@client-{client}"]
            while enough - too_few > 1:
                middle = (too_few + enough) // 2
                if self._accepts(operations=self.plan.operations | {client: middle}):
                    enough = middle
                else:
                    too_few = middle


def is_same_failure(first: SeedResult, second: SeedResult) -> bool:
    """Return whether two runs break the same rule. All troubles share one rule, so their kinds must agree, too."""
    if (first.verdict, first.rule) != (second.verdict, second.rule):
        return False
    if first.rule == UNEXPLAINED:
        return [each.kind for each in first.unexplained[:1]] == [each.kind for each in second.unexplained[:1]]
    return first.rule != "mistake" or sort_of_mistake(first.because) == sort_of_mistake(second.because)


def _place_of(result: SeedResult) -> str:
    """Return the line of a run's first trouble. Without it, a rare `assert` would give way to a common one."""
    return result.unexplained[0].place if result.rule == UNEXPLAINED else ""


def _cut(span_ns: int, percent: int) -> int:
    return span_ns * (100 - percent) // 100


def _minimize(items: Sequence[T], fails: Callable[[list[T]], bool]) -> None:
    """Call `fails` with ever smaller parts of the items. Go on from each part for which it returns True."""
    kept = list(items)
    size = len(kept)
    while size and kept:
        for start in reversed(range(0, len(kept), size)):  # late items first: the run stays the same up to them
            fewer = kept[:start] + kept[start + size :]
            if fails(fewer):
                kept = fewer
        size = min((size + 1) // 2, len(kept)) if size > 1 else 0
