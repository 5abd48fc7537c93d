"""Finds the entries of `sim` and `nemesis` that have no effect in any seed, since their names hit nothing.

A passed seed would else seem to cover a fault or a long path that was never there. Each such entry is a trouble.
The rules for names and sides are those of `Nemesis.processes` and `SteadyPaths`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from zactor.sim.faults.swarm import most_clients
from zactor.topology.hosts import at_place
from zactor.topology.model import Topology
from zactor.topology.placement import with_replicas
from zactor.topology.trials import Trial


def aimless_warnings(topology: Topology, trial: Trial) -> Iterator[str]:
    """Yield a warning for each name, path and written fault of a trial that hits nothing."""
    largest = with_replicas(topology, {name: most for name, (_, most) in trial.replicas.items()})
    clients = [f"@client-{number}" for number in range(most_clients(trial))]
    for key, names in (("spare", trial.spare), ("steady", trial.steady), ("away", trial.away)):
        for name in names:
            if name == "*" or name[:1] == "@":
                yield f"sim.{key}: {name!r} has no effect in this list, which takes only names of nodes or replicas"
    for index, path in enumerate(trial.paths):
        for text in _of_sides(largest, clients, path.nodes, path.others):
            yield f"sim.paths[{index}]: {text}"
    for fault in topology.nemesis:
        texts = _of_sides(largest, clients, fault.nodes, fault.others) if fault.others else _of_nodes(fault.nodes)
        for text in texts:
            yield f"nemesis: {fault}: {text}"


def _of_nodes(names: Sequence[str]) -> Iterator[str]:
    for name in names:
        if name[:1] == "@":
            yield f"this fault has no effect on {name}, since only network faults affect a client"


def _of_sides(topology: Topology, clients: list[str], nodes: Sequence[str], others: Sequence[str]) -> Iterator[str]:
    """Yield the reasons why some names of two sides mean nothing, or why no path lies between the sides."""
    unknown = [name for name in (*nodes, *others) if name[:1] == "@" and name not in clients]
    for name in unknown:
        yield f"there is no client {name!r}; the possible clients are {clients[0]} to {clients[-1]}"
    first = _processes(topology, clients, nodes)
    second = _processes(topology, clients, others)
    if "*" in nodes:
        first -= second
    else:
        second -= first
    if unknown or (first and second):
        return
    yield (
        "this entry has no effect, since one of its two sides has no process. A process that is listed on both sides "
        "belongs only to the first side: write [store/0, store], and not [store, store/0] or [store, store]"
    )


def _processes(topology: Topology, clients: list[str], names: Sequence[str]) -> set[str]:
    """Return the processes and the clients that the names of one side mean."""
    if "*" in names:
        return {*clients, *(process.name for process in topology.processes)}
    found = {name for name in names if name in clients}
    found |= {process.name for name in names if ":" in name for process in at_place(topology, name)}
    for process in topology.processes:
        if any(each.node in names or each.name in names for each in process.instances):
            found.add(process.name)
    return found
