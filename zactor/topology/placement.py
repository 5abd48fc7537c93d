"""Places instances into processes. Each instance gets a process, unless it is in a group or runs inline."""

from __future__ import annotations

import bisect
import fnmatch
import itertools
import re
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from zactor.topics import Interests
from zactor.topology.diagnostics import Diagnostics, join, word
from zactor.topology.hosts import in_zone, on_hosts, zone_of
from zactor.topology.links import complaint, expand
from zactor.topology.model import (
    CLOCK,
    CLOCK_KIND,
    PROCESS_COUNT_MAX,
    Env,
    Instance,
    NodeSpec,
    Process,
    Topics,
    Topology,
    Transport,
    node_name,
)
from zactor.topology.source import SourceTree
from zactor.topology.subscriptions import subscriptions_of

INLINE = "inline"
"""The name of the single process that runs all actors, for a debugger."""


_PATTERN = frozenset("*?[")


class Group(msgspec.Struct, frozen=True):
    """An entry of `processes` as it was written: the nodes and instances that share a process.

    A pattern such as `store/*` means the matching instances that no group names. `host` is "" unless it is written.
    """

    name: str
    transport: Transport
    members: tuple[str, ...]
    host: str = ""
    env: Env = Env()


def check_groups(
    groups: list[Group], nodes: dict[str, NodeSpec], tree: SourceTree, report: Diagnostics
) -> dict[str, str]:
    """Return the group of each grouped instance, and report wrong groups. `tree` is the whole file.

    A group is wrong if it names an unknown node, takes an instance of another group, or has the name of an outside
    actor.
    """
    written = tree.entries("nodes")
    homes: dict[str, str] = {}
    instances = sorted(_all(nodes))
    members = [(group, index, member) for group in groups for index, member in enumerate(group.members)]
    # Patterns come last, since they take only the instances that no group names.
    for group, index, member in sorted(members, key=lambda each: _is_pattern(each[2])):
        path = ("processes", group.name, "nodes", index)
        if _is_pattern(member):
            found = _like(member, instances)
            if not found and nodes.keys() == written.keys():
                report.add(tree.place(*path), join(*path), f"no actor matches {word(member)}")
            for instance in found:
                homes.setdefault(instance, group.name)
            if found and all(homes[instance] != group.name for instance in found):
                text = f"all actors that match {word(member)} are in other processes"
                report.add(tree.place(*path), join(*path), text)
            continue
        wrong = complaint(member, nodes, written, report.count)
        if wrong is not None:
            report.add(tree.place(*path), join(*path), *wrong)
            continue
        for instance in _members(member, nodes):
            if instance in homes:
                text = f"{instance} is already in process {word(homes[instance])}"
                report.add(tree.place(*path), join(*path), text)
            homes.setdefault(instance, group.name)
    names = set(instances)
    for group in groups:
        if group.name in names and homes.get(group.name) != group.name:
            at = tree.place("processes", group.name, of_key=True)
            home = f"process {word(homes[group.name])}" if group.name in homes else "a process of its own"
            text = f"this process has the same name as an actor that runs in {home}; give this process another name"
            report.add(at, join("processes", group.name), text)
    return homes


def check_count(
    groups: list[Group], nodes: dict[str, NodeSpec], homes: dict[str, str], tree: SourceTree, report: Diagnostics
) -> None:
    """Report a topology with more than `PROCESS_COUNT_MAX` processes."""
    count = len(groups) + len(_all(nodes) - homes.keys())
    if count > PROCESS_COUNT_MAX:
        text = f"the topology has {count} processes, but the limit is {PROCESS_COUNT_MAX}"
        report.add(
            tree.place("nodes", of_key=True), "nodes", text, "; let some nodes share a process, under `processes`"
        )


def with_clocks(
    processes: Iterable[Process],
    sources: tuple[str, ...],
    nodes: dict[str, NodeSpec],
    settings: dict[str, Any] | None = None,
) -> tuple[Process, ...]:
    """Add to each process an actor that asks the nodes `sources` for the time. `store/0` gets `clock/store/0`."""
    if not sources:
        return tuple(processes)
    clock = NodeSpec(CLOCK, CLOCK_KIND, None, {"steers": True} | (settings or {}), {"servers": sources}, None)
    links = {"servers": expand(sources, clock, "", nodes)}

    def with_clock(process: Process) -> Process:
        first = process.instances[0]
        name = f"{CLOCK}/{process.name}"
        added = Instance(name, CLOCK, CLOCK_KIND, first.folder, clock.settings, links, None, first.record)
        return process.with_instances((*process.instances, added))

    return tuple(with_clock(process) for process in processes)


def place(
    nodes: dict[str, NodeSpec], groups: list[Group], homes: dict[str, str], folder: str, transport: Transport = "ipc"
) -> tuple[Process, ...]:
    """Return the processes of a correct file: its groups in their order, then a process for each other instance."""
    crews: dict[str, list[Instance]] = {group.name: [] for group in groups}
    for instance in _instances(nodes, folder):
        crews.setdefault(homes.get(instance.name, instance.name), []).append(instance)
    transports = {group.name: group.transport for group in groups}
    layers = {group.name: (group.env,) for group in groups}
    return tuple(
        Process(name, number, transports.get(name, transport), tuple(crew), env=layers.get(name, ()))
        for number, (name, crew) in enumerate(crews.items(), 1)
    )


def place_inline(nodes: dict[str, NodeSpec], folder: str, transport: Transport = "ipc") -> tuple[Process, ...]:
    """Return one process with all instances."""
    return (Process(INLINE, 1, transport, tuple(_instances(nodes, folder))),)


def with_replicas(topology: Topology, counts: dict[str, int]) -> Topology:
    """Return a copy of a topology with other numbers of replicas. Each new replica gets its own process."""
    nodes = {
        name: msgspec.structs.replace(node, replicas=counts[name]) if name in counts else node
        for name, node in topology.nodes.items()
    }
    homes = topology.homes()
    transports = {process.name: process.transport for process in topology.processes}
    groups = [Group(process.name, process.transport, ()) for process in topology.processes]
    placed = [each for each in place(nodes, groups, homes, topology.folder, topology.transport) if each.instances]
    before = topology.processes_by_name()
    of_node = {each.node: process for process in topology.processes for each in process.instances}
    for index, process in enumerate(placed):
        like = before.get(process.name) or of_node[process.instances[0].node]  # a new process is like one of its node
        placed[index] = msgspec.structs.replace(process, env=like.env, environment=like.environment)
    hosts = {process.name: process.host for process in topology.processes}
    processes = with_clocks(
        on_hosts(placed, topology.hosts, nodes, hosts), topology.clock, nodes, topology.clock_settings
    )
    numbered = tuple(
        msgspec.structs.replace(process, number=number, transport=transports.get(process.name, process.transport))
        for number, process in enumerate(processes, 1)
    )
    return msgspec.structs.replace(topology, nodes=nodes, processes=numbered)


def is_inline(topology: Topology) -> bool:
    """Return whether a topology was placed inline, with all instances in the one process `INLINE`."""
    return [process.name for process in topology.processes] == [INLINE]


def _all(nodes: dict[str, NodeSpec]) -> set[str]:
    return {instance for node in nodes.values() for instance in node.instances()}


def _is_pattern(member: str) -> bool:
    return not _PATTERN.isdisjoint(member)


def _like(pattern: str, names: list[str]) -> list[str]:
    """Return the sorted `names` that match a pattern. Bisection narrows them to the pattern's literal prefix first."""
    start = "".join(itertools.takewhile(lambda character: character not in _PATTERN, pattern))
    first = bisect.bisect_left(names, start)
    last = bisect.bisect_left(names, start + "\U0010ffff")
    return list(filter(re.compile(fnmatch.translate(pattern)).match, names[first:last]))


def _members(member: str, nodes: dict[str, NodeSpec]) -> list[str]:
    if "/" in member:
        return [member]
    return nodes[member].instances() if member in nodes else []


def _instances(nodes: dict[str, NodeSpec], folder: str) -> Iterator[Instance]:
    wanted = {name: subscriptions_of(node, name, nodes) for node in nodes.values() for name in node.instances()}
    subscribers: dict[str, dict[str, Interests]] = {name: {} for name in wanted}
    for name, subscriptions in wanted.items():
        for publisher, interests in subscriptions.items():
            subscribers.setdefault(publisher, {})[name] = interests
    for node in nodes.values():
        for name in node.instances():
            links = {role: expand(targets, node, name, nodes) for role, targets in node.links.items()}
            linked = [target for targets in links.values() for target in targets]
            overflow = {target: said for target in linked if (said := nodes[node_name(target)].overflow)}
            topics = Topics(wanted[name], subscribers[name], node.keep)
            pubsub = msgspec.UNSET if topics == Topics() else topics  # defaults stay out of the JSON: see `Instance`
            yield Instance(
                name=name,
                node=node.name,
                kind=node.kind,
                folder=folder,
                settings=node.settings,
                links=links,
                restart=node.restart,
                record=node.record,
                mailbox=node.mailbox,
                overflow=overflow,
                pubsub=pubsub,
                durable=node.durable,
                stop_within_ns=node.stop_within_ns,
                follows=node.follows or msgspec.UNSET,
                sharding=node.sharding,
                keyed=node.keyed,
                version=node.version,
            )


def staying(wanted: Topology, last: Topology | None) -> Topology:
    """Return `wanted` with as many processes of sharded nodes as possible on the hosts that they have in `last`.

    The file deals replicas to hosts in turn, so taking the first host out would move every replica to the next host.
    The processes of a sharded node are all alike. So each host gets as many processes as the file says, and keeps the
    processes that it has.
    """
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
    # `in_zone` fills only the settings that are missing, so the former zone has to go first.
    written = [replace(each, settings=nodes.get(each.node, each).settings) for each in process.instances]
    return replace(process, host=host, instances=tuple(in_zone(each, zone, nodes) for each in written))
