"""The layout of a topology in a cluster: one pod for each process, and one StatefulSet for each node.

The export, the launcher and every pod compute the layout from the same file. To the launcher each pod is a host.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from zactor.errors import UserError
from zactor.launchers.remote.shipping import Gap, nodes_of
from zactor.topology.costs import needs_of
from zactor.topology.hosts import in_zone
from zactor.topology.model import Host, Process, Topology

MAIL_PORT = 5000
BULK_PORT = 5001
HANDS_PORT = 5002  # agents call the launcher here
STATUS_PORT = 9464

LAUNCHER = "launcher"

GATEWAY = "-gateway"
"""The suffix of the Service at which clients reach the gateways of a set."""

IMPORT_S_MAX = 600
"""Seconds for a new pod to import the topology's code. Only after that does the pod answer probes."""

NAME_LENGTH_MAX = 52
"""The most characters of a StatefulSet's name. Kubernetes adds 11 for a label, which may have 63."""

_ADDRESS = re.compile(r"(?:(\w+)://)?\[?([\w.:*-]*?)\]?:0*([1-9][0-9]{0,4})/?")
_ANYWHERE = ("", "*", "0.0.0.0", "::")  # noqa: S104 - compared, not bound


class PodSet(NamedTuple):
    """A StatefulSet whose pod `i` runs `processes[i]`. `component` is the set's name without the topology's name."""

    name: str
    component: str
    processes: tuple[Process, ...]


class Quorum(NamedTuple):
    """The StatefulSets `components`, whose `pods` stand in for each other, so that `spare` pods may be lost.

    `who` and `otherwise` are texts, as in `Need`. `copies` is the setting of a sharded node, or 0. The quorum of a
    sharded node has one spare pod, whatever its number of pods.
    """

    components: tuple[str, ...]
    pods: int
    spare: int
    who: str
    otherwise: str
    copies: int = 0


def name_of(*parts: str) -> str:
    """Join the parts to the name of a cluster object. Raises `UserError` if Kubernetes would refuse the name."""
    name = "-".join(parts).replace("_", "-").replace("/", "-").rstrip("-")
    if not name[:1].isalpha() or len(name) > NAME_LENGTH_MAX:
        raise UserError(
            f"cannot use the generated name '{name}': a name in Kubernetes must begin with a letter, and may have at "
            f"most {NAME_LENGTH_MAX} characters; rename the topology or the node"
        )
    return name


def sets_of(topology: Topology) -> list[PodSet]:
    """Return a StatefulSet for each node whose replicas have their own processes, and one for each other process.

    Raises `UserError` with a line for each name that Kubernetes would refuse.
    """
    left = topology.processes_by_name()
    found = []
    for node in topology.nodes.values():
        if left.keys() >= set(node.instances()):
            found.append((node.name, tuple(map(left.pop, node.instances()))))
    taken = {name_of(topology.name, LAUNCHER): "the launcher"}
    taken |= {
        f"{topology.name}-{node.name}{GATEWAY}".replace("_", "-"): f"the gateway of {node.name}"
        for node in topology.nodes.values()
        if node.listen
    }
    sets = []
    problems = []
    for own, processes in [*found, *((name, (process,)) for name, process in left.items())]:
        try:
            name = name_of(topology.name, own)
        except UserError as problem:
            problems.append(str(problem))
            continue
        if taken.setdefault(name, own) != own:
            problems.append(f"{own} and {taken[name]} would both be called {name} in Kubernetes; rename {own}")
        sets.append(PodSet(name, name[len(topology.name) + 1 :], processes))
    if problems:
        raise UserError("\n".join(problems))
    return sets


def in_pods(topology: Topology, namespace: str, zone: str = "") -> Topology:
    """Return the topology with pods in place of its hosts. Settings of the type `Zone` get `zone`, if that is given."""
    hosts: dict[str, Host] = {}
    pods: dict[str, str] = {}
    for each in sets_of(topology):
        for index, process in enumerate(each.processes):
            pod = pods[process.name] = f"{each.name}-{index}"
            hosts[pod] = Host(f"{pod}.{each.name}.{namespace}.svc", ports=(MAIL_PORT, BULK_PORT), pod=pod)

    def in_pod(process: Process) -> Process:
        # The settings as they were written: without the zones of the file's hosts.
        plain = [replace(each, settings=topology.nodes.get(each.node, each).settings) for each in process.instances]
        instances = tuple(in_zone(each, zone, topology.nodes) if zone else each for each in plain)
        return replace(process, host=pods[process.name], transport="tcp", instances=instances)

    return replace(topology, hosts=hosts, processes=tuple(map(in_pod, topology.processes)))


def quorums_of(topology: Topology) -> list[Quorum]:
    """Return the quorums. Quorums that share a set are merged, since a pod may have only one disruption budget."""
    sets = sets_of(topology)
    sizes = {each.component: len(each.processes) for each in sets}
    homes = {
        instance.name: (each.component, process.name)
        for each in sets
        for process in each.processes
        for instance in process.instances
    }
    found: list[Quorum] = []
    for _, need in needs_of(topology):
        pods = [homes[actor] for actor in need.actors]
        if len(set(pods)) < 2:
            continue
        components = {component for component, _ in pods}
        spare = (len(pods) - need.least) // max(map(pods.count, pods))
        for other in [each for each in found if not components.isdisjoint(each.components)]:
            found.remove(other)
            components = components.union(other.components)
            spare = min(spare, other.spare)
        count = sum(sizes[component] for component in components)
        found.append(Quorum(tuple(sorted(components)), count, spare, need.who, need.otherwise))
    return _with_sharded(found, sets)


def _with_sharded(quorums: list[Quorum], sets: list[PodSet]) -> list[Quorum]:
    """Add a quorum for the set of each sharded node, unless the set already belongs to a quorum."""
    taken = {component for quorum in quorums for component in quorum.components}
    for each in sets:
        first = each.processes[0]
        sharding = first.instances[0].sharding
        if sharding and each.component not in taken and first.name == f"{first.instances[0].node}/0":
            pods = len(each.processes)
            quorums.append(Quorum((each.component,), pods, 1, "processes", "stops some of its shards", sharding.copies))
    return quorums


class GatewayPort(NamedTuple):
    """A node that serves clients at a fixed port: any node with the setting `listen`."""

    node: str
    protocol: str
    host: str
    port: int

    @property
    def name(self) -> str:
        """The name of the port in a Service."""
        return f"{self.protocol.lower()}-{self.port}"

    @property
    def is_open(self) -> bool:
        """Whether other pods reach the gateway, which must listen on all addresses for that."""
        return self.host in _ANYWHERE

    @property
    def is_possible(self) -> bool:
        """Whether a pod can use the port: it is UDP, or none of zactor's own TCP ports in each pod."""
        return self.protocol == "UDP" or self.port not in (MAIL_PORT, BULK_PORT, STATUS_PORT)


def gateways_of(process: Process, topology: Topology) -> list[GatewayPort]:
    """Return the gateways in the pod of a process."""
    found = {node.name: _ADDRESS.fullmatch(node.listen.strip()) for node in nodes_of(process.instances, topology)}
    return [
        GatewayPort(node, "UDP" if address[1] == "udp" else "TCP", address[2], int(address[3]))
        for node, address in found.items()
        if address is not None
    ]


def unreachable(pods: PodSet, topology: Topology) -> Iterator[Gap]:
    """Yield a `Gap` for each gateway of a StatefulSet whose `listen` a pod cannot use, or no other pod would reach."""
    for each in gateways_of(pods.processes[0], topology):
        place = f"nodes.{each.node}.settings.listen"
        if each.is_open and not each.is_possible:
            yield Gap(f"{place}: zactor itself uses the port {each.port} in each pod; choose another")
        elif re.fullmatch(r"localhost|::1|127\.[0-9.]+", each.host):
            forward = f"kubectl port-forward service/{pods.name} {each.port}"
            yield Gap(
                f"{place}: other pods cannot reach a gateway that listens on {each.host}; to reach the gateway from "
                f"your computer, run: {forward}",
                is_certain=False,
            )
        elif not each.is_open:
            yield Gap(f"{place}: no pod has the address {each.host}; write 0.0.0.0:{each.port}")


def drainers_of(process: Process, topology: Topology) -> dict[str, tuple[str, ...]]:
    """Return the balancers in other processes that send work to this process, each with its workers here."""
    found = {}
    for instance in topology.instances:
        node = topology.nodes.get(instance.node)
        if node is not None and node.only_drains and instance.name not in process.instance_names:
            found[instance.name] = tuple(name for name in process.instance_names if name in instance.targets)
    return {name: going for name, going in found.items() if going}
