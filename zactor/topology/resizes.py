"""Finds the actors that come and go between two topologies, for the kinds that are asked about such changes. Pure.

The *circle* of a node is its replicas and the targets of their links. The circle of a sharded node is only its
replicas.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from zactor.errors import UserError
from zactor.topology.links import expand
from zactor.topology.model import CLOCK, Instance, NodeSpec, Process, Topology, node_name
from zactor.topology.statekinds import state_kind


class Resize(NamedTuple):
    """The actors that leave (`going`) and join (`coming`) the replicas of one node, or the targets of their links."""

    going: tuple[str, ...]
    coming: tuple[str, ...]


class PlacedInstance(NamedTuple):
    """An instance, and the process that runs it."""

    process: Process
    instance: Instance


def placed(topology: Topology) -> dict[str, PlacedInstance]:
    """Return each instance with its process, by the name of the instance."""
    return {each.name: PlacedInstance(process, each) for process in topology.processes for each in process.instances}


def predecessors(topology: Topology) -> Iterator[tuple[str, str]]:
    """Yield pairs of a former name and an instance that may have kept its state under this name.

    A former name comes from `was`. Also, a first replica may have had no number, and a single actor the number 0.
    """
    for node in topology.nodes.values():
        for index, name in enumerate(node.instances()):
            if index and not node.was:
                break
            for former in filter(None, (node.was, node.name)):
                candidates = [f"{former}/{index}"] if index else [f"{former}/0", former]
                for each in candidates:
                    if each != name:
                        yield each, name


def can_be_renamed(node: NodeSpec, former: str, name: str) -> bool:
    """Return whether the state of the actor `former` can become the state of `name`, an instance of `node`.

    Actors that repair each other know each other by their names. Such a group can be renamed only as a whole.
    """
    number = former.partition("/")[2]
    new_number = name.partition("/")[2]
    return not node.repairs or (node.asked and number == new_number) or (node.inherits and not number)


def resizes(before: Topology, after: Topology, leaving: Collection[str] = ()) -> dict[str, Resize]:
    """Return the `Resize` of each node that stays, and wants to be asked when actors come or go.

    A renamed actor neither goes nor comes. The actors in `leaving` were being let go: if they stay, they count as
    coming. Raises `UserError` if a node is renamed while actors leave its circle, since the node could be asked under
    neither name.
    """
    asked = {}  # by the name of a node in `after`: its name in `before`
    for name, node in after.nodes.items():
        old = before.nodes.get(name) or before.nodes.get(node.was)
        if node.asked and old is not None and state_kind(old) == state_kind(node):
            asked[name] = old.name
    if not asked:
        return {}
    olds = _circles(before, asked.values())
    news = _circles(after, asked)
    had = placed(before)
    has = placed(after)
    renames = {}
    for former, name in predecessors(after):
        is_replaced = former in had and former not in has and name not in had
        if is_replaced and can_be_renamed(after.nodes[node_name(name)], former, name):
            renames[former] = name
    found = {}
    for name, former in asked.items():
        kept = {renames.get(each, each) for each in olds[former] if each not in leaving}
        going = tuple(each for each in olds[former] if renames.get(each, each) not in news[name])
        coming = tuple(each for each in news[name] if each not in kept)
        if going and name != former:
            hint = "Apply each change with a separate `zactor up`"
            raise UserError(
                f"cannot rename the node {former} to {name} and remove its instances {', '.join(going)} "
                f"at the same time, so nothing was changed. {hint}"
            )
        if going or coming:
            found[name] = Resize(going, coming)
    return found


def _circles(topology: Topology, nodes: Collection[str]) -> dict[str, dict[str, None]]:
    circles: dict[str, dict[str, None]] = {name: {} for name in nodes}
    for instance in topology.instances:
        if instance.node in circles:
            circles[instance.node][instance.name] = None
            if not instance.sharding:
                circles[instance.node] |= {each: None for each in instance.targets if not _is_sharded(each, topology)}
    return circles


def _is_sharded(name: str, topology: Topology) -> bool:
    return name in topology.nodes and bool(topology.nodes[name].sharding)


def circles_of(topology: Topology) -> Topology:
    """Cut a topology down to the nodes that are asked when actors come or go, and the targets of their links.

    That is all that `resizes` and `widened` need later.
    """
    circles = _circles(topology, [name for name, node in topology.nodes.items() if node.asked])
    names = {name for circle in circles.values() for name in circle}
    processes = topology.cut_to(names)
    kept = set(map(node_name, names))
    nodes = {name: node for name, node in topology.nodes.items() if name in kept}
    return Topology(topology.name, topology.file, topology.folder, nodes, processes, (), hosts=topology.hosts)


def widened(base: Topology, other: Topology, guests: Collection[str], asked: Collection[str]) -> Topology:
    """Return a topology for the time of a change: `base`, plus the instances `guests` of `other`.

    The links of the nodes in `asked` lead to their targets in both topologies. Nothing else of `base` changes.
    """
    there = placed(base).keys() | set(guests)
    present = set(map(node_name, there))
    # A link to a sharded node has the name of the node, and not of an instance.
    there |= {name for name in present if _is_sharded(name, base if name in base.nodes else other)}
    guest_nodes = set(map(node_name, guests)) - {CLOCK}
    nodes = dict(base.nodes)
    for name in guest_nodes:
        # A name without a number must go on meaning that one actor.
        if name not in nodes or other.nodes[name].replicas is None:
            nodes[name] = replace(other.nodes[name], links=_targets(name, there, other), was="")
    joined = {name: _targets(name, there, base, other) for name in asked if not _is_sharded(name, base)}
    nodes |= {name: replace(nodes[name], links=links) for name, links in joined.items()}

    def linked(instance: Instance) -> Instance:
        links = {role: tuple(filter(there.__contains__, targets)) for role, targets in instance.links.items()}
        for role, targets in joined.get(instance.node, {}).items():
            links[role] = tuple(each for each in targets if each != instance.name or each in links.get(role, ()))
        return replace(instance, links=links, folder=base.folder)

    crews = base.processes_by_name()
    hosts = dict(base.hosts)
    for process in other.cut_to(guests):
        host = (process.host or next(iter(hosts))) if hosts else ""  # a guest from the time before the hosts
        if host and host not in hosts:
            hosts[host] = other.hosts[host]
        name = _crew_for(process.name, host, crews)
        crew = crews.get(name) or replace(process, name=name, host=host, instances=())
        crews[name] = crew.with_instances((*crew.instances, *process.instances))
    return replace(base, nodes=nodes, processes=tuple(crews.values()), hosts=hosts).with_instances(linked)


def _crew_for(name: str, host: str, crews: dict[str, Process]) -> str:
    """Return the name of the process on `host` that runs an actor for the time of a change: `name`, or `name-guest`."""
    if list(crews) == ["inline"]:  # the name is `placement.INLINE`
        return "inline"
    return name if name not in crews or crews[name].host == host else f"{name}-guest"


def _targets(name: str, there: Collection[str], *topologies: Topology) -> dict[str, tuple[str, ...]]:
    """Return the union of a node's link targets in these topologies, by role, limited to the names in `there`."""
    found: dict[str, dict[str, None]] = {}
    for topology in topologies:
        node = topology.nodes[name]
        for role, targets in node.links.items():
            found.setdefault(role, {}).update(dict.fromkeys(expand(targets, node, "", topology.nodes)))
    return {role: tuple(each for each in targets if each in there) for role, targets in found.items()}
