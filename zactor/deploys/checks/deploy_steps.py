"""The order of a deploy or a restart: a row of topologies from the running one to the wanted one. Pure.

Between two steps, and within a rolling restart, old and new code run side by side. At each such moment every link must
have its target, and every message its handler. Receivers come first where they can (`waves_of`). But where a message
goes away, as in a return, its sender has to come first. So each step takes the first group of processes that is safe.

Nodes whose processes, replicas or names change are one group, since the launcher has to see such a change whole.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from zactor.deploys.rollout.changes import NodeChange
from zactor.topology.facts import ANY_MESSAGE, KindInterface
from zactor.topology.groups import rolling_peers
from zactor.topology.model import CLOCK, Instance, NodeSpec, Process, Topology, node_name

Interfaces = Mapping[str, KindInterface]
"""The interfaces of instances, by name."""


class DeployStep(NamedTuple):
    """One step, after which `topology` runs. It changes the instances `nodes`, and leaves `later` to further steps."""

    topology: Topology
    nodes: list[str]
    later: list[str]


class DeploySteps(NamedTuple):
    """The `steps` to take in turn, and the messages that would have no handler: for good, or for a moment."""

    steps: list[DeployStep]
    lasting: list[UnknownMessage]
    passing: list[UnknownMessage]


def steps_of(
    running: Topology,
    wanted: Topology,
    changes: Collection[NodeChange],
    old: Interfaces,
    new: Interfaces,
    *,
    is_one_step: bool = False,
) -> DeploySteps:
    """Return the steps that make these changes. `new` has the instances that start, and `old` those that run."""
    order = _Order(running, wanted, changes, old, new)
    has_same_frame = (running.hosts, running.peer_timeout_ns) == (wanted.hosts, wanted.peer_timeout_ns)
    waiting = order.groups() if has_same_frame and not is_one_step else [order.everything]
    known = order.unknown(set(), set())  # a message that has no handler already is not the fault of this change
    lasting = [each for each in order.unknown(order.everything, set()) if each not in known]
    known += lasting
    done: set[str] = set()
    steps = []
    left = list(dict.fromkeys(each.node for each in changes if each.sign != "="))
    passing: list[UnknownMessage] = []
    while waiting:
        group = next((each for each in waiting if order.is_safe(done, each, known)), None)
        if group is None and len(waiting) > 1:  # a ring: its nodes may be able to restart together
            waiting[:2] = [waiting[0] | waiting[1]]
            continue
        group = group or waiting[0]  # even an unsafe last group changes; `passing` reports its messages
        passing += [each for each in order.unknown(done, group) if each not in known]
        waiting.remove(group)
        done |= group
        if waiting:  # the last step is added below, with `wanted` itself
            reached = order.instances_in(group)
            later = [name for name in left if name not in reached]
            steps.append(DeployStep(order.after(done), [name for name in left if name in reached], later))
            left = later
    return DeploySteps([*steps, DeployStep(wanted, left, [])], lasting, list(dict.fromkeys(passing)))


class _Order:
    """Computes the topologies between two topologies. A set of process names says which have changed so far."""

    def __init__(
        self, running: Topology, wanted: Topology, changes: Collection[NodeChange], old: Interfaces, new: Interfaces
    ) -> None:
        self._starting = dict.fromkeys(each.node for each in changes if each.sign in "+~")
        self._relinked = {each.node for each in changes if each.sign == "="}  # these go on without a restart
        self._running = running
        self._wanted = wanted
        self._old = old
        self._new = new
        self._before = running.processes_by_name()
        self._after = wanted.processes_by_name()
        self._processes = (*running.processes, *wanted.processes)
        self.everything = self._before.keys() | self._after.keys()

    def instances_in(self, group: set[str]) -> set[str]:
        """Return the instances that some processes have before or after the change."""
        return {name for process in self._processes if process.name in group for name in process.instance_names}

    def groups(self) -> list[set[str]]:
        """Return the processes that change, in groups and in the usual order. Removed nodes are the last."""
        homes = self._wanted.homes()
        starting = dict.fromkeys(name for name in self._starting if name in homes)
        moving = self._moving()
        groups: list[set[str]] = []
        has_moved = not moving
        for wave in waves_of(self._wanted, starting):
            group = {homes[name] for name in wave}
            if not group.isdisjoint(moving):  # they all go with the first wave that has one of them
                group = group - moving if has_moved else group | moving
                has_moved = True
            later = self._losing(group) - moving  # the outboxes get the time of a step to become empty
            groups += [group - later, later]
        if not has_moved:
            groups.append(moving)
        removed = [process for name, process in self._before.items() if name not in self._after and name not in moving]
        by_nodes: dict[frozenset[str], set[str]] = {}
        for process in removed:
            by_nodes.setdefault(frozenset(_nodes_of(process)), set()).add(process.name)
        return list(filter(None, [*groups, *by_nodes.values()]))

    def _losing(self, group: set[str]) -> set[str]:
        """Return the processes of a group that lose the handler for a message which a durable sender may still keep."""
        homes = [(name, each) for name in group & self._after.keys() for each in self._after[name].instances]
        versions = {each.node: [NodeVersion(self._new[each.name], {})] for _, each in homes if each.name in self._new}
        for node in self._running.nodes.values():
            known = (self._old[name] for name in node.instances() if name in self._old)
            if node.has_durable_state and (interface := next(known, None)) is not None:
                versions[f"the outbox of {node.name}"] = [NodeVersion(interface, node.links)]
        receivers = {each.receiver for each in unknown_among(versions)}
        return {name for name, each in homes if each.node in receivers}

    def _moving(self) -> set[str]:
        """Return the processes of the nodes that are renamed, resized or placed otherwise, and of their senders."""
        running = self._running
        wanted = self._wanted
        old_places = _places(running)
        new_places = _places(wanted)
        nodes = {name for name in old_places.keys() & new_places.keys() if old_places[name] != new_places[name]}
        for name, node in wanted.nodes.items():
            if node.was in running.nodes and name not in running.nodes:
                nodes |= {name, node.was}
        senders = {each.node for each in (*running.instances, *wanted.instances) if nodes & _targets(each)}
        nodes |= senders | self._relinked
        found = {
            name
            for name in self._before.keys() & self._after.keys()
            if _nodes_of(self._before[name]) != _nodes_of(self._after[name])
        }
        while True:  # a node takes its processes along, and a process its other nodes
            processes = [each for each in self._processes if each.name in found or _nodes_of(each) & nodes]
            if {each.name for each in processes} == found and all(_nodes_of(each) <= nodes for each in processes):
                return found
            found = {each.name for each in processes}
            nodes.update(*map(_nodes_of, processes))

    def after(self, done: set[str]) -> Topology:
        """Return the topology in which the processes `done` are as wanted, and all others as they run."""
        processes = []
        nodes: dict[str, NodeSpec] = {}
        for name in self._after | self._before:
            is_done = name in done
            source, by_name = (self._wanted, self._after) if is_done else (self._running, self._before)
            if name in by_name:
                processes.append(by_name[name])
                own = (each.node for each in by_name[name].instances if each.node in source.nodes)
                nodes |= {node: source.nodes[node] for node in own if is_done or node not in nodes}
        between = replace(self._wanted, nodes=nodes, processes=tuple(processes))
        there = {name for each in between.instances for name in (each.name, each.node)}
        return between.with_instances(lambda each: _among(each, there))

    def is_safe(self, done: set[str], group: set[str], known: list[UnknownMessage]) -> bool:
        """Return whether `group` can change next: all links keep their nodes, and only `known` messages no handler."""
        instances = self.after(done | group).instances
        there = {each.node for each in instances}
        has_all_targets = all(_targets(each) <= there for each in instances)
        return has_all_targets and set(self.unknown(done, group)).issubset(known)

    def unknown(self, done: set[str], group: set[str]) -> list[UnknownMessage]:
        """Return the messages without a handler while `group` changes, after the processes `done` have changed."""
        rolling = rolling_nodes(self._wanted, self.instances_in(group) & self._starting.keys())
        versions: dict[str, list[NodeVersion]] = {}
        for node, version in self._versions(done, group, rolling):
            if version not in versions.setdefault(node, []):
                versions[node].append(version)
        return list(dict.fromkeys(unknown_among(versions)))

    def _versions(self, done: set[str], group: set[str], rolling: set[str]) -> Iterator[tuple[str, NodeVersion]]:
        for process in self._wanted.processes:
            for each in process.instances if process.name in done or process.name in group else ():
                interface = self._new.get(each.name) or self._old.get(each.name)
                if interface is not None and each.node in self._wanted.nodes:
                    yield each.node, NodeVersion(interface, self._wanted.nodes[each.node].links)
        for process in self._running.processes:
            for each in process.instances if process.name not in done else ():
                is_there = process.name not in group or each.node in rolling  # else old code stops before new starts
                if is_there and each.name in self._old and each.node in self._running.nodes:
                    yield each.node, NodeVersion(self._old[each.name], self._running.nodes[each.node].links)


def _nodes_of(process: Process) -> set[str]:
    return {each.node for each in process.instances if each.node != CLOCK}


def _places(topology: Topology) -> dict[str, set[tuple[str, str, str]]]:
    """Return the instances of each node, each with its process and its host."""
    found: dict[str, set[tuple[str, str, str]]] = {}
    for process in topology.processes:
        for each in process.instances:
            if each.node != CLOCK:
                found.setdefault(each.node, set()).add((each.name, process.name, process.host))
    return found


def _targets(instance: Instance) -> set[str]:
    """Return the nodes to which an instance links or subscribes."""
    return set(map(node_name, (*instance.targets, *instance.topics.subscriptions)))


def _among(instance: Instance, there: set[str]) -> Instance:
    """Return an instance that expects only those subscribers which exist. Later ones announce themselves."""
    subscribers = instance.topics.subscribers
    if there.issuperset(subscribers):
        return instance
    expected = {name: interests for name, interests in subscribers.items() if name in there}
    return replace(instance, pubsub=replace(instance.topics, subscribers=expected))


def rolling_nodes(topology: Topology, names: Collection[str]) -> set[str]:
    """Return the nodes of these instances whose processes restart one at a time."""
    homes: dict[str, set[str]] = {}
    for process in topology.processes:
        for instance in process.instances:
            if instance.sharding:
                homes.setdefault(instance.node, set()).add(process.name)
    chosen = set(map(node_name, names))
    rolling = {node for node, processes in homes.items() if len(processes) > 1}
    rolling.update(map(node_name, rolling_peers(topology)))
    for node in topology.nodes.values():
        if node.only_drains and node.name not in chosen:  # a balancer that goes on
            rolling |= node.linked_nodes
    return rolling & chosen


def waves_of(topology: Topology, names: Collection[str]) -> list[list[str]]:
    """Return these instances in groups that restart one after the other. No process is split between groups.

    Most nodes are stopped together and then started, so that old and new code never meet. But some processes of
    `rolling_nodes` serve with old code for a while. So the senders to such nodes restart afterwards.
    """
    rolling = rolling_nodes(topology, names)
    if not rolling:
        return [list(names)]
    # A sender reaches all nodes that its receivers reach, so a sender never has a lower rank.
    nodes = set(map(node_name, names))
    # With an equal count, a rolling node comes before a sender that does not roll.
    ranks = {node: (len(_reached_from(topology, node) & rolling), node not in rolling) for node in nodes}
    waves: dict[tuple[int, bool], list[str]] = {}
    for process in topology.cut_to(names):
        rank = max(ranks[node_name(name)] for name in process.instance_names)
        waves.setdefault(rank, []).extend(process.instance_names)
    return [waves[rank] for rank in sorted(waves)]


def _reached_from(topology: Topology, node: str) -> set[str]:
    """Return a node, and all nodes to which its links lead, directly or through other nodes."""
    found = {node}
    waiting = [node]
    while waiting:
        if (spec := topology.nodes.get(waiting.pop())) is not None:
            waiting += spec.linked_nodes - found
            found |= spec.linked_nodes
    return found


class UnknownMessage(msgspec.Struct, frozen=True):
    """A message, by its wire name, for which a node has no handler."""

    sender: str
    receiver: str
    message: str


class NodeVersion(msgspec.Struct, frozen=True):
    """The code of a node's processes, and the targets of their links."""

    interface: KindInterface
    links: Mapping[str, tuple[str, ...]]


def unknown_among(versions: Mapping[str, Sequence[NodeVersion]]) -> Iterator[UnknownMessage]:
    """Yield the messages that a version of one node sends, and a version of another node does not know."""

    def linked(version: NodeVersion, role: str) -> list[str]:
        return list(dict.fromkeys(target.partition("/")[0] for target in version.links.get(role, ())))

    def refusing(node: str, message: str, seen: frozenset[str]) -> Iterator[str]:
        """Yield the nodes that do not know a message: this node, or the nodes to which this node forwards messages."""
        for version in versions.get(node, ()) if node not in seen else ():
            interface = version.interface
            if message in interface.handles:
                continue
            if ANY_MESSAGE not in interface.handles:
                yield node
                continue
            for role, messages in interface.sends.items():
                for further in linked(version, role) if ANY_MESSAGE in messages else ():
                    yield from refusing(further, message, seen | {node})

    for sender, known in versions.items():
        for version in known:
            sent = [(role, message) for role, messages in version.interface.sends.items() for message in messages]
            for role, message in sent:
                for target in linked(version, role) if message != ANY_MESSAGE else ():
                    for receiver in refusing(target, message, frozenset()):
                        yield UnknownMessage(sender, receiver, message)
