"""Before `up` launches a topology, the code of its workflows has to replay the runs that wait in their folders."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from zactor.cli.common import say
from zactor.errors import Corrupt, Refused, UserError
from zactor.home.folders import Home, command_name
from zactor.launchers.changes import chosen
from zactor.launchers.state.files import shard_files, states_in
from zactor.launchers.state.memory import Consent
from zactor.plugins.apart import apart, within
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance, Topology
from zactor.topology.statekinds import state_kind
from zactor.workflows.messages import GetResult


def check_stored_runs(home: Home, topology: Topology, consent: Consent) -> None:
    """Raise `Refused` if a run would go another way. Folders on other hosts are not read."""
    for process in topology.processes if not topology.hosts and home.state.exists() else ():
        for instance in process.instances:
            node = topology.nodes.get(instance.node)
            if node is None or GetResult.wire not in node.handles or instance.name != node.instances()[0]:
                continue
            if _is_named(node.instances(), (*consent.adopt, *consent.discard)):
                continue
            found = states_in(home.state).plain.items()
            own = [
                name for name, each in found if name.partition("/")[0] == node.name and each.kind == state_kind(node)
            ]
            because = apart(_objection, topology, instance, [home.state / name for name in own]) if own else ""
            if because and "NOTIFY_SOCKET" in os.environ:  # nobody is there to decide, and the other nodes are needed
                say(f"these runs will be parked: {because}")
            elif because:
                hint = f"or let them be parked: {command_name()} up --adopt-state {node.name}"
                raise Refused(f"nothing was started: {because}; {hint}")


def _is_named(instances: list[str] | tuple[str, ...], words: tuple[str, ...]) -> bool:
    for word in words:
        with contextlib.suppress(UserError):  # it means another node
            return bool(chosen([word], instances))
    return False


def _objection(topology: Topology, instance: Instance, folders: list[Path]) -> str:
    kinds_in(topology.processes, [instance.name])  # first: from here on this is a throwaway process
    from zactor.cli.workflow_runs import objection_of_rows  # it brings the simulator along

    assert instance.sharding, "a workflow is keyed"
    environment = next(each.environment for each in topology.processes if instance in each.instances)
    with within(environment), contextlib.suppress(Corrupt, OSError):  # the copies repair or report that when they start
        return objection_of_rows(instance, shard_files().read_rows(folders, instance.sharding.shards, is_keyed=True))
    return ""
