"""Draws the short runs of a seed that has no light runs, and runs each in its storm."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from zactor.sim import runner
from zactor.sim.bounds import draw_bounds
from zactor.sim.faults import swarm
from zactor.sim.faults.targets import FaultTargets, targets_of
from zactor.sim.heap import MILLISECOND_NS, Heap, IntegerRng
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.search.storm import CuePair, Storm
from zactor.sim.search.weather import Weather, draw_weather
from zactor.topology.model import Topology
from zactor.topology.trials import Fault

START_EVENTS = 25
"""The start of a process costs as much time as so many events."""

BOOT_NS = 20 * MILLISECOND_NS
"""The quickest start that a long run draws. A node must be back before its peers' messages are out of date."""


class ShortRun(NamedTuple):
    """A short run that has ended. Its plan has the faults of its adversary."""

    plan: SeedPlan
    result: SeedResult
    reached: set[CuePair]
    cost: int  # in events of a long run
    heals: bool = True  # a light run may end before the healing


def run_short(topology: Topology, seed: int, number: int, events_max: int) -> ShortRun:
    """Draw the short run `number` of a seed, and run it in its storm.

    Unless the trial is strict, the run begins as each long run does: all clients together, and without faults.
    """
    trial = runner.trial_of(topology)
    streams = Heap(runner.streams_of(seed, number))
    rng = IntegerRng(streams.stream("storm"))
    weather = draw_weather(rng)
    _, replicas, sharding = swarm.draw_sizes(streams.stream("swarm"), trial)
    drawn = runner.as_drawn(topology, replicas, sharding)
    targets = targets_of(drawn, trial)
    joins_ns = _draw_joins(rng, weather, swarm.fewest_clients(trial), swarm.most_clients(trial))
    calm_ns = 0 if trial.strict else swarm.FIRST_NS
    if calm_ns:
        joins_ns = [0] * len(joins_ns)
    faults = slow_answers(targets, len(joins_ns), weather.answer_delay_ns, calm_ns, weather.span_ns)
    if trial.steady:
        faults += swarm.draw_clocks(streams.stream("clocks"), swarm.Clocks(targets.clocks, trial.ppm))
    plan = SeedPlan(
        seed=seed,
        short_run=number,
        knobs=replace(swarm.draw_knobs(streams.stream("knobs")), boot_ns=BOOT_NS),
        clients=tuple(range(len(joins_ns))),
        joins_ns={client: at_ns for client, at_ns in enumerate(joins_ns) if at_ns},
        replicas=replicas,
        sharding=sharding,
        faults=faults,
        for_ns=weather.span_ns,
        bounds=draw_bounds(streams.stream("bounds"), trial.bounds, seed),
    )
    storm = Storm(drawn, targets, weather, rng, calm_ns, events_max)
    result = runner.run(topology, plan, adversary=storm)
    schedule = sorted([*faults, *storm.faults], key=lambda fault: fault.at_ns)
    starts = len(drawn.processes) + len(joins_ns) + sum(result.faults.get(kind, 0) for kind in ("kill", "power"))
    return ShortRun(replace(plan, faults=tuple(schedule)), result, storm.reached, result.events + START_EVENTS * starts)


def _draw_joins(rng: IntegerRng, weather: Weather, fewest: int, most: int) -> list[int]:
    """Draw when each client starts, in the order of their numbers.

    A client that stays with its server never sees a deposed leader, but a new client may. Few clients make few
    operations, which cost little, and leave short logs that differ. A workload may need the `fewest` clients that each
    long run has, so those join at the healing, if not before.
    """
    joins_ns = [0]
    for _ in range(most - 1):
        if rng.percent(weather.early_chance):
            joins_ns.append(0)
        elif rng.percent(weather.late_chance):
            joins_ns.append(rng.below(weather.span_ns))
    return sorted(joins_ns) + [weather.span_ns] * (fewest - len(joins_ns))


def slow_answers(targets: FaultTargets, clients: int, delay_ns: int, at_ns: int, until_ns: int) -> tuple[Fault, ...]:
    """Return the fault that delays the answers to all clients, if there is a delay and the trial allows it."""
    if not delay_ns or "slow" not in targets.kinds:
        return ()
    names = tuple(f"@client-{number}" for number in range(clients))
    nodes = tuple(targets.nodes)
    for_ns = until_ns - at_ns
    return (Fault(at_ns=at_ns, do="slow", nodes=nodes, others=names, one_way=True, by_ns=delay_ns, for_ns=for_ns),)
