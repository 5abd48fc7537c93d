"""Keeps the processes of a sharded node on their hosts when the node's `hosts` change. Pure.

The file deals replicas to hosts in turn, so taking the first host out would move every replica to the next host. The
processes of a sharded node are all alike. So each host gets as many processes as the file says, and keeps the processes
that it has.
"""

from __future__ import annotations

from msgspec.structs import replace

from zactor.topology.hosts import in_zone, zone_of
from zactor.topology.model import CLOCK, Process, Topology


def staying(wanted: Topology, last: Topology | None) -> Topology:
    """Return `wanted` with as many processes of sharded nodes as possible on the hosts that they have in `last`."""
    if last is None or not wanted.hosts:
        return wanted
    before = {process.name: process.host for process in last.processes}
    there = wanted.processes_by_name()
    moved: dict[str, Process] = {}
    for node in wanted.nodes.values():
        if not node.sharding or not node.hosts:
            continue
        own = [there[name] for name in node.instances() if name in there and _is_alone(there[name])]
        free = [process.host for process in own]
        hosts = {}
        # First each process gets its former host, then the host that the file says, and last any that is left.
        for choices in (before, {process.name: process.host for process in own}):
            for process in own:
                if process.name not in hosts and choices.get(process.name) in free:
                    hosts[process.name] = choices[process.name]
                    free.remove(choices[process.name])
        for process in own:
            host = hosts.get(process.name) or free.pop(0)
            if host != process.host:
                moved[process.name] = _on_host(process, host, wanted)
    return wanted.with_processes((there | moved).values()) if moved else wanted


def _is_alone(process: Process) -> bool:
    return all(each.name == process.name or each.node == CLOCK for each in process.instances)


def _on_host(process: Process, host: str, topology: Topology) -> Process:
    zone = zone_of(host, topology.hosts[host])
    nodes = topology.nodes
    written = [replace(each, settings=nodes.get(each.node, each).settings) for each in process.instances]
    return replace(process, host=host, instances=tuple(in_zone(each, zone, nodes) for each in written))
