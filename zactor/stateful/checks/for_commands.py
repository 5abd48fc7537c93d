"""Answers the seam `state_checks`. `zactor.deploys.checks.state_checks` describes the methods.

`trial.py` and `run_files.py` import the simulator, which most calls of `up` do not need. So they are imported late.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from zactor.deploys.checks.state_checks import STATE_CHECKS, ReturnVerdict, SaveVerdict
from zactor.errors import UserError
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home
from zactor.stateful.checks.entity_folders import check_stored_state, copies_to_try
from zactor.stateful.checks.run_folders import check_stored_runs
from zactor.stateful.checks.runs_verdict import RunsVerdict
from zactor.topology.model import Topology
from zactor.topology.plugins.apart import apart

if TYPE_CHECKING:
    from zactor.launchers.state.files import StateSurvey


class _ChecksOfState:
    def preload(self) -> None:
        importlib.import_module("zactor.stateful.checks.trial")

    def try_states(
        self,
        home: Home,
        topology: Topology,
        names: Collection[str],
        timeout_s: float,
        *,
        is_strict: bool,
        may_erase: bool,
        command: str,
    ) -> tuple[list[str], str]:
        from zactor.stateful.checks.trial import try_states

        return try_states(home, topology, names, timeout_s, is_strict=is_strict, may_erase=may_erase, command=command)

    def try_return(
        self,
        home: Home,
        topology: Topology,
        names: Collection[str],
        timeout_s: float,
        answering: Collection[str] | None,
    ) -> ReturnVerdict:
        from zactor.stateful.checks.trial import try_return

        return try_return(home, topology, names, timeout_s, answering)

    def undelivered(self, home: Home, lost: Mapping[str, Collection[str]], timeout_s: float) -> dict[str, str]:
        from zactor.stateful.checks.kept_messages import undelivered

        return undelivered(home, lost, timeout_s)

    def check_stored(
        self,
        home: Home,
        topology: Topology,
        consent: Consent,
        say: Callable[[str], None],
        *,
        may_erase: bool,
        is_accepted: bool,
    ) -> None:
        check_stored_runs(home, topology, consent, say, may_erase=may_erase, is_accepted=is_accepted)
        check_stored_state(home, topology, consent, say, is_accepted=is_accepted)

    def try_save(self, state: Path, saved: StateSurvey, topology: Topology) -> SaveVerdict:
        from zactor.stateful.checks.entity_folders import try_save

        return try_save(state, saved, topology)

    def tried_at_a_start(self, home: Home, topology: Topology, names: list[str]) -> list[str]:
        unread: list[str] = []
        copies = copies_to_try(home, topology, [each for each in topology.instances if each.name in names], unread)
        return names if unread else list(copies)  # the trial refuses new code for a state that is out of reach

    def try_exported_runs(
        self, topology: Topology, nodes: Collection[str], export: Callable[[], bytes], source: str
    ) -> tuple[list[str], dict[str, str], list[str]]:
        from zactor.stateful.checks.run_files import verdicts_of_file

        try:
            verdicts = verdicts_of_file(topology, export(), source)
        except UserError as problem:
            return [], {node: RunsVerdict(node, unread=str(problem)).note for node in nodes}, []
        verdicts = [each for each in verdicts if each.node in nodes]
        warnings = [each.warning for each in verdicts if each.warning]
        losses = [each.loss for each in verdicts if each.loss]
        return warnings, {each.node: each.objection for each in verdicts if each.objection}, losses

    def try_tables(self, topology: Topology, nodes: Collection[str], listing: bytes) -> dict[str, str]:
        from zactor.stateful.checks.cluster_tables import objections_to_tables

        return apart(objections_to_tables, topology, nodes, listing)


CHECKS = STATE_CHECKS.provider(_ChecksOfState())
