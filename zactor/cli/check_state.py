"""Before `up` and `restart` end a durable node, its new code has to take a copy of its state, in a virtual world."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from zactor.cli import check_entities, workflow_runs
from zactor.cli.client import TopologyClient
from zactor.cli.commands.ps import states
from zactor.cli.commands.state import copy_of
from zactor.cli.common import say
from zactor.durability.export import read_copy
from zactor.errors import Failure, Refused, UserError
from zactor.home.folders import Home
from zactor.plugins.apart import apart, within
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance, kinds_in
from zactor.topology.model import Instance, Topology

SHARD_S = 5.0
"""Seconds for a shard to answer. One without a majority must not hold up the restart that repairs it."""


def try_upgrades(home: Home, topology: Topology, names: Collection[str], timeout_s: float) -> None:
    """Raise `Refused` if the source of one of these nodes cannot take the state that it has now."""
    notes, refusal = apart(_tried, home, topology, names, timeout_s)
    for note in notes:
        say(note)
    if refusal:
        raise Refused(refusal)


def _tried(home: Home, topology: Topology, names: Collection[str], timeout_s: float) -> tuple[list[str], str]:
    """Return a note for each node that could not be tried, and the reason to refuse, or ""."""
    kinds_in(topology.processes, names)  # first, since a client must not stand still for a long import
    notes: list[str] = []
    return notes, asyncio.run(_try_all(home, topology, names, timeout_s, notes))


async def _try_all(home: Home, topology: Topology, names: Collection[str], timeout_s: float, notes: list[str]) -> str:
    chosen = [(process, each) for process in topology.processes for each in process.instances if each.name in names]
    async with TopologyClient(home) as client:
        rows, _ = await states(client)
        # Nobody waits for these. A start that fails leaves the state as it is.
        idle = {row["node"]: row["state"] for row in rows if row["state"] in ("gone", "restarting", "away")}
        for process, instance in {each.node: (process, each) for process, each in chosen if each.sharding}.values():
            if client.book.sharded.get(instance.node) != instance.keyed:
                continue
            if all(name in idle or name in client.book.stopped for name in client.names(instance.node)):
                notes.append(f"no process of {instance.node} runs, so its code was not tried on its state")
                continue
            try:
                copies = await check_entities.sample_of(client, instance.node, min(timeout_s, SHARD_S))
            except (Failure, UserError) as problem:
                notes.append(f"{instance.node} gives no copy of its state, so its code was not tried: {problem}")
                continue
            with within(process.environment):
                if because := check_entities.objection(instance, copies):
                    return f"nothing was changed: {because}"
                try:
                    because = await workflow_runs.objection_of_runs(client, instance, min(timeout_s, SHARD_S))
                except Failure as problem:
                    notes.append(f"{instance.node} gives no copy of its runs, so its code was not tried: {problem}")
                if because:
                    return f"nothing was changed: {because}"
        for process, instance in chosen:
            name = instance.name
            if instance.sharding or name not in client.book.durable or name in client.book.stopped:
                continue
            if name in idle:
                notes.append(f"{name} is {idle[name]}, so its code was not tried on its state")
                continue
            try:
                content = await copy_of(client, name, timeout_s)
            except (Failure, UserError) as problem:
                notes.append(f"{name} gives no copy of its state, so its code was not tried: {problem}")
                idle |= {row["node"]: "silent" for row in rows if row["process"] == client.book.nodes[name]}
                continue
            with within(process.environment):
                if because := objection(instance, content):
                    return f"nothing was changed: the code of {name} cannot take its state: {because}"
    return ""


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
