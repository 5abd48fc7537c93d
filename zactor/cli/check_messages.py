"""Warnings of `up` and `restart`, before they load new code: messages that other processes would not understand."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from zactor.cli.client import TopologyClient
from zactor.cli.common import say
from zactor.errors import Failure, UserError
from zactor.home.folders import Home, command_name
from zactor.kernel.layouts import Layout, misfit
from zactor.kernel.versions import layouts_of
from zactor.plugins.apart import apart
from zactor.topology.instances import kinds_in
from zactor.topology.model import Topology


def warn(home: Home, topology: Topology, nodes: Collection[str]) -> None:
    """Warn of messages of nodes, as their source is now, that do not fit those of the processes that go on."""
    going = {each.name for each in topology.processes if any(one.name not in nodes for one in each.instances)}
    if not going:
        return
    try:
        for line in asyncio.run(_misfits(home, apart(_layouts, topology, nodes), going)):
            say(line)
    except (Failure, UserError, OSError):
        return  # it is about to be said by whoever is asked to do it


def check_states(home: Home, topology: Topology, nodes: Collection[str], timeout_s: float) -> None:
    """Raise `Refused` if the source of a durable one of these nodes cannot take its state."""
    instances = (each for process in topology.processes for each in process.instances)
    found = {each.name for each in instances if each.durable or each.sharding} & set(nodes)
    if found:
        from zactor.cli.check_state import try_upgrades  # it brings the simulator along

        try_upgrades(home, topology, found, timeout_s)


def _layouts(topology: Topology, nodes: Collection[str]) -> dict[str, tuple[str, Layout]]:
    """Return the messages of nodes as their source has them now: by wire name, one of the nodes and the layout."""
    last = {kind: name for name, kind in kinds_in(topology.processes, nodes).items()}
    return {wire: (name, layout) for kind, name in last.items() for wire, layout in layouts_of(kind).items()}


async def _misfits(home: Home, new: dict[str, tuple[str, Layout]], going: set[str]) -> list[str]:
    found: dict[str, None] = {}
    async with TopologyClient(home) as client:
        for name in sorted(going & set(client.book.processes)):
            for wire, text in (await client.layouts(name)).items():
                if wire not in new:
                    continue
                node, own = new[wire]
                other = Layout("", text)
                because = misfit(other, own) or misfit(own, other)  # first what the new source can fix
                if because:
                    hint = f"{command_name()} restart {name}"
                    found[f"{node} and {name} will not understand each other: {because}; or {hint}, too"] = None
    return list(found)
