"""Makes sure that nothing runs on the hosts of a topology whose state is read or replaced."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

import msgspec

from zactor.cli.takeover import end_all
from zactor.home.folders import Home
from zactor.launchers.backup.minorities import needed
from zactor.launchers.remote.engine import check_free, survey
from zactor.topology.model import Topology


def free_hosts(topology: Topology, home: Home, with_state: Collection[str] = ()) -> dict[str, str]:
    """End the idle agents of a topology. Raises `UserError` if the topology runs, or if a host does not answer.

    With `with_state`, the nodes that have state, hosts may be away if each group keeps a majority. Returns the reason
    for each process on such a host.
    """
    if not topology.hosts:
        return {}
    found = asyncio.run(survey(topology, home.folder.parent))
    away = {each.name: f"host {each.host} does not answer" for each in topology.processes if each.host in found.away}
    if with_state and not needed(topology, [name for name in instances_in(topology, away) if name in with_state]):
        found = msgspec.structs.replace(found, away={})
    check_free(topology.name, found)
    end_all(topology, home)
    return away


def instances_in(topology: Topology, processes: Collection[str]) -> list[str]:
    """Return the names of the instances that these processes run."""
    return [name for name, process in topology.homes().items() if process in processes]
