"""Runs the short runs of a seed, after its long run has found nothing, until one fails or the budget is spent.

The short runs are light runs where the topology allows that. The budget counts events and not seconds, so a seed has
the same outcome on every computer. A failure counts only if an ordinary run of its plan shows it, too. Unless the
trial is strict, it must be a violation that passes `rule.py`, and other failures are warnings.

A trouble in the account of a short run is reported if an ordinary run shows it, too. That run is outside of the budget,
so that a seed has the same short runs whatever its account has.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from msgspec.structs import replace

from zactor.account.expectations import Expectations
from zactor.account.troubles import Trouble, merged
from zactor.errors import UserError
from zactor.sim import runner
from zactor.sim.bounds import tiny
from zactor.sim.escapes import guarded
from zactor.sim.heap import SECOND_NS
from zactor.sim.light.run import lack_of, light_bounds
from zactor.sim.runner import CHECK_FAILED, SeedPlan, SeedResult, SeedWarning
from zactor.sim.search.light_runs import LightRuns
from zactor.sim.search.outages import draw_outage
from zactor.sim.search.rule import Failed, counting_run, is_find
from zactor.sim.search.set_up import has_set_up
from zactor.sim.search.short_runs import ShortRun, run_short
from zactor.sim.search.storm import CuePair
from zactor.sim.search.ticking import ticking_clocks
from zactor.sim.seen import UNEXPLAINED
from zactor.sim.shrink import is_same_failure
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
"""So often a seed pays for ordinary runs that end in no report: for each rule, and for light runs as a whole."""

OUTAGE_EVERY = 3
"""One of so many seeds has an outage."""

_IF_STRICT = ". If your checks must hold in any run, write `strict: true` under `sim`"
NEEDS_SHORT_FAULTS = "in a run with a fault that lasted for most of `for`" + _IF_STRICT
NEEDS_CALM_TO_RECOVER = "in a short run that made no progress after its faults had ended" + _IF_STRICT
NEEDS_LONG_RUN = (
    "in a short run, but not when that run was repeated at full length and with no faults at its start. Either your"
    " check works only under those conditions, or the short run has found a bug" + _IF_STRICT
)
NEEDS_TRAFFIC = (
    "in a run whose clients stopped as soon as the faults ended. This is no bug if your protocol needs further requests"
    " to converge. If it must converge without requests, write `settles_at_rest: true` under `sim`"
)


class DoubtfulFailure(NamedTuple):
    """A violation that a correct protocol may have, too. `because` completes the words "the rule was broken"."""

    plan: SeedPlan
    result: SeedResult
    because: str
    key: str = "strict"  # the key of the trial with which it would count

    def warning(self) -> SeedWarning:
        """Return this failure as it stands in the result of its seed."""
        run = self.result
        return SeedWarning(
            verdict=run.verdict, rule=run.rule, because=run.because, short_run=run.short_run, key=self.key
        )


class SeedOutcome(NamedTuple):
    """The run that stands for a seed: a short run that has failed, or else the long run.

    `reached` is of all short runs. `warning` says why these have ended early, if they have. `lack` says why they were
    no light runs, if some were not. `troubled` has the plans of the short runs that have added to `result.unexplained`.
    """

    plan: SeedPlan
    result: SeedResult
    reached: frozenset[CuePair] = frozenset()
    warning: str = ""
    doubts: tuple[DoubtfulFailure, ...] = ()
    lack: str = ""
    troubled: tuple[SeedPlan, ...] = ()


def search(
    topology: Topology, plan: SeedPlan, result: SeedResult, depth: int = 1, light_depth: int | None = None
) -> SeedOutcome:
    """Go on from the plan and the result of a seed's long run, with `depth` times the usual budget.

    `light_depth` replaces `depth` for light runs. A topology with a `nemesis` gets no short runs.
    """
    if topology.nemesis or result.verdict in ("violation", "stuck"):
        return SeedOutcome(plan, result)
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
    except UserError as problem:  # a judge or an invariant has raised; the long run did not mind
        warning = f"seed {plan.seed} skips its remaining short runs after an error in short run {runs.count}: {problem}"
    if failed is not None:
        plan, result = failed
    elif result.has_ended and result.verdict == "idle" and runs.count_together():
        result = replace(result, verdict="ok", because="")
    result = replace(result, short_runs=runs.count, warnings=tuple(each.warning() for each in runs.doubts.values()))
    own = result.unexplained if failed is not None else ()  # the trouble that has failed a run stays the first
    further = (each for each in runs.troubles.values() if all(each.kind != known.kind for known in own))
    result = replace(result, unexplained=merged((*own, *further)), expectations=runs.expectations)
    doubts = tuple(runs.doubts.values())
    return SeedOutcome(plan, result, frozenset(runs.reached), warning, doubts, runs.lack, tuple(runs.troubled))


class _ShortRuns:
    """The short runs of one seed, what they have taught of the trial, and the sums of all runs."""

    def __init__(self, topology: Topology, long_plan: SeedPlan, long_run: SeedResult) -> None:
        self._topology = topology
        self._trial = runner.trial_of(topology)
        self._long_plan = long_plan
        self._long_run = long_run
        weight = long_run.events // (USUAL_EVENTS * max(long_run.operations, 1))
        self._light = LightRuns(topology, long_plan, min(max(weight, 1), WEIGHT_MAX))
        self._events_max = max(long_run.events, EVENTS_MIN)
        if self._trial.strict:  # a stuck run shows only after the whole time of `heal`
            self._events_max *= 2 + self._trial.heal_ns // max(self._trial.for_ns, SECOND_NS)
            self._light.healing_events = self._events_max
        self._decides_once = long_run.has_ended and long_run.verdict == "idle"
        self._starts_calmly = not self._trial.strict and has_set_up(topology, long_plan)
        self._spent = 0
        self._vain_checks: Counter[str] = Counter()  # by rule; under "" the finds that an ordinary run did not show
        self._operations = long_run.operations
        self._in_flight = long_run.in_flight
        self._acted = Counter(long_run.acted)
        self.lack = lack_of(topology)
        self.count = 0
        self.reached: set[CuePair] = set()
        self.doubts: dict[str, DoubtfulFailure] = {}  # the first of each sort
        self.troubles: dict[str, Trouble] = {each.kind: each for each in long_run.unexplained}
        self.troubled: list[SeedPlan] = []
        self.expectations = Expectations()
        self._add_expectations(long_run)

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
        short = self._light.run(self.count, starts_calmly=self._starts_calmly)
        if self._light.has_datagrams:
            self.lack = "a node uses UDP"
        return self._examine(short)

    def try_storm(self) -> Failed | None:
        """Run the next short run in a storm, and return the run to report if it shows a bug."""
        self.count += 1
        seed = self._long_run.seed
        return self._examine(run_short(self._topology, seed, self.count, self._events_max, sets_up=self._starts_calmly))

    def try_outage(self) -> Failed | None:
        """Run an outage, and return it if it fails a strict trial. Any other trial may count on shorter faults."""
        plan = draw_outage(self._topology, self._long_plan, self.count + 1)
        if plan is None:
            return None
        self.count += 1
        result = self._run(plan)
        self._add_troubles(plan, result)
        if not self._is_failure(result):
            return None
        if self._trial.strict or result.rule == UNEXPLAINED:
            return plan, result
        self._doubt(plan, result, NEEDS_SHORT_FAULTS)
        return None

    def _is_failure(self, result: SeedResult) -> bool:
        return result.verdict == "stuck" or is_find(result) or (self._trial.strict and result.verdict == "violation")

    def _doubt(self, plan: SeedPlan, result: SeedResult, because: str, key: str = "strict") -> None:
        self.doubts.setdefault(because, DoubtfulFailure(plan, result, because, key))

    def _examine(self, short: ShortRun) -> Failed | None:
        self._spent += short.cost
        self._operations += short.result.operations
        self._in_flight += short.result.in_flight
        self._acted.update(short.result.acted)
        self.reached |= short.reached
        self._add_expectations(short.result)
        if not self._is_failure(short.result):
            self._confirm_troubles(short)
        _stop_at_failed_check(short.result)
        if not self._is_failure(short.result) or self._vain_checks[short.result.rule] >= VAIN_CHECKS_MAX:
            return None
        plan = short.plan
        result = self._run(plan)  # without the adversary, as the failure's file will run
        if not self._is_failure(result):
            self._note_unconfirmed(short)
            return None
        if plan.knobs.is_instant and self._needs_standing_clocks(plan, result):
            self.lack = "an actor needs time to pass between two of its turns"
            return None
        trial = self._trial
        if plan.stops_clients and result.rule in trial.settles and not trial.settles_at_rest:
            self._light.stops_clients = False
            self._doubt(plan, result, NEEDS_TRAFFIC, "settles_at_rest")
            return None
        if trial.strict or result.rule == UNEXPLAINED:
            return plan, result
        self._add_troubles(plan, result)
        if result.verdict == "stuck":
            self._vain_checks[result.rule] = VAIN_CHECKS_MAX
            self._doubt(plan, result, NEEDS_CALM_TO_RECOVER)
            return None
        failed = counting_run(self._topology, (plan, result), self._run, has_calm_start=not self._decides_once)
        if failed is None:
            self._starts_calmly = not self._decides_once  # a real bug will show in such runs, too
            self._vain_checks[result.rule] += 1
            self._doubt(plan, result, NEEDS_LONG_RUN)
        return failed

    def _needs_standing_clocks(self, plan: SeedPlan, result: SeedResult, *, is_paid: bool = True) -> bool:
        for keeps_lead in (False, True):
            with ticking_clocks(keeps_lead=keeps_lead):
                if is_same_failure(self._run(plan) if is_paid else runner.run(self._topology, plan), result):
                    return False
        return True

    def _note_unconfirmed(self, short: ShortRun) -> None:
        """Learn from a violation that an ordinary run does not show."""
        if not short.heals and short.result.rule in self._light.unhealed_judges:  # it needs a whole history
            self._light.unhealed_judges.remove(short.result.rule)
        elif short.plan.knobs.is_instant:
            self._vain_checks[""] += 1
            if self._vain_checks[""] >= VAIN_CHECKS_MAX:
                self.lack = "ordinary runs did not repeat their violations"

    def _run(self, plan: SeedPlan) -> SeedResult:
        result = runner.run(self._topology, plan)
        self._spent += result.events
        if result.rule == CHECK_FAILED:
            self._add_troubles(plan, result)
        _stop_at_failed_check(result)
        return result

    # --- the accounts of the runs
    def _add_expectations(self, result: SeedResult) -> None:
        if result.expectations:
            self.expectations.merge(result.expectations)

    def _confirm_troubles(self, short: ShortRun) -> None:
        """Repeat a short run with a new kind of trouble as an ordinary run, and keep the troubles of that run."""
        new = [each.kind for each in short.result.unexplained if each.kind not in self.troubles]
        if any(self._vain_checks[kind] < VAIN_CHECKS_MAX for kind in new):
            self._vain_checks.update(new)
            result = runner.run(self._topology, short.plan)
            is_doubtful = short.plan.knobs.is_instant and self._only_if_clocks_stand(short.plan, result)
            if not is_doubtful:
                self._add_troubles(short.plan, result)

    def _only_if_clocks_stand(self, plan: SeedPlan, result: SeedResult) -> bool:
        """Return whether a new trouble of a run may be due to the clocks of a light run, which stand still."""
        new = next((each.kind for each in result.unexplained if each.kind not in self.troubles), None)
        if new is None:
            return False
        failing = replace(plan, fails_at=new)
        return self._needs_standing_clocks(failing, runner.run(self._topology, failing), is_paid=False)

    def _add_troubles(self, plan: SeedPlan, result: SeedResult) -> None:
        new = {each.kind: each for each in result.unexplained if each.kind not in self.troubles}
        if new:
            self.troubles |= new
            self.troubled.append(plan)


def _stop_at_failed_check(result: SeedResult) -> None:
    """Raise `UserError` if a judge or an invariant has raised: further short runs would only meet that again."""
    if result.rule == CHECK_FAILED:
        raise UserError(result.because)
