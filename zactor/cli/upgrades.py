"""Before `up` and `restart` end a durable node, its new code has to take a copy of its state, in a virtual world."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from zactor.cli.client import TopologyClient
from zactor.cli.common import say
from zactor.cli.ps import states
from zactor.cli.state import copy_of
from zactor.durability.copies import read_copy
from zactor.errors import Failure, Refused, UserError
from zactor.launchers.folders import Home
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance


def try_upgrades(home: Home, instances: Collection[Instance], timeout_s: float) -> None:
    """Raise `Refused` if the source of one of these nodes cannot take the state that it has now."""

    asyncio.run(_try_all(home, instances, timeout_s))


async def _try_all(home: Home, instances: Collection[Instance], timeout_s: float) -> None:
    async with TopologyClient(home) as client:
        rows, _ = await states(client)
        # Nobody waits for these. A start that fails leaves the state as it is.
        idle = {row["node"]: row["state"] for row in rows if row["state"] in ("gone", "restarting", "away")}
        for instance in instances:
            name = instance.name
            if name not in client.book.durable or name in client.book.stopped:
                continue
            if name in idle:
                say(f"{name} is {idle[name]}, so its code was not tried on its state")
                continue
            try:
                content = await copy_of(client, name, timeout_s)
            except (Failure, UserError) as problem:
                say(f"{name} gives no copy of its state, so its code was not tried: {problem}")
                idle |= {row["node"]: "silent" for row in rows if row["process"] == client.book.nodes[name]}
                continue
            if because := objection(instance, content):
                raise Refused(f"nothing was changed: the code of {name} cannot take its state: {because}")


def objection(instance: Instance, content: bytes) -> str:
    """Return why a node cannot start with a copy, or "". Raises `UserError` for a class that cannot be loaded."""
    virtual = Virtual()
    kernel = virtual.add("trial")
    add_instance(kernel.life, instance)
    cell = kernel.cells[instance.name]
    kernel.life.start_node(cell)
    virtual.run(until=lambda: cell.state != "starting")
    if cell.state != "ready":
        return cell.last_error or "it does not start"
    try:
        cell.durable.restore(read_copy(content))
    except Refused as problem:
        return str(problem)
    return ""
