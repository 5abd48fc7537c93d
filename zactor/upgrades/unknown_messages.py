"""Finds messages that a link would carry after a restart, and for which the receiver would have no handler. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from zactor.topology.interfaces import ANY_MESSAGE, KindInterface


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
