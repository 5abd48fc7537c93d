"""Draws an *outage*: a run with a fault that lasts for most of the trial's `for`.

No other drawn fault lasts over 8 s, so a longer timeout of a protocol would never run out. An outage is an ordinary
run, since heartbeats notice such a fault.
"""

from __future__ import annotations

from msgspec.structs import replace

from zactor.sim import runner
from zactor.sim.faults import swarm
from zactor.sim.faults.targets import targets_of
from zactor.sim.heap import MILLISECOND_NS, Heap, IntegerRng
from zactor.sim.runner import SeedPlan
from zactor.sim.search.short_runs import slow_answers
from zactor.topology.model import Topology

KINDS = ("partition", "partition", "partition", "pause")
"""Each kind stands as often as it is drawn."""

ANSWER_DELAY_NS = 150 * MILLISECOND_NS
"""The clients get their answers so late, which keeps the run cheap."""


def draw_outage(topology: Topology, long_plan: SeedPlan, number: int) -> SeedPlan | None:
    """Draw the run `number` of a seed as an outage. Return None if the trial allows no such fault."""
    trial = runner.trial_of(topology)
    drawn = runner.as_drawn(topology, long_plan.replicas, long_plan.sharding)
    targets = targets_of(drawn, trial)
    kinds = [kind for kind in KINDS if kind in targets.kinds]
    if not kinds or trial.for_ns <= swarm.FIRST_NS:
        return None
    streams = Heap(runner.streams_of(long_plan.seed, number))
    rng = IntegerRng(streams.stream("outage"))
    clocks = swarm.Clocks(targets.clocks, trial.ppm)
    span_ns = trial.for_ns - swarm.FIRST_NS
    at_ns = swarm.FIRST_NS + span_ns * rng.between(1, 15) // 100
    fault = swarm.draw_fault(rng, rng.pick(kinds), at_ns, targets.nodes, targets.spared, clocks)
    fault = replace(fault, for_ns=span_ns * rng.between(75, 85) // 100)
    if fault.others:
        processes = [[each.name for each in process.instances] for process in drawn.processes]
        others = tuple(name for names in processes if set(names).isdisjoint(fault.nodes) for name in names)
        fault = replace(fault, others=others if others and rng.percent(60) else ("*",))  # `*` has the clients, too
    count = swarm.fewest_clients(trial)
    faults = (*slow_answers(targets, count, ANSWER_DELAY_NS, at_ns, trial.for_ns), fault)
    if trial.steady:
        faults = (*swarm.draw_clocks(streams.stream("clocks"), clocks), *faults)
    return replace(long_plan, short_run=number, clients=tuple(range(count)), faults=faults, for_ns=trial.for_ns)
