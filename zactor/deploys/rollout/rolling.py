"""Rolling restarts: the processes of a sharded node, of a pool's workers and of a group's peers restart one at a time.

This module only computes the turns; `Run.take_turns` carries them out. A process first hands over the shards that it
leads, and waits until the other processes can do without it (`zactor.replication.members.resizing.StepAside`).
Balancers drain a worker first, and `group_turns.py` asks the peers. A process that does not run has nothing to hand
over, and does not wait for a turn. Such a process starts first, and `halts.py` decides whether its failure keeps the
others from their turns.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from zactor.launchers.process_state import RequestOutcome
from zactor.topology.groups import rolling_peers
from zactor.topology.model import Topology
from zactor.topology.resizes import placed

Turns = dict[str, list[str]]
"""The names of the nodes to restart, by process, in the order of the turns."""


def turns_of(
    running: Topology, ready: Collection[str], away: Collection[str], names: Collection[str], wanted: Topology
) -> Turns:
    """Return the processes of these nodes that restart into `wanted` one at a time, each with its nodes.

    `ready` are the nodes that run, and `away` the hosts that do not answer.
    """
    before = placed(running)
    after = placed(wanted)
    homes: dict[str, set[str]] = {}
    for process, instance in after.values():
        homes.setdefault(instance.node, set()).add(process.name)
    balancers = balancers_of(running, ready, names)
    # The workers of a pool and the peers of a group have others that serve meanwhile.
    replaceable = (rolling_peers(running) & rolling_peers(wanted)).union(*balancers.values())
    turns: Turns = {}
    for name in names:
        if name not in before or name not in after or name not in ready:
            continue
        old, instance = before[name]
        new, coming = after[name]
        is_alike = old.name == new.name and set(old.instance_names) == set(new.instance_names)
        is_shard = instance.sharding and coming.sharding and len(homes[coming.node]) > 1
        if is_alike and (is_shard or (old.host == new.host and name in replaceable)):
            host = running.hosts.get(old.host)
            if old.host not in away and wanted.hosts.get(old.host, host) == host:
                turns[old.name] = [each for each in old.instance_names if each in names]
    return turns


def balancers_of(running: Topology, ready: Collection[str], names: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the `ready` balancers that go on while these nodes restart, each with its workers among these nodes."""
    restarted = set(names)
    found = {}
    for name, (_, instance) in placed(running).items():
        node = running.nodes.get(instance.node)
        if node is None or not node.only_drains or name in restarted or name not in ready:
            continue
        if workers := tuple(each for each in instance.targets if each in restarted):
            found[name] = workers
    return found


def drain_s(process: str, topology: Topology) -> float:
    """Return how long a rolling restart waits for the requests of a process's workers: its `stop_timeout`."""
    return topology.processes_by_name()[process].stop_timeout_ns / 1e9


def sharded(names: Iterable[str], topology: Topology) -> list[str]:
    """Return the named instances that have shards."""
    there = placed(topology)
    return [name for name in names if name in there and there[name].instance.sharding]


def holding_back(running: Topology, wanted: Topology, processes: Collection[str]) -> Topology:
    """Return the topology `wanted`, except that these processes stay as in `running`."""
    if not processes:
        return wanted
    old = {process.name: process for process in running.processes if process.name in processes}
    hosts = {process.host: running.hosts[process.host] for process in old.values() if process.host}
    mixed = tuple(old.get(each.name, each) for each in wanted.processes)
    return replace(wanted, processes=mixed, hosts=wanted.hosts | hosts)


def to_empty(names: Iterable[str], running: Topology, wanted: Topology) -> list[str]:
    """Return the named instances whose shards must move away before the instance goes to another host.

    With three copies that is not needed, since the other copies serve meanwhile. An instance that changes its version
    is not emptied: a shard that has run new code cannot move back to old code.
    """
    before = placed(running)
    after = placed(wanted)
    found = []
    for name in names:
        old_process, old = before[name]
        new_process, new = after[name]
        is_moved = old_process.host != new_process.host and old.version == new.version
        if is_moved and old.sharding and old.sharding.copies < min(3, len(wanted.nodes[new.node].instances())):
            found.append(name)
    return found


def not_restarted(turns: Mapping[str, list[str]], outcome: RequestOutcome, cause: str) -> RequestOutcome:
    """Return the outcome with a failure added for each node that a failed rolling restart has not reached."""
    waiting = (name for names in turns.values() for name in names if name not in outcome.failed)
    because = f"it was not restarted, since the restart of {cause} has failed"
    return replace(outcome, failed=outcome.failed | dict.fromkeys(waiting, because))
