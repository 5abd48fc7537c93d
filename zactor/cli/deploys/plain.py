"""A plain `up` on a running topology: shows how the file differs, and asks the launcher to apply the changes.

Only the nodes that start, and the workflows, get the user's present code.
"""

from __future__ import annotations

import time

from msgspec.structs import replace

from zactor.cli import apply
from zactor.cli.common import OK, say
from zactor.deploys.checks.new_code import new_code, survey_code
from zactor.deploys.code import kept_code
from zactor.deploys.planning.plain_up import UpPlan, check_up, plan_up
from zactor.deploys.planning.releasing import ReleaseCommand
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.rollout.changes import NodeChange, new
from zactor.launchers.control import Apply, ChangePlan, Nodes
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.live.home.folders import Home, LockFile
from zactor.live.interpreter.commandline import hide_overrides
from zactor.topology.model import with_code
from zactor.topology.placement import staying
from zactor.values.texts.text import harmless


def change_running(
    wanted: WantedRelease,
    home: Home,
    lock: LockFile,
    timeout_s: float,
    *,
    consent: Consent = NO_CONSENT,
    may_erase: bool = False,
) -> int:
    """Change a running topology as a plain `up` does, print the changes, and return the exit code.

    With `may_erase`, a lower `retention` may erase runs.
    """
    hide_overrides()
    started_s = time.monotonic()
    command = ReleaseCommand(home, lock, "up", timeout_s, say)
    planned: list[NodeChange] = []
    with command.alone(), kept_code.viewing(wanted.present and wanted.present.code):
        up = plan_up(command, wanted, lambda each: apply.preview(each, home, lock, timeout_s, consent))
        if change := check_up(command, wanted, up, consent, may_erase=may_erase):
            change.announce()
        code = wanted.present.id if wanted.present is not None and command.has_releases else None
        reloaded = {each.node for each in up.reloads}
        homes = [each.name for each in up.topology.processes_with(reloaded)]
        after = replace(wanted, topology=up.topology if code is None else with_code(up.topology, code, homes))
        names = [each.node for each in (*up.changes, *up.plan.following)]
        if names:
            with command.recorded(after, names, is_whole=False) as recorded:
                outcome = _carry_out(command, up, consent, code, planned)
                recorded.failed = outcome.failed
                recorded.cut_short = outcome.cut_short
        else:  # no node changes, so there is no new release
            outcome = _carry_out(command, up, consent, code, planned)
            if code is not None:
                command.store.note_file(wanted.file_checksum)
    for node, because in (outcome.cut_short | outcome.failed).items():
        say(f"{node}: {because}")
    if planned or outcome.failed:
        done = [change for change in planned if change.node not in outcome.not_done()]
        what = apply.counted(done, apply.DONE_WORDS, f"{len(outcome.failed)} failed" if outcome.failed else "")
        apply.print_line(f"changed: {what} in {time.monotonic() - started_s:.2f} s")
    else:
        _say_no_change(home, lock)
    return apply.exit_code(outcome)


def show_changes(
    wanted: WantedRelease,
    home: Home,
    lock: LockFile | None,
    timeout_s: float,
    *,
    consent: Consent = NO_CONSENT,
    may_erase: bool = False,
) -> int:
    """Print what `up` would change, without changing it, and return the exit code. Raises if `up` would refuse."""
    if lock is None:
        from zactor.launchers.state.custodian import StateCustodian  # slow to import

        custodian = StateCustodian(home)
        topology = staying(wanted.topology, custodian.memory.last)
        started = tuple(new(process, each.name) for process in topology.processes for each in process.instances)
        _show(ChangePlan(started, notes=tuple(custodian.plan_launch(topology, consent, {}).state.notes)))
        apply.say_dry(started)
        return OK
    command = ReleaseCommand(home, lock, "up", timeout_s, say)
    with kept_code.viewing(wanted.present and wanted.present.code):
        up = plan_up(command, wanted, lambda each: apply.preview(each, home, lock, timeout_s, consent))
        notes = (*up.plan.notes, up.note) if up.note else up.plan.notes
        _show(replace(up.plan, changes=up.changes, notes=notes))
        check_up(command, wanted, up, consent, may_erase=may_erase)
    if changes := (*up.changes, *up.plan.following):
        apply.say_dry(changes)
    else:
        _say_no_change(home, lock)
    return OK


def _carry_out(
    command: ReleaseCommand, up: UpPlan, consent: Consent, code: str | None, planned: list[NodeChange]
) -> RequestOutcome:
    """Apply the topology, and restart the workflows with `code`. Add the changes to `planned` as they are made."""
    home = command.home
    lock = command.lock

    def on_plan(plan: ChangePlan) -> None:
        planned.extend((*plan.changes, *plan.following))
        _show(plan)

    reloads = up.reloads
    note = up.note
    request = Apply(up.topology, False, command.timeout_s, consent)
    outcome = apply.ask_launcher_of(home, lock, request, on_plan, after=[each.node for each in reloads])
    if planned and (reloads or note):  # the processes that have just restarted already run the new code
        reloads, note = new_code(survey_code(home), up.topology)
    waiting = tuple(each.node for each in reloads)
    if reloads and not command.halts.judge(outcome.without(waiting), waiting):
        on_plan(ChangePlan(tuple(reloads)))
        restart = Nodes("restart", waiting, command.timeout_s, code=code)
        outcome = outcome.without(waiting).and_then(apply.ask_launcher_of(home, lock, restart))
    if note:
        apply.print_line(harmless(note))
    return outcome


def _show(plan: ChangePlan) -> None:
    for line in (*plan.changes, *plan.following, *plan.notes):
        apply.print_line(harmless(str(line)))


def _say_no_change(home: Home, lock: LockFile) -> None:
    apply.print_line(f"nothing to change: {home.name} runs as the file says (pid {lock.pid}, run {lock.run})")
