"""Draws the light runs of a seed, and runs each against its adversary."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from zactor.sim import runner
from zactor.sim.faults import swarm
from zactor.sim.heap import MILLISECOND_NS, Heap, IntegerRng
from zactor.sim.light.run import HealedRun, LightRun, UnhealedRun, light_bounds
from zactor.sim.runner import SeedPlan, TrialClasses
from zactor.sim.search.adversary import LightAdversary, opponents_in
from zactor.sim.search.short_runs import BOOT_NS, ShortRun, slow_answers
from zactor.sim.search.tactics import LISTENING, WARM_ANSWERS, WATCHING, Tactics, draw_tactics
from zactor.sim.world import Knobs, Log, Simulation
from zactor.topology.model import Topology
from zactor.topology.trials import Fault

START_EVENTS = 10
"""The start of a process in a light run costs as much time as so many of its events."""

COST_PERCENT = 90
"""The time of an event of a light run, compared with that of a long run."""

HEALING_PERCENT_MAX = 12
SETTLING_PERCENT_MAX = 35
"""The most of all cost that goes to healings: usually, and if some checks need a healing."""

WARMING_NS = 2000 * MILLISECOND_NS
WARMING_EVENTS = 2000
"""A run that waits for its first answers has so much more time, and so many events for that."""

CALM_EVENTS = 20_000
"""The most events of a calm start. The events of the tactics count from its end."""

CALM_LATENCIES_NS = (2_000_000, 10_000_000, 10_000_000)
SYNCS_NS = (500_000, 5_000_000)


class LightRuns:
    """Makes the light runs of a seed, with the numbers of replicas of its long run. The caller sets `light_bounds`.

    Each run may have `weight` times the events of its tactics, and `healing_events` for its healing.
    The caller may change the public fields.
    """

    def __init__(self, topology: Topology, long_plan: SeedPlan, healing_events: int, weight: int = 1) -> None:
        self._weight = weight
        self._long_plan = replace(long_plan, bounds=light_bounds(long_plan.bounds))
        self._classes = TrialClasses(runner.as_drawn(topology, long_plan.replicas, long_plan.sharding))
        self._trial = self._classes.trial
        self._opponents = opponents_in(self._classes.topology, self._trial)
        self.unhealed_judges = list(self._classes.judges)  # those that can judge a run before its healing
        self._stops_clients = bool(self._trial.settles) and self._trial.settles_at_rest  # in some runs, at the healing
        self._has_changes = False
        self._warming_chance = 0  # faults from the start would keep a slow protocol from ever working
        self._healing_events = healing_events
        self._cost = 0
        self._healing_cost = 0
        self.has_datagrams = False

    def run(self, number: int, listen: Callable[[Log], None] | None = None) -> ShortRun:
        """Draw the light run `number`, and run it. Its plan has the faults only after a trouble, or with `listen`."""
        with runner.collector_off():
            return self._run(number, listen)

    def _run(self, number: int, listen: Callable[[Log], None] | None) -> ShortRun:
        streams = Heap(runner.streams_of(self._long_plan.seed, number))
        rng = IntegerRng(streams.stream("tactics"))
        is_first = not self._cost
        if is_first:
            self._has_changes = self._nodes_talk_alone(rng)
        stops_clients = not is_first and self._stops_clients and rng.percent(20)
        lot = 100 if is_first else rng.below(100)
        calm_ns = 0 if self._trial.strict else swarm.FIRST_NS
        tactics = WATCHING
        if not is_first:
            tactics = draw_tactics(rng, has_changes=self._has_changes, has_broadcasts=bool(self._opponents.broadcasts))
        heals = lot < self._healing_chance(tactics)
        stops_clients = stops_clients and heals
        tactics = self._fitted(tactics, rng, calm_ns, heals=heals)
        if stops_clients:  # replicas differ in the end only if their last messages were lost
            tactics = tactics._replace(hold_chance=max(tactics.hold_chance, 25), wait_chance=0, cut_chance=100)
        warming_events = self._weight * WARMING_EVENTS if tactics.warms_up else 0
        events = tactics.events + (CALM_EVENTS if calm_ns else warming_events)
        plan = replace(self._draw_plan(rng, tactics, calm_ns), short_run=number, stops_clients=stops_clients)
        if self._trial.steady:
            clocks = swarm.Clocks(self._opponents.targets.clocks, self._trial.ppm)
            plan = replace(plan, faults=(*plan.faults, *swarm.draw_clocks(streams.stream("clocks"), clocks)))
        adversary = LightAdversary(self._opponents, tactics, rng, calm_ns)
        run: LightRun
        if heals:
            run = HealedRun(
                self._classes,
                plan,
                events,
                self._healing_events,
                adversary.end_faults,
                listen=listen,
                adversary=adversary,
            )
        else:
            judges = self.unhealed_judges
            run = UnhealedRun(self._classes, plan, events, judges, listen=listen, adversary=adversary)
        ends: list[Simulation] = []
        result = run.run(ended=ends.append)
        [sim] = ends
        if is_first and result.operations < WARM_ANSWERS and not result.has_ended:
            self._warming_chance = 70
        self.has_datagrams |= any(world.udp_ports for world in sim.worlds)
        if result.verdict in ("violation", "stuck") or result.unexplained or listen is not None:
            plan = _with_faults(run.plan, adversary.faults(), sim.now_ns - adversary.began_ns)
        cost = (result.events + START_EVENTS * len(sim.worlds)) * COST_PERCENT // 100
        self._cost += cost
        if isinstance(run, HealedRun) and run.events_before is not None:
            healing_cost = (result.events - run.events_before) * COST_PERCENT // 100
            self._healing_cost += healing_cost
            if not (self._needs_healing or self._classes.judges):
                # This run has healed only for the check of progress, which must not cost a seed its last runs.
                cost = max(START_EVENTS, cost - healing_cost - tactics.closing_events)
        return ShortRun(plan, result, adversary.reached, cost, heals)

    def _fitted(self, tactics: Tactics, rng: IntegerRng, calm_ns: int, *, heals: bool) -> Tactics:
        """Give drawn tactics the time and the events that this trial and this run need."""
        events = self._weight * tactics.events
        closing_events = tactics.events // 5 if heals else 0
        if heals and self._needs_healing:  # later faults and requests might repair what these checks look for
            events = min(events, events * rng.between(10, 150) // 100)
        warms_up = rng.percent(self._warming_chance)
        span_ns = tactics.span_ns + calm_ns + (WARMING_NS if warms_up else 0)
        events += closing_events
        return tactics._replace(span_ns=span_ns, events=events, warms_up=warms_up, closing_events=closing_events)

    def _nodes_talk_alone(self, rng: IntegerRng) -> bool:
        """Make a run without clients and faults, and return whether a node sends a message in it."""
        plan = replace(self._draw_plan(rng, LISTENING, 0), clients=(), joins_ns={})
        adversary = LightAdversary(self._opponents, LISTENING, rng, 0)
        events = LISTENING.events * len(self._opponents.names)
        UnhealedRun(self._classes, plan, events, (), adversary=adversary).run()
        return adversary.has_seen_message

    @property
    def _needs_healing(self) -> bool:
        classes = self._classes
        return bool(classes.settles or classes.workload.last_client) or len(self.unhealed_judges) < len(classes.judges)

    def _healing_chance(self, tactics: Tactics) -> int:
        """Return the chance in percent that a run heals. A healing pays most after a run with many events."""
        percent_max = SETTLING_PERCENT_MAX if self._needs_healing else HEALING_PERCENT_MAX
        if 100 * self._healing_cost > percent_max * self._cost:
            return 0
        if self._needs_healing:
            return 80
        return min(100, tactics.events // 12)

    def _draw_plan(self, rng: IntegerRng, tactics: Tactics, calm_ns: int) -> SeedPlan:
        fewest = swarm.fewest_clients(self._trial)
        most = swarm.most_clients(self._trial)
        joins_ns = [0] * min(most, max(tactics.early_clients, fewest if calm_ns else 1))
        if not calm_ns:
            late_ns = [
                rng.below(tactics.span_ns) for _ in range(most - len(joins_ns)) if rng.percent(tactics.late_chance)
            ]
            joins_ns += sorted(late_ns)
            joins_ns += [tactics.span_ns] * (fewest - len(joins_ns))  # a workload may need those that a long run has
        # A calm start costs least where the clients get few answers.
        latency_ns = max(tactics.latency_ns, rng.pick(CALM_LATENCIES_NS)) if calm_ns else tactics.latency_ns
        knobs = Knobs(
            latency_ns=latency_ns,
            jitter_ns=latency_ns,
            turn_ns=1000,
            sync_ns=rng.pick(SYNCS_NS) if rng.percent(tactics.sync_chance) else 0,
            boot_ns=BOOT_NS,
            is_instant=True,
        )
        targets = self._opponents.targets
        return replace(
            self._long_plan,
            knobs=knobs,
            clients=tuple(range(len(joins_ns))),
            joins_ns={client: at_ns for client, at_ns in enumerate(joins_ns) if at_ns},
            faults=slow_answers(targets, len(joins_ns), tactics.answer_delay_ns, calm_ns, tactics.span_ns),
            for_ns=tactics.span_ns,
        )


def _with_faults(plan: SeedPlan, faults: list[Fault], ended_ns: int) -> SeedPlan:
    """Return a plan with the faults of its adversary, up to the time at which its light run has ended."""
    for_ns = min(plan.for_ns, ended_ns + 1)
    faults = sorted([*plan.faults, *faults], key=lambda fault: fault.at_ns)
    return replace(plan, faults=tuple(each for each in faults if each.at_ns <= for_ns), for_ns=for_ns)
