"""Completes the topology of a deploy by the running one: which processes restart, and what follows their state."""

from __future__ import annotations

import secrets
from collections.abc import Collection
from dataclasses import dataclass

from msgspec.structs import replace

from zactor.deploys.checks.new_code import PATIENCE_S, SILENT, CodeSurvey, changed_processes, survey_code
from zactor.deploys.planning.releasing import ReleaseCommand
from zactor.deploys.planning.returning import check_leftovers
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases.dropped import with_dropped
from zactor.deploys.rollout.changes import listing
from zactor.errors import Refused, UserError
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import command_name
from zactor.topology.model import Process, Reload, Topology
from zactor.topology.placement import staying


@dataclass
class DeployTarget:
    """The release that a deploy is to bring about. `dropped` are the fields of `--drop-field`."""

    command: ReleaseCommand
    wanted: WantedRelease
    consent: Consent
    dropped: Collection[str]
    keeps_old_code: bool = False  # some process on a host that is away

    def complete(self, running: Topology) -> CodeSurvey:
        """Add to the wanted topology all that follows from the running one. Return which code the processes run.

        Only this method changes `wanted.topology`. Each step reads the result of an earlier one, so the order is fixed.
        """
        command = self.command
        wanted = self.wanted
        # 1. Former names of nodes. The consents to drop fields follow these names.
        check_leftovers(command.home, wanted, self.consent, command.say)
        wanted.take_over_from(command.home, running, command.say, is_running=True)
        survey = survey_code(command.home, PATIENCE_S if wanted.present is None else command.timeout_s)
        token = secrets.token_hex(8)
        try:
            # 2. Hosts. A process keeps its old code only if it stays on a host that does not answer.
            wanted.topology = staying(wanted.topology, running)
            # 3. The code of each process, and the orders to restart.
            wanted.topology = self._with_restarts(running, survey, token)
            # 4. New consents. They go to the processes that step 3 restarts.
            if self.dropped:
                wanted.topology = _dropping(wanted.topology, running, self.dropped, token)
            # 5. The end of each consent of steps 1 and 4 whose field exists in the code of step 3.
            wanted.end_consents()
        except UserError as problem:
            raise Refused(f"nothing was changed: {problem}") from None
        return survey

    def _with_restarts(self, running: Topology, survey: CodeSurvey, token: str) -> Topology:
        """Return the wanted topology, with an order to restart in each process that has imported a changed file."""
        wanted = self.wanted
        age = "new" if wanted.restores is None else "earlier"
        before = running.processes_by_name()
        marked: dict[str, Process] = {}
        for part in wanted.by_code():
            changed = changed_processes(survey, part)
            for process in part.processes:
                old = before.get(process.name, process)
                state = survey.unknown.get(process.name)
                because = f"{age} code in {listing(changed[process.name])}" if process.name in changed else ""
                if state not in (None, "gone") and old.code != process.code:
                    self._check_answers(process, state)
                    because = f"{age} code"
                if state == "away" and because and old.host == process.host:
                    self.command.say(
                        f"the host of {process.name} does not answer, so that process keeps its old code; repeat this "
                        "command later"
                    )
                    marked[process.name] = replace(process, code=old.code)
                    self.keeps_old_code = True
                else:
                    marked[process.name] = replace(process, reload=Reload(token, because)) if because else process
        return wanted.topology.with_processes(marked[each.name] for each in wanted.topology.processes)

    def _check_answers(self, process: Process, state: str | None) -> None:
        """Refuse to deploy over a process that hangs, whose state cannot be checked. A return may have to end that."""
        if state in SILENT and self.wanted.present is not None:
            hint = f"Try again. If the process hangs, end it first: {command_name()} kill {process.instances[0].name}"
            raise UserError(
                f"the process {process.name} does not answer, so zactor cannot tell which version of the code it "
                f"runs. {hint}"
            )


def _dropping(topology: Topology, running: Topology, fields: Collection[str], token: str) -> Topology:
    """Return a topology whose starting processes drop some fields. If none restarts, all that lack the consent do."""
    everything = {each.name for each in topology.processes}
    restarted = {each.name for each in topology.processes if each.reload}
    added = everything - {each.name for each in running.processes}
    changed = with_dropped(topology, fields, restarted | added if restarted else everything)
    reload = Reload(token, f"drops {listing(fields)}")
    processes = []
    for old, new in zip(topology.processes, changed.processes, strict=True):
        needs_order = new != old and not new.reload
        processes.append(replace(new, reload=reload) if needs_order else new)
    return changed.with_processes(processes)
