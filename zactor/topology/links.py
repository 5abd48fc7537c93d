"""Links: which instances the names in a topology mean, and whether these instances fit the role.

`store` means all instances of a node, and `store/1` means one instance. A node's own name means all its other
instances: replicas usually know each other, and need no link to themselves. A link to a node with keys or copies leads
to the name of that node.
"""

from __future__ import annotations

import itertools
import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from zactor.actor import Actor, ActorLink, describe
from zactor.deploys.code.loaded_code import namesake
from zactor.kernel.queries.descriptions import passes_on
from zactor.kernel.versions import twin_of
from zactor.message import BUILT_IN, Message, Opaque
from zactor.topology.diagnostics import Diagnostics, join, word
from zactor.topology.model import NodeSpec, Topology, node_name
from zactor.topology.plugins.registry import did_you_mean

if TYPE_CHECKING:  # `down` and `restart` need `expand`, and not the reader of YAML, which is slow to import
    from zactor.topology.source import SourceTree

SHOWN_COUNT_MAX = 8
"""Most names that an error lists."""

HINTS_MAX = 30
"""Only this many errors of a file get a suggestion, since each search for the nearest name compares all names."""

_INDEX = re.compile(r"0|[1-9][0-9]{0,3}")


def complaint(
    target: str, nodes: dict[str, NodeSpec], written: Collection[str], errors_count: int = 0
) -> tuple[str, str] | None:
    """Check the name of a node or an instance. Return the error and a hint, or None if the name is right.

    `written` has the names of all nodes in the file. A node whose own entry is wrong causes no error here.
    `errors_count` is the number of errors that the file has so far.
    """
    name, slash, index = target.partition("/")
    if name not in written:
        hint = did_you_mean(name, written) if errors_count < HINTS_MAX else ""
        hint = hint or f" The nodes are: {_listed(list(itertools.islice(written, SHOWN_COUNT_MAX + 1)))}."
        return f"there is no node {word(name)}.", hint
    node = nodes.get(name)
    if node is None or not slash:
        return None
    if node.replicas is None:
        return f"{name!r} has no replicas, so it takes no number.", f" Write {name!r}."
    if _INDEX.fullmatch(index) is None or int(index) >= node.replicas:
        return f"there is no {word(target)}: the replicas of {name!r} count from 0 to {node.replicas - 1}", ""
    return None


def expand(targets: tuple[str, ...], owner: NodeSpec, instance: str, nodes: dict[str, NodeSpec]) -> tuple[str, ...]:
    """Resolve the targets of a link of `instance`, a replica of `owner`, to names of instances and of sharded nodes."""
    found: list[str] = []
    for target in targets:
        if target in nodes and nodes[target].sharding:
            found.append(target)
        elif target == owner.name:
            found += [other for other in owner.instances() if other != instance]
        elif target in nodes:
            found += nodes[target].instances()
        else:
            found.append(target)
    return tuple(found)


Messages = tuple[type[Message[Any]], ...]


class Links:
    """Checks links against the kinds at both ends.

    `nodes` has the nodes whose instances are known, and `kinds` has the classes that could be imported. `tree` is the
    mapping `nodes` of the file.
    """

    def __init__(
        self, nodes: dict[str, NodeSpec], kinds: dict[str, type[Actor]], tree: SourceTree, report: Diagnostics
    ) -> None:
        self._nodes = nodes
        self._kinds = kinds
        self._tree = tree
        self._report = report

    def check(self, node: NodeSpec) -> None:
        """Report unknown or missing roles, wrong numbers of targets, and messages that targets do not handle."""
        about = describe(self._kinds[node.name])
        for role in node.links:
            link = about.links.get(role)
            if link is None:
                hint = did_you_mean(role, about.links) or f" It has: {', '.join(about.links) or 'none'}."
                if role in about.settings:
                    hint = " It is a setting: write it under settings."
                elif role in about.topics:
                    hint = f" That name is a topic of the class: add `subscribe: {node.name}.{role}` to each receiver."
                self._complain(node, role, f"{node.kind} has no link {word(role)}.", hint, of_key=True)
            elif self._check_targets(node, link):
                self._check_count(node, link)
        for role, link in about.links.items():
            if role not in node.links and not link.many and not link.optional:
                takes = " | ".join(message.__name__ for message in link.messages) or "any message"
                text = f"missing: {node.kind} needs this link, to an actor that handles {takes}"
                self._complain(node, role, text, of_key=True)

    def _complain(
        self, node: NodeSpec, role: str, message: str, hint: str = "", *, index: int | None = None, of_key: bool = False
    ) -> None:
        steps: tuple[str | int, ...] = (node.name, "links", role)
        if index is not None and self._tree.follow(*steps, index) is not None:  # a single target needs no list
            steps = (*steps, index)
        self._report.add(self._tree.place(*steps, of_key=of_key), join("nodes", *steps), message, hint)

    def _check_targets(self, node: NodeSpec, link: ActorLink) -> bool:
        """Check all targets of a link. Return whether all are known and right, and so can be counted."""
        written = self._tree.entries()
        all_known = True
        for index, target in enumerate(node.links[link.name]):
            wrong = complaint(target, self._nodes, written, self._report.count)
            if wrong is not None:
                self._complain(node, link.name, *wrong, index=index)
            name = node_name(target)
            kind = self._kinds.get(name)
            if wrong is not None or kind is None or name not in self._nodes:
                all_known = False
                continue
            if misfit := self._misfit(node, link, target):
                self._complain(node, link.name, *misfit, index=index)
                all_known = False
                continue
            # `Opaque` messages are checked at the node from which they come.
            sent = tuple(message for message in link.messages if message is not Opaque)
            for end, unhandled in self._unhandled(name, sent, {name}):
                if all(twin_of(self._kinds[end], message) for message in unhandled):
                    twins = (unhandled[0], self._kinds[end]._wires[unhandled[0].wire].message)
                    alone, in_package = sorted(twins, key=lambda each: len(each.__module__))
                    text = f"this link converts its messages{namesake(in_package, [alone])}"
                    self._report.add_notice(self._tree.place(node.name, "links", link.name), text)
                    continue
                passed = "" if end == name else f"{name} forwards messages to {end}, but "
                listed = ", ".join(message.__name__ for message in unhandled)
                text = f"{passed}{self._nodes[end].kind} does not handle {listed}, which this link sends"
                handled = ", ".join(describe(self._kinds[end]).messages) or "nothing"
                hint = namesake(unhandled[0], self._kinds[end]._handlers) or f"; it handles {handled}"
                self._complain(node, link.name, text, hint, index=index)
        return all_known

    def _misfit(self, node: NodeSpec, link: ActorLink, target: str) -> tuple[str, str] | None:
        """Return an error and a hint if the type of a link does not fit its target: a limit, keys or copies."""
        other = self._nodes[node_name(target)]
        kind = self._kinds[node.name]
        sends = " | ".join(message.__name__ for message in link.messages) or "Any"
        if link.is_limit and f"{BUILT_IN}ExchangePermits" not in self._kinds[other.name]._wires:
            hint = "; link it to a node such as {kind: entities.limit, settings: {at_once: 5, rate: 10/s}}"
            return f"this link is a Limit, and {other.name} is of the kind {other.kind}", hint
        if link.is_limit and not other.sharding and len(other.instances()) > 1:
            return (
                f"each replica of {other.name} would enforce the limit separately",
                "; give it `copies` in place of `replicas`",
            )
        if link.keyed and not other.keyed:
            hint = f"; write durable=True, keyed=True in the class {other.kind}, or `{link.name}: Ref[{sends}]`"
            return f"this link is Keyed, and {other.name} has no keys", hint
        if not other.sharding:
            return None
        what = "is keyed" if other.keyed else "has copies"
        if target != other.name:
            return (
                f"{other.name} {what}, so a link must name the whole node, not one of its processes",
                f"; write {other.name!r}",
            )
        if link.name in passes_on(kind) and not link.keyed:
            text = f"{other.name} {what}, so {node.kind} cannot pass messages on to it"
            return text, f"; send them to {other.name}{':KEY' if other.keyed else ''} directly"
        if other.keyed and not link.keyed and link.name not in getattr(kind, "addresses_entities", ()):
            hint = f"; write `{link.name}: Keyed[{sends}]` in {kind.__name__}, and send to `self.{link.name}[key]`"
            return f"{other.name} is keyed, but this link is not declared as Keyed", hint
        return None

    def _unhandled(self, name: str, messages: Messages, seen: set[str]) -> Iterator[tuple[str, Messages]]:
        """Yield each node that would get messages which it does not handle. Forwarding links are followed."""
        kind = self._kinds.get(name)
        if kind is None or name not in self._nodes:
            return
        left = tuple(message for message in messages if message not in kind._handlers)
        if left and Opaque not in kind._handlers:
            yield name, left
        elif left:
            roles = [link.name for link in describe(kind).links.values() if Opaque in link.messages]
            targets = [target for role in roles for target in self._nodes[name].links.get(role, ())]
            for further in {node_name(target): None for target in targets}:
                if further not in seen:
                    yield from self._unhandled(further, left, seen | {further})

    def _check_count(self, node: NodeSpec, link: ActorLink) -> None:
        found = expand(node.links[link.name], node, node.instances()[0], self._nodes)
        twice = [name for name, count in Counter(found).items() if count > 1]
        if twice:
            self._complain(node, link.name, f"this link names {_listed(twice)} more than once")
        elif not link.many and len(found) != 1 and (found or not link.optional):
            takes = "at most one actor" if link.optional else "exactly one actor"
            text = f"this link takes {takes}, found {len(found)}"
            self._complain(node, link.name, f"{text}: {_listed(found)}" if found else text)


def _listed(names: Sequence[str]) -> str:
    shown = ", ".join(names[:SHOWN_COUNT_MAX])
    return f"{shown}, ..." if len(names) > SHOWN_COUNT_MAX else shown


def followed_links(topology: Topology) -> dict[str, dict[str, tuple[str, ...]]]:
    """Return the targets of the links with `follow`, for the address book. A link to its own node has all replicas."""
    nodes = topology.nodes
    return {
        name: {role: expand(node.links.get(role, ()), node, "", nodes) for role in node.follows}
        for name, node in nodes.items()
        if node.follows
    }
