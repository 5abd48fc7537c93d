"""Runs a plan as a light run. The course is that of `TrialRun`, but it may end before the healing."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from zactor.errors import UserError
from zactor.sim.bounds import tiny
from zactor.sim.light.world import LightSimulation
from zactor.sim.runner import SeedPlan, SeedResult, TrialClasses, TrialEnd, TrialRun, as_drawn, collector_off
from zactor.topology.model import Topology
from zactor.topology.trials import FAULTS

PROCESSES_MAX = 30
"""With more processes, their start would be most of a light run."""

START_EVENTS_MAX = 20_000
"""A light run is given up if its nodes are not ready after so many events."""

SETTLING_EVENTS_MAX = 200_000
"""A light run has so many events more for `settles`, which fails only after the whole time of `heal`."""

EVENTS_MAX = 1_000_000
"""A light run of a given plan is given up after so many events."""

FAULT_KINDS = frozenset(
    {kind for kind, about in FAULTS.items() if about.aim == "node" and kind not in ("busy", "fail_restore")}
    | {"partition", "cut", "slow"}
)
"""The faults that a light run knows. The others need frames or heartbeats."""


def lack_of(topology: Topology) -> str:
    """Return what a topology uses that light runs lack, or "" if they can run it."""
    if topology.sim is not None and topology.sim.paths:
        return "the trial has `paths`"
    if any(node.sharding for node in topology.nodes.values()):
        return "a node has keys or copies"
    if len(topology.processes) > PROCESSES_MAX:
        return f"the topology has more than {PROCESSES_MAX} processes"
    return ""


def light_bounds(bounds: Mapping[str, int]) -> dict[str, int]:
    """Return the tiny bounds without those of the kernel.

    Tiny frames, windows and passes would give the ordinary run of a plan another course, and so lose its find.
    """
    return {bound: value for bound, value in bounds.items() if not bound.startswith("zactor.kernel.")}


def light_runner(topology: Topology, first: SeedPlan) -> Callable[[SeedPlan, float | None], SeedResult] | None:
    """Return a function that makes light runs of `first` and of smaller plans, or None if `first` can have none.

    The function takes a plan, and the `limit_s` of `runner.run`.
    """
    if not first.knobs.is_instant or lack_of(topology) or any(each.do not in FAULT_KINDS for each in first.faults):
        return None
    classes = TrialClasses(as_drawn(topology, first.replicas, first.sharding))

    def run(plan: SeedPlan, limit_s: float | None) -> SeedResult:
        with collector_off(), tiny(plan.bounds):
            return LightRun(classes, plan, EVENTS_MAX, limit_s=limit_s).run()

    return run


class LightRun(TrialRun):
    """A light run of a plan with the knob `is_instant`. It is given up as "unknown" after `events_max` events.

    The `options` are those of `TrialRun`.
    """

    _sim: LightSimulation

    def __init__(self, classes: TrialClasses, plan: SeedPlan, events_max: int, **options: Any) -> None:
        super().__init__(classes, plan, **options)
        self._events_max = events_max

    @property
    def plan(self) -> SeedPlan:
        """The plan of the run, without the faults of its adversary."""
        return self._plan

    def _new_simulation(self, seed: int) -> LightSimulation:
        return LightSimulation(seed, self._plan.knobs, self._topology.peer_timeout_ns)

    def _start(self) -> None:
        self._sim.wakings_max = START_EVENTS_MAX
        super()._start()
        self._sim.wakings_max = self._sim.wakings + self._events_max

    def _settle(self) -> None:
        self._sim.wakings_max += SETTLING_EVENTS_MAX
        super()._settle()

    def _await_stragglers(self) -> None:
        """Wait for nothing: a light run mostly ends in the midst of its faults, and the wait would double its cost."""

    def _step(self, end_ns: int) -> None:
        self._run_until(end_ns)
        if self._sim.wakings >= self._sim.wakings_max:
            raise TrialEnd("unknown", "the run was stopped at its event limit")


class HealedRun(LightRun):
    """A light run whose faults end after `events_max` events, if their time is not over before.

    `end_faults` then stops the adversary, and returns the time of the healing, which may take `healing_events` more.
    Afterwards `plan` has that time, and `events_before` counts the events up to it.
    """

    events_before: int | None = None

    def __init__(
        self,
        classes: TrialClasses,
        plan: SeedPlan,
        events_max: int,
        healing_events: int,
        end_faults: Callable[[], int],
        **options: Any,
    ) -> None:
        super().__init__(classes, plan, events_max, **options)
        self._healing_events = healing_events
        self._end_faults = end_faults

    def _endure(self) -> None:
        sim = self._sim
        began_ns = sim.now_ns
        self._run_until(began_ns + self._plan.for_ns)
        self.events_before = sim.inputs()
        sim.wakings_max = sim.wakings + self._healing_events
        end_ns = self._end_faults()
        self._plan = replace(self._plan, for_ns=end_ns - began_ns)
        joining = [client for (client,) in sim.forget(lambda event, _: event == self._join)]
        for client in sorted(joining, key=self._clients.index):
            sim.push(end_ns, self._join, client)
        self._step(end_ns)


class UnhealedRun(LightRun):
    """A light run that ends with its faults, or after `events_max` events. The `judges` get the history so far.

    Most violations show before the healing, and the healing would double the cost of a run.
    """

    def __init__(
        self, classes: TrialClasses, plan: SeedPlan, events_max: int, judges: Sequence[str], **options: Any
    ) -> None:
        super().__init__(classes, plan, events_max, **options)
        self._judges = judges

    def _course(self) -> None:
        self._start()
        self._run_until(self._sim.now_ns + self._plan.for_ns)
        for name in self._judges:
            try:
                self._judge([name])
            except UserError as problem:  # it may expect a whole history; an ordinary run will tell
                raise TrialEnd("violation", str(problem), name) from None
