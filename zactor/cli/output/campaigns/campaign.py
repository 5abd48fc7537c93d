"""A campaign takes the reports of seeds as they come: it prints each, keeps the failures, and sums all up."""

from __future__ import annotations

import shlex
import sys
from functools import partial
from pathlib import Path

from zactor.cli.common import FAILED, OK, VIOLATION, say
from zactor.cli.output.campaigns.failures import (
    print_result,
    print_shrunk,
    say_recorded,
    show_recorded,
    shrunk,
)
from zactor.live.home.folders import command_name
from zactor.logs import capture
from zactor.logs.capture.listeners import InTurns
from zactor.sim import runner
from zactor.sim.faults.swarm import FIRST_NS
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.topology.model import Topology
from zactor.topology.plugins.registry import is_file
from zactor.trials.campaigns.bundles import FAILURES, bundles_of, keep
from zactor.trials.campaigns.seeds import SeedReport, name_of
from zactor.trials.campaigns.summary import CampaignSummary, coverage_lines, failing_lines
from zactor.trials.campaigns.unexplained import CampaignAccount
from zactor.trials.recorded_sim import run_recorded
from zactor.values.texts.text import shown

MANY_SEEDS = 100
"""From this many seeds on, a campaign fails if an event that is marked `sometimes` never happened."""

RECORDED_MAX = 10
"""The most failures that a campaign records unasked. A later failure is recorded when its bundle is run."""


class Campaign:
    """Prints the results of simulated seeds as they come, writes a bundle for each failure, and prints a summary."""

    def __init__(
        self, topology: Topology, folder: Path | None, *, smaller: bool, record: str | None, as_json: bool
    ) -> None:
        self._topology = topology
        self.bundles = bundles_of(topology, folder)
        self._smaller = smaller
        self._record = record
        self._recorded = 0
        self._has_warned = False
        self._as_json = as_json
        self._shows_changes = not as_json  # only for the first failure, since that replays several actors
        self.summary = CampaignSummary()
        self._account = CampaignAccount(runner.trial_of(topology))
        self._held: SeedReport | None = None

    def add_report(self, report: SeedReport) -> None:
        """Print a seed's result, and keep its bundle if the seed failed.

        While the seeds lack something, such as any answer to a function, a passed seed waits for the next one. If none
        comes, it bears that lack.
        """
        self.print_held()
        self._account.add(report.result)
        if self._account.unmet() and report.result.verdict not in FAILURES:
            self._held = report
        else:
            self._print(report)

    def print_held(self, *, is_last: bool = False) -> None:
        """Print the seed that waits, if any."""
        report = self._held
        self._held = None
        if report is not None:
            self._print(report, self._account.as_last(report.result) if is_last else None)

    def _print(self, report: SeedReport, shown_result: SeedResult | None = None) -> None:
        result = shown_result or report.result
        self.summary.add(result, report.long_run)
        self.summary.tally.merge(report.tally)
        self.summary.coverage.merge(report.coverage)
        self.summary.novelty.add(report.reached)
        self.summary.lack = self.summary.lack or report.lack
        print_result(result, as_json=self._as_json, troubles=self._account.new_troubles(result))
        if report.warning and not self._has_warned:
            self._has_warned = True
            say(report.warning)
        if report.result.verdict in FAILURES:  # no single run shows what a whole campaign lacks
            self._keep(report.plan, result)
        elif self._record == "full":
            say_recorded(result, self.bundles / name_of(result.seed))

    @capture.listening(InTurns(is_simulated=True))
    def _keep(self, plan: SeedPlan, result: SeedResult) -> None:
        """Write the bundle, the file that repeats a failed seed. Shrink and record the failure as the flags ask."""
        path = keep(self._topology, plan, result, self.bundles)
        say(f"seed {result.seed}: run it again with: {command_name()} sim {shlex.quote(shown(path))}")
        to_shrink = "" if self._smaller else "--shrink to make the run small, and "
        say(f"seed {result.seed}: add {to_shrink}--story --changes to see what led to the failure")
        if _may_rely_on_calm_start(plan, result):
            say(
                f"seed {result.seed}: the run had early faults or late clients; if your check relies on a calm start, "
                "write `strict: false` under `sim`"
            )
        if plan.bounds and not self._smaller:
            say(
                f"seed {result.seed}: the run had tiny bounds (very small internal limits); --shrink finds out which "
                "of them the failure needs"
            )
        is_recorded = self._record == "full"
        if self._smaller:
            self._smaller = False
            is_recorded = False
            found = shrunk(self._topology, plan, result, partial(keep, self._topology, folder=self.bundles))
            if not self._as_json:
                print_shrunk(plan, result, found)
            plan = found.plan
            result = found.result
        if not is_recorded:
            if self._record == "off" or self._recorded >= RECORDED_MAX:
                return
            self._recorded += 1
            if run_recorded(self._topology, plan, path.with_suffix("")).trace != result.trace:
                say(
                    f"seed {result.seed} does not repeat: two runs with this seed differed, so something in the code "
                    "is not deterministic"
                )
        show_recorded(self._topology, result, path.with_suffix(""), has_last_changes=self._shows_changes)
        self._shows_changes = False

    def end(self) -> int:
        """Print the summary, and return the exit code. A single seed shows only watched lines and failing handlers."""
        self.print_held(is_last=True)
        summary = self.summary
        for notice in self._account.unused_allowances() if summary.count else ():
            say(notice)
        if not self._as_json:
            of_one_seed = coverage_lines if summary.coverage.lines else failing_lines
            for line in summary.lines() if summary.count > 1 else of_one_seed(summary.coverage):
                sys.stdout.write(f"{line}\n")
        for line in () if self._as_json else self._account.last_lines(summary.count):
            sys.stdout.write(f"{line}\n")
        if any(summary.verdicts[word] for word in FAILURES):
            return VIOLATION
        if summary.count >= MANY_SEEDS and summary.never_seen():
            return FAILED
        return OK if summary.verdicts["ok"] == summary.count else FAILED


def _may_rely_on_calm_start(plan: SeedPlan, result: SeedResult) -> bool:
    """Return whether a check of the user has failed in a run that began as no long run does."""
    is_of_user = result.rule in ("answer", "mistake") or is_file(result.rule)
    has_early_faults = any(each.at_ns < FIRST_NS and each.do not in ("step", "drift") for each in plan.faults)
    return is_of_user and bool(plan.short_run) and (has_early_faults or bool(plan.joins_ns))
