"""Finds messages that a link would carry after a restart, and for which the receiver would have no handler. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from zactor.topology.interfaces import ANY_MESSAGE, KindInterface
from zactor.topology.model import Topology
from zactor.upgrades.waves import rolling_nodes, waves_of


class UnknownMessage(msgspec.Struct, frozen=True):
    """A message, by its wire name, for which a node has no handler."""

    sender: str
    receiver: str
    message: str


class NodeVersion(msgspec.Struct, frozen=True):
    """The code of a node's processes, and the targets of their links."""

    interface: KindInterface
    links: Mapping[str, tuple[str, ...]]


def unknown_messages(
    topology: Topology,
    running: Mapping[str, KindInterface],
    new: Mapping[str, KindInterface],
    former: Topology | None = None,
) -> list[UnknownMessage]:
    """Return the messages that become unknown if the instances in `new` restart, while the rest of `running` goes on.

    Both mappings have interfaces by instance name. An instance in neither mapping sends nothing, and knows everything.
    `former` is the running topology, if `topology` has other links.
    """
    before = set(_unknown(former or topology, running))
    after = _unknown(topology, {**running, **new})
    return [each for each in dict.fromkeys(after) if each not in before]


def unknown_in_turns(
    topology: Topology, running: Mapping[str, KindInterface], new: Mapping[str, KindInterface]
) -> list[UnknownMessage]:
    """Return the messages that are unknown at some moment of a rolling restart of the instances in `new`."""
    rolling = rolling_nodes(topology, new)
    found: list[UnknownMessage] = []
    done: dict[str, KindInterface] = {}
    for wave in waves_of(topology, new) if rolling else ():
        by_node = {name.partition("/")[0]: name for name in wave}
        for node, name in by_node.items():
            if node in rolling:  # one process of the node has the new code, and the other processes the old code
                found += unknown_messages(topology, running, {**done, name: new[name]})
        done |= {name: new[name] for name in wave}
        found += unknown_messages(topology, running, done)
    return list(dict.fromkeys(found))


def _unknown(topology: Topology, interfaces: Mapping[str, KindInterface]) -> Iterator[UnknownMessage]:
    versions: dict[str, list[NodeVersion]] = {}  # by node, since replicas may run different code
    for name, interface in interfaces.items():
        node = name.partition("/")[0]
        version = NodeVersion(interface, topology.nodes[node].links if node in topology.nodes else {})
        if version not in versions.setdefault(node, []):
            versions[node].append(version)
    return unknown_among(versions)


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
