"""Warnings of `up` and `restart`, before they load new code: messages that other processes would not understand."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from pathlib import Path

from zactor import registry
from zactor.cli.client import TopologyClient
from zactor.cli.common import say
from zactor.errors import Failure, UserError
from zactor.kernel.versions import layouts_of
from zactor.launchers.folders import Home, command_name
from zactor.layouts import Layout, misfit
from zactor.topology.model import Topology


def warn(home: Home, topology: Topology, nodes: Collection[str]) -> None:
    """Warn of messages of nodes, as their source is now, that do not fit those of the processes that go on."""
    try:
        for line in asyncio.run(_misfits(home, topology, nodes)):
            say(line)
    except (Failure, UserError, OSError):
        return  # it is about to be said by whoever is asked to do it


def check_states(home: Home, topology: Topology, nodes: Collection[str], timeout_s: float) -> None:
    """Raise `Refused` if the source of a durable one of these nodes cannot take its state."""
    found = [
        each for process in topology.processes for each in process.instances if each.durable and each.name in nodes
    ]
    if found:
        from zactor.cli.upgrades import try_upgrades  # it brings the simulator along

        try_upgrades(home, found, timeout_s)


async def _misfits(home: Home, topology: Topology, nodes: Collection[str]) -> list[str]:
    new: dict[str, tuple[str, Layout]] = {}
    going = set()
    for process in topology.processes:
        chosen = [instance for instance in process.instances if instance.name in nodes]
        if len(chosen) < len(process.instances):
            going.add(process.name)
        for instance in chosen:
            kind = registry.find(instance.kind, Path(instance.folder))
            new |= {wire: (instance.name, layout) for wire, layout in layouts_of(kind).items()}
    found: dict[str, None] = {}
    async with TopologyClient(home) as client:
        for name in sorted(going & set(client.book.processes)):
            for wire, text in (await client.layouts(name)).items():
                if wire not in new:
                    continue
                node, own = new[wire]
                other = Layout("", text)
                because = misfit(other, own) or misfit(own, other)  # first what the new source can mend
                if because:
                    mend = f"{command_name()} restart {name}"
                    found[f"{node} and {name} will not understand each other: {because}; or {mend}, too"] = None
    return list(found)
