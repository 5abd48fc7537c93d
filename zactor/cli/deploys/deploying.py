"""`up --code` and `up --back` on a running topology: one plan for topology and code, all checks, and then the steps.

The checks import the very archive that the processes will run. The steps are computed from what runs, so the same
command finishes a deploy that has stopped halfway.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from zactor.cli import apply
from zactor.cli.checks import check_states
from zactor.cli.common import OK, say
from zactor.cli.deploys.releasing import ReleaseCommand, warn_after_return
from zactor.cli.deploys.returning import check_return, is_return
from zactor.cli.deploys.wanted import WantedRelease
from zactor.cli.restart import has_pods
from zactor.errors import Refused, UserError
from zactor.home.folders import command_name
from zactor.launchers.changes import NodeChange, listing
from zactor.launchers.control import ChangePlan
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.releases.dropped import with_dropped, with_dropped_of, without_revived
from zactor.launchers.releases.store import release_before, way_on
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.live.commandline import hide_overrides
from zactor.topology.interfaces import KindInterface
from zactor.topology.model import Process, Reload, Topology
from zactor.topology.placement import is_inline
from zactor.topology.staying import staying
from zactor.upgrades import code_check
from zactor.upgrades.code_check import CodeVerdict, NewCode
from zactor.upgrades.deploy_steps import steps_of
from zactor.upgrades.late_modules import late_syntax_errors, removed_modules
from zactor.upgrades.new_code import (
    PATIENCE_S,
    SILENT,
    CodeSurvey,
    changed_paths,
    changed_processes,
    remove_bytecode,
    survey_code,
    syntax_errors,
)
from zactor.upgrades.state_checks import state_checks
from zactor.values.text import harmless

_WORDS = {"+": "started", "-": "stopped", "~": "restarted"}


class Deploy:
    """Changes a running topology to a release. `dropped` are the fields of `--drop-field`."""

    def __init__(
        self,
        command: ReleaseCommand,
        wanted: WantedRelease,
        consent: Consent = NO_CONSENT,
        dropped: Collection[str] = (),
        *,
        may_erase: bool = False,
    ) -> None:
        self._command = command
        self._wanted = wanted
        self._consent = consent
        self._dropped = dropped
        self._may_erase = may_erase
        self._shown: set[str] = set()
        self._new = NewCode({}, {})
        self._old: dict[str, KindInterface] = {}

    def run(self, *, is_dry: bool = False, is_quiet: bool = False) -> int:
        """Print the plan, check it, and carry it out unless `is_dry`. Return the exit code. Raises `Refused`.

        With `is_quiet`, there is no summary at the end.
        """
        hide_overrides()
        began_s = time.monotonic()
        command = self._command
        wanted = self._wanted
        with command.alone(is_dry=is_dry):
            running = self._running()
            warn_after_return(command.store, wanted)
            survey = survey_code(command.home, PATIENCE_S if wanted.present is None else command.timeout_s)
            self._mark_restarts(running, survey)
            plan = apply.preview(wanted.topology, command.home, command.lock, command.timeout_s, self._consent)
            self._show(plan)
            changes = (*plan.changes, *plan.following)
            steps = self._check_code(running, survey, changes)
            self._check_state(survey, plan.changes)
            wanted.check_unchanged()
            if is_dry:
                apply.say_dry(changes)
                return OK
            with command.recorded(wanted, [each.node for each in changes], is_whole=not wanted.is_kept) as outcome:
                self._carry_out(running, steps, plan.changes, outcome)
        release = command.release
        if outcome.failed.keys() - outcome.killed().keys() and release is not None:
            say(f"release {release.number} has stopped halfway; {way_on(release)}")
        elif not is_quiet:
            self._summarize(changes, time.monotonic() - began_s)
        return apply.exit_code(outcome)

    def _running(self) -> Topology:
        """Return the running topology. Raises `UserError` if it cannot get releases."""
        command = self._command
        running = command.running()
        name = command.home.name
        if running is not None and has_pods(running):
            raise UserError(f"pods get new code with their manifests: {command_name()} export kubernetes")
        if running is None or not command.has_releases:
            if command.lock.is_hand or (running is not None and is_inline(running)):  # this request says why not
                apply.preview(self._wanted.topology, command.home, command.lock, command.timeout_s, self._consent)
            raise apply.too_old(command.home, "releases")
        restores = self._wanted.restores
        if restores is not None and release_before(command.store.releases()) != restores.number:
            raise Refused(f"nothing was changed: another command has changed {name} meanwhile")
        return running

    # --- the plan
    def _mark_restarts(self, running: Topology, survey: CodeSurvey) -> None:
        """Put an order to restart into each wanted process that has imported a file which the release changes."""
        wanted = self._wanted
        wanted.topology = with_dropped_of(running, staying(wanted.topology, running))
        before = {process.name: process for process in running.processes}
        token = secrets.token_hex(8)
        marked: dict[str, Process] = {}
        for part in wanted.by_code():
            try:
                changed = changed_processes(survey, part)
                part = without_revived(part)
            except UserError as problem:
                raise Refused(f"nothing was changed: {problem}") from None
            for process in part.processes:
                old = before.get(process.name, process)
                state = survey.unknown.get(process.name)
                because = f"new code in {listing(changed[process.name])}" if process.name in changed else ""
                if state not in (None, "gone") and old.code != process.code:
                    self._check_answers(process, state)
                    because = "new code"
                if state == "away" and because and old.host == process.host:
                    say(f"the host of {process.name} does not answer, so old code goes on there; call this again later")
                    marked[process.name] = replace(process, code=old.code)
                else:
                    marked[process.name] = replace(process, reload=Reload(token, because)) if because else process
        topology = replace(wanted.topology, processes=tuple(marked[each.name] for each in wanted.topology.processes))
        if self._dropped:
            topology = _dropping(topology, self._dropped, token)
        wanted.topology = topology

    def _check_answers(self, process: Process, state: str | None) -> None:
        """Refuse to deploy over a process that hangs, whose state cannot be checked. A return may have to end that."""
        if state in SILENT and self._wanted.present is not None:
            hint = f"try again, or first: {command_name()} kill {process.instances[0].name}"
            raise Refused(f"nothing was changed: {process.name} does not answer, so its code is unknown; {hint}")

    def _show(self, plan: ChangePlan) -> None:
        """Print the lines of a plan that were not printed before."""
        for line in map(str, (*plan.changes, *plan.following, *plan.notes)):
            if line not in self._shown:
                self._shown.add(line)
                apply.print_line(harmless(line))

    # --- the checks
    def _check_code(self, running: Topology, survey: CodeSurvey, changes: Collection[NodeChange]) -> list[Topology]:
        """Import the code of the nodes that start, and check their messages. Return the steps. Raises `Refused`."""
        wanted = self._wanted
        names = {each.node for each in changes if each.sign in "+~"}
        code = wanted.present and wanted.present.code
        problems = late_syntax_errors(self._command.store, running, code)
        problems += removed_modules(self._command.store, running, code, survey)
        for part in wanted.by_code(names):
            paths = changed_paths(survey, part, names)
            remove_bytecode(paths)
            try:
                self._new.update(code_check.new_code_of(part, names))
            except UserError as problem:
                raise Refused(f"nothing was changed: {problem}") from None
            problems += syntax_errors(paths)
        self._old = code_check.running_interfaces(running, survey)
        is_one_step = self._consent != NO_CONSENT
        steps = steps_of(running, wanted.topology, changes, self._old, self._new.interfaces, is_one_step=is_one_step)
        verdict = CodeVerdict(
            list(map(code_check.advice_for_deploy, steps.lasting)),
            [],
            list(map(code_check.advice_for_turns, steps.passing)),
        )
        if names:
            code_check.compare_layouts(self._command.home, wanted.topology, names, survey, self._new, verdict)
        if problems := [*problems, *verdict.unknown, *verdict.misfits, *verdict.in_turns]:
            raise Refused("nothing was changed: " + "\n".join(dict.fromkeys(problems)))
        return steps.topologies

    def _check_state(self, survey: CodeSurvey, changes: Sequence[NodeChange]) -> None:
        """Try the new code on the stored state. A node whose processes all answer must show its state."""
        command = self._command
        wanted = self._wanted
        goes_back = is_return(command.store, wanted, self._dropped)
        names = apply.with_state(wanted.topology, command.home, changes, self._consent, is_all=goes_back)
        silent = {
            each.node
            for process in wanted.topology.processes
            if process.name in survey.unknown
            for each in process.instances
        }
        answering = {name for name in names if name.partition("/")[0] not in silent}
        if goes_back:
            check_return(
                command.home, wanted, names, command.timeout_s, answering, self._dropped, may_erase=self._may_erase
            )
            return
        for part in wanted.by_code(names):
            for chosen, is_strict in ((answering, True), (names - answering, False)):
                check_states(
                    command.home,
                    part,
                    chosen,
                    command.timeout_s,
                    is_strict=is_strict,
                    may_erase=self._may_erase,
                    command="up --code",
                )

    # --- the steps
    def _carry_out(
        self, running: Topology, steps: list[Topology], changes: Sequence[NodeChange], outcome: RequestOutcome
    ) -> None:
        """Apply one step after the other, until one fails. Add the failures to `outcome`."""
        left = {each.node: each.sign for each in changes}
        for step in steps:
            taken = self._wait_for_outboxes(running, step, left)
            made: dict[str, str] = {}

            def on_plan(plan: ChangePlan, made: dict[str, str] = made) -> None:
                made.update({each.node: each.sign for each in plan.changes})
                self._show(ChangePlan((), notes=plan.notes))

            if not taken.failed:
                request = apply.request_for(step, False, self._command.timeout_s, self._consent)
                taken = apply.ask_launcher_of(
                    self._command.home, self._command.lock, request, on_plan, after=list(left)
                )
            apply.print_outcome(taken.with_words({name: _WORDS[sign] for name, sign in made.items()}))
            outcome.failed |= taken.failed
            outcome.cut_short |= taken.cut_short
            outcome.late = taken.late
            left = {name: sign for name, sign in left.items() if name not in made}
            if taken.failed.keys() - taken.killed().keys():
                if left:
                    say(f"not reached, and as before: {listing(left)}")
                return
            running = step

    def _wait_for_outboxes(self, running: Topology, step: Topology, left: Collection[str]) -> RequestOutcome:
        """Wait until durable senders have delivered the messages that a step's nodes will no longer take."""
        before = {each.name: process for process in running.processes for each in process.instances}
        after = {each.name: process for process in step.processes for each in process.instances}
        heirs = {node.was for node in step.nodes.values()}
        lost: dict[str, set[str]] = {}
        for name in self._old.keys() & before.keys() & set(left):
            node = name.partition("/")[0]
            if node not in step.nodes and node not in heirs:
                lost[node] = set(self._old[name].handles)
            elif name in after and after[name] != before[name] and name in self._new.interfaces:
                lost[node] = set(self._old[name].handles).difference(self._new.interfaces[name].handles)
        lost = {node: wires for node, wires in lost.items() if wires}
        if not lost or not any(node.durable or node.sharding for node in running.nodes.values()):
            return RequestOutcome()
        waiting = state_checks().undelivered(self._command.home, lost, self._command.timeout_s)
        return RequestOutcome(failed=waiting, late=bool(waiting))

    def _summarize(self, changes: Sequence[NodeChange], took_s: float) -> None:
        release = self._command.release
        if release is None and not changes:
            apply.print_line(f"nothing to change: {self._command.home.name} runs this code and this topology")
            return
        what = apply.counted(changes, apply.DONE_WORDS) or "no node had to restart"
        name = "changed" if release is None else f"release {release.number}"
        back = f", back to {release.restores}" if release is not None and release.restores else ""
        apply.print_line(f"{name}{back}: {what} in {took_s:.2f} s")


def _dropping(topology: Topology, fields: Collection[str], token: str) -> Topology:
    """Return a topology whose restarted processes drop some fields. If none restarts, all that lack the consent do."""
    restarted = {each.name for each in topology.processes if each.reload}
    changed = with_dropped(topology, fields, restarted or {each.name for each in topology.processes})
    reload = Reload(token, f"drops {listing(fields)}")
    pairs = zip(topology.processes, changed.processes, strict=True)
    return replace(
        changed, processes=tuple(new if new.reload or new == old else replace(new, reload=reload) for old, new in pairs)
    )
