"""Runs the short runs of a seed, after its long run has found nothing, until one fails or the budget is spent.

The short runs are light runs where the topology allows that. The budget counts events and not seconds, so a seed has
the same outcome on every computer. A failure counts if an ordinary run of its plan shows it, too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from zactor.account.expectations import Expectations
from zactor.account.troubles import Trouble, merged
from zactor.errors import UserError
from zactor.sim import runner
from zactor.sim.bounds import tiny
from zactor.sim.faultless.course import ClientLoad, load_after, single_faults
from zactor.sim.faults.targets import targets_of
from zactor.sim.guards.escapes import guarded
from zactor.sim.heap import SECOND_NS
from zactor.sim.light.run import lack_of, light_bounds
from zactor.sim.results.shrink import is_same_failure
from zactor.sim.runner import CHECK_FAILED, SeedPlan, SeedResult
from zactor.sim.search.light_runs import LightRuns
from zactor.sim.search.outages import draw_outage
from zactor.sim.search.short_runs import ShortRun, run_short
from zactor.sim.search.storm import CuePair
from zactor.sim.search.ticking import ticking_clocks
from zactor.topology.model import Topology

BUDGET_PERCENT = 70
"""The cost of all short runs, compared with the events of the long run. A storm's event costs a fifth more time."""

EVENTS_MIN = 2000
"""A storm's run is given up after as many events as the long run had, but not before so many."""

USUAL_EVENTS = 40
"""The events for each operation that the tactics of light runs expect. A protocol with more gets longer runs."""

WEIGHT_MAX = 4
"""The most that light runs are made longer for that."""

ENDED_RUNS_MAX = 400
"""The most short runs of a seed whose clients come to an end. These go on until they count together."""

VAIN_CHECKS_MAX = 4
"""So often a seed pays for an ordinary run that does not repeat the failure of a light run."""

OUTAGE_EVERY = 3
"""One of so many seeds has an outage."""

Failed = tuple[SeedPlan, SeedResult]
"""A plan whose ordinary run has failed, and the result of that run."""


class SeedOutcome(NamedTuple):
    """The run that stands for a seed: a later run that has failed, or else the long run.

    `reached` is of all short runs. `warning` says why these have ended early, if they have. `lack` says why they were
    no light runs, if some were not.
    """

    plan: SeedPlan
    result: SeedResult
    reached: frozenset[CuePair] = frozenset()
    warning: str = ""
    lack: str = ""


def search(
    topology: Topology, plan: SeedPlan, result: SeedResult, depth: int = 1, light_depth: int | None = None
) -> SeedOutcome:
    """Go on from the plan and the result of a seed's long run, with `depth` times the usual budget.

    `light_depth` replaces `depth` for light runs. A topology with a `nemesis` gets no short runs. The run without
    faults comes last, so that it changes no other run.
    """
    if result.has_failed:
        return SeedOutcome(plan, result)
    outcome = SeedOutcome(plan, result) if topology.nemesis else _search(topology, plan, result, depth, light_depth)
    if outcome.result.has_failed:
        return outcome
    before = outcome.result
    expectations = before.expectations or Expectations()
    troubles = before.unexplained
    remarks: dict[str, Trouble] = {}
    for after, later in _loaded_plans(topology, plan, result.events):
        found = runner.run(topology, later)
        expectations.merge(replace(found.expectations or Expectations(), lacks=()))
        if found.has_failed:
            outcome = outcome._replace(plan=later, result=replace(found, short_runs=before.short_runs))
        troubles = _first_of_each_kind(outcome.result.unexplained, (*troubles, *found.unexplained))
        for each in found.remarks:
            remarks.setdefault(each.kind, replace(each, what=after + each.what))
        if found.has_failed:
            break
    result = replace(outcome.result, unexplained=troubles, remarks=tuple(remarks.values()), expectations=expectations)
    return outcome._replace(result=result)


def _loaded_plans(topology: Topology, long_plan: SeedPlan, long_events: int) -> Iterator[tuple[str, SeedPlan]]:
    """Yield the run without faults, and in some seeds those after one fault, each with the start of its remarks."""
    load = load_after(long_plan.seed, long_events)
    yield "", replace(long_plan, faults=(), load=load)
    if not load.halvings and not topology.nemesis:
        drawn = runner.as_drawn(topology, long_plan.replicas, long_plan.sharding)
        short = replace(long_plan, for_ns=long_plan.for_ns // 4, load=ClientLoad(load.events // 8))
        for name, faults in single_faults(targets_of(drawn, runner.trial_of(topology))):
            yield f"after {name}, ", replace(short, faults=faults)


def _first_of_each_kind(first: Sequence[Trouble], further: Iterable[Trouble]) -> tuple[Trouble, ...]:
    kinds = {each.kind for each in first}
    return merged((*first, *(each for each in further if each.kind not in kinds)))


def _search(topology: Topology, plan: SeedPlan, result: SeedResult, depth: int, light_depth: int | None) -> SeedOutcome:
    runs = _ShortRuns(topology, plan, result)
    budget = result.events * BUDGET_PERCENT // 100
    warning = ""
    failed = None
    try:
        # Both are too slow to be set up for each light run.
        with tiny(light_bounds(plan.bounds)), guarded(is_on=lambda: False):
            while failed is None and not runs.lack and runs.has_more(budget * (light_depth or depth)):
                failed = runs.try_light()
        while failed is None and runs.lack and runs.has_more(budget * depth):
            failed = runs.try_storm()
        if failed is None and plan.seed % OUTAGE_EVERY == 0:
            failed = runs.try_outage()
    except UserError as problem:  # a judge or an invariant has raised an exception that the trial allows
        warning = f"seed {plan.seed} skips its remaining short runs after an error in short run {runs.count}: {problem}"
    if failed is not None:
        plan, result = failed
    elif result.has_ended and result.verdict == "idle" and runs.count_together():
        result = replace(result, verdict="ok", because="")
    own = result.unexplained if failed is not None else ()  # the trouble that has failed a run stays the first
    troubles = _first_of_each_kind(own, runs.troubles.values())
    result = replace(result, short_runs=runs.count, unexplained=troubles, expectations=runs.expectations)
    return SeedOutcome(plan, result, frozenset(runs.reached), warning, runs.lack)


class _ShortRuns:
    """The short runs of one seed, what they have taught of the trial, and the sums of all runs."""

    def __init__(self, topology: Topology, long_plan: SeedPlan, long_run: SeedResult) -> None:
        self._topology = topology
        trial = runner.trial_of(topology)
        self._long_plan = long_plan
        self._long_run = long_run
        weight = long_run.events // (USUAL_EVENTS * max(long_run.operations, 1))
        # A stuck run shows only after the whole time of `heal`.
        self._events_max = max(long_run.events, EVENTS_MIN) * (2 + trial.heal_ns // max(trial.for_ns, SECOND_NS))
        self._light = LightRuns(topology, long_plan, self._events_max, min(max(weight, 1), WEIGHT_MAX))
        self._spent = 0
        self._vain_checks = 0  # the finds that an ordinary run did not show
        self._operations = long_run.operations
        self._in_flight = long_run.in_flight
        self._acted = Counter(long_run.acted)
        self.lack = lack_of(topology)
        self.count = 0
        self.reached: set[CuePair] = set()
        self.troubles: dict[str, Trouble] = {}  # by kind; only `unexplained: report` lets a run with one pass
        self.expectations = Expectations()
        self._add_account(long_run)

    def has_more(self, budget: int) -> bool:
        """Return whether at least half of a usual run fits into the budget, or the seed needs more runs to count."""
        if self._long_run.has_ended and self.count < ENDED_RUNS_MAX and not self.count_together():
            return True
        return self._spent + self._spent // max(1, 2 * self.count) <= budget

    def count_together(self) -> bool:
        """Return whether all runs together have done as much as one long run must."""
        return not runner.too_little(self._operations, self._acted, self._in_flight)

    def try_light(self) -> Failed | None:
        """Run the next short run as a light run, and return the run to report if it shows a bug."""
        self.count += 1
        short = self._light.run(self.count)
        if self._light.has_datagrams:
            self.lack = "a node uses UDP"
        return self._examine(short)

    def try_storm(self) -> Failed | None:
        """Run the next short run in a storm, and return the run to report if it shows a bug."""
        self.count += 1
        seed = self._long_run.seed
        return self._examine(run_short(self._topology, seed, self.count, self._events_max))

    def try_outage(self) -> Failed | None:
        """Run an outage, and return it if it fails."""
        plan = draw_outage(self._topology, self._long_plan, self.count + 1)
        if plan is None:
            return None
        self.count += 1
        result = self._run(plan)
        return (plan, result) if result.has_failed else None

    def _examine(self, short: ShortRun) -> Failed | None:
        self._spent += short.cost
        self._operations += short.result.operations
        self._in_flight += short.result.in_flight
        self._acted.update(short.result.acted)
        self.reached |= short.reached
        self._add_account(short.result)
        if not short.result.has_failed:
            return None
        plan = short.plan
        result = self._run(plan)  # without the adversary, as the failure's file will run
        if not result.has_failed:
            self._note_unconfirmed(short)
            return None
        if plan.knobs.is_instant and self._needs_standing_clocks(plan, result):
            self.lack = "an actor needs time to pass between two of its turns"
            return None
        return plan, result

    def _needs_standing_clocks(self, plan: SeedPlan, result: SeedResult) -> bool:
        for keeps_lead in (False, True):
            with ticking_clocks(keeps_lead=keeps_lead):
                if is_same_failure(self._run(plan), result):
                    return False
        return True

    def _note_unconfirmed(self, short: ShortRun) -> None:
        """Learn from a violation that an ordinary run does not show."""
        if not short.heals and short.result.rule in self._light.unhealed_judges:  # it needs a whole history
            self._light.unhealed_judges.remove(short.result.rule)
        elif short.plan.knobs.is_instant:
            self._vain_checks += 1
            if self._vain_checks >= VAIN_CHECKS_MAX:
                self.lack = "ordinary runs did not repeat their violations"

    def _run(self, plan: SeedPlan) -> SeedResult:
        result = runner.run(self._topology, plan)
        self._spent += result.events
        self._add_account(result)
        return result

    def _add_account(self, result: SeedResult) -> None:
        """Keep the expectations of a run, and its troubles unless it has failed.

        Raises `UserError` if a judge or an invariant has raised: further short runs would only meet that again.
        """
        if result.expectations:
            self.expectations.merge(result.expectations)
        for each in () if result.has_failed else result.unexplained:
            self.troubles.setdefault(each.kind, each)
        if result.rule == CHECK_FAILED:
            raise UserError(result.because)
