"""Plans a plain `up` on a running topology, in which only the nodes that start and the workflows get new code."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from zactor.deploys.checks.new_code import CodeSurvey, new_code, survey_code
from zactor.deploys.planning.partial import for_changes, without_code
from zactor.deploys.planning.plan import UP, PlannedChange
from zactor.deploys.planning.releasing import ReleaseCommand, warn_after_return
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.rollout.changes import NodeChange
from zactor.launchers.control import ChangePlan
from zactor.launchers.state.memory import Consent
from zactor.topology.model import Topology
from zactor.topology.placement import staying


class UpPlan(NamedTuple):
    """What a plain `up` does: it applies `topology`, and then restarts the workflows with new code, the `reloads`."""

    topology: Topology
    plan: ChangePlan
    survey: CodeSurvey
    reloads: list[NodeChange]
    note: str

    @property
    def changes(self) -> tuple[NodeChange, ...]:
        """The nodes that start, stop or restart."""
        changed = {each.node for each in self.plan.changes}
        return (*self.plan.changes, *(each for each in self.reloads if each.node not in changed))


def plan_up(command: ReleaseCommand, wanted: WantedRelease, preview: Callable[[Topology], ChangePlan]) -> UpPlan:
    """Return what a plain `up` does. `preview` asks the launcher what a topology would change."""
    home = command.home
    running = command.running()
    if command.has_releases:
        wanted.take_over_from(home, running, command.say, is_running=True)
    topology = wanted.topology if command.has_releases else without_code(wanted.topology)
    plan = preview(topology)
    survey = survey_code(home)
    if running is not None and command.has_releases:
        topology = for_changes(staying(topology, running), running, plan.changes, survey)
        if any(each.reload for each in topology.processes):
            plan = preview(topology)
    return UpPlan(topology, plan, survey, *new_code(survey, topology))


def check_up(
    command: ReleaseCommand, wanted: WantedRelease, up: UpPlan, consent: Consent, *, may_erase: bool
) -> PlannedChange | None:
    """Return the checked change, if any. Raises `Refused` if nodes would lose messages, or cannot load their state."""
    if not up.changes:
        return None
    warn_after_return(command.store, wanted, command.say)
    codes = {process.code for process in wanted.topology.processes}
    with_old_code = [each for each in up.topology.processes if each.code and each.code not in codes]
    staying_old = {name for each in with_old_code for name in each.instance_names}
    loading = {each.node for each in up.plan.changes if each.sign != "-" and each.node not in staying_old}
    loading.update(each.node for each in up.reloads)
    running = command.running() or up.topology
    after = replace(wanted, topology=up.topology)
    change = PlannedChange(UP, command, running, after, up.survey, up.changes, loading, consent, may_erase=may_erase)
    change.check()
    return change
