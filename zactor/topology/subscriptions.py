"""Reads `subscribe` and `keep` of a node, checks them against the kinds, and derives each instance's subscriptions.

A source is `sensor` (all its topics) or `sensor.readings`. As in links, `sensor` means all replicas, and `sensor/1`
means one replica.
"""

from __future__ import annotations

from collections.abc import Iterator

from zactor.actor import Actor, describe
from zactor.deploys.code.loaded_code import namesake
from zactor.kernel.versions import twin_of
from zactor.message import Opaque
from zactor.topics import (
    EACH_KEY,
    INTERESTS_MAX,
    KEPT_MAX,
    PATTERN_LENGTH_MAX,
    Interest,
    Interests,
    Keep,
    foreign_wildcard,
)
from zactor.topology.diagnostics import Diagnostics, join, word
from zactor.topology.links import complaint
from zactor.topology.model import NodeSpec, node_name
from zactor.topology.plugins.registry import did_you_mean
from zactor.topology.source import SourceTree
from zactor.topology.values import Values


def read_subscribe(tree: SourceTree, path: str, report: Diagnostics) -> dict[str, tuple[str, ...]]:
    """Read `subscribe`: a source, a list of sources, or a mapping to patterns. Return the patterns by source."""
    values = Values(report)
    found: dict[str, tuple[str, ...]]
    if isinstance(tree.value, dict):
        form = "a pattern of keys such as room.*"
        found = {name: values.string_or_strings(keys, join(path, name), form) for name, keys in tree.value.items()}
    else:
        form = "NODE, NODE.TOPIC, a list of them, or a mapping to keys"
        found = dict.fromkeys(values.string_or_strings(tree, path, form), ("*",))
    patterns = [pattern for each in found.values() for pattern in each]
    if len(patterns) > INTERESTS_MAX or any(len(pattern) > PATTERN_LENGTH_MAX for pattern in patterns):
        report.add(tree.at, path, f"expected at most {INTERESTS_MAX} patterns of {PATTERN_LENGTH_MAX} characters")
    for problem in filter(None, map(foreign_wildcard, patterns)):
        report.add(tree.at, path, problem)
    return found


def read_keep(tree: SourceTree, path: str, report: Diagnostics) -> dict[str, Keep]:
    """Read `keep`: for each topic, how many messages it keeps for late subscribers, or `EACH_KEY`."""
    found: dict[str, Keep] = {}
    for topic, entry in Values(report).mapping(tree, path).items():
        value = entry.plain()
        if value == EACH_KEY or (type(value) is int and 1 <= value <= KEPT_MAX):
            found[topic] = value
        else:
            text = f"expected '{EACH_KEY}' or a number from 1 to {KEPT_MAX}, found {word(value)}"
            report.add(entry.at, join(path, topic), text)
    return found


def check_topics(
    node: NodeSpec, nodes: dict[str, NodeSpec], kinds: dict[str, type[Actor]], tree: SourceTree, report: Diagnostics
) -> None:
    """Report topics that do not exist, keys that messages do not have, and messages that a subscriber cannot handle."""

    def complain(section: str, name: str, text: str, hint: str) -> None:
        report.add(tree.place(node.name, section, name, of_key=True), join("nodes", node.name, section), text, hint)

    for topic, keep in node.keep.items():
        for error in _errors(node, kinds[node.name], topic, None, needs_key=keep == EACH_KEY):
            complain("keep", topic, *error)
    for source, patterns in node.subscribe.items():
        publisher, _, topic = source.partition(".")
        name = node_name(publisher)
        wrong = complaint(publisher, nodes, tree.entries())
        if wrong is not None:
            complain("subscribe", source, *wrong)
        elif name in kinds and name in nodes:
            for error in _errors(nodes[name], kinds[name], topic, kinds[node.name], needs_key="*" not in patterns):
                complain("subscribe", source, *error)


def _errors(
    publisher: NodeSpec, kind: type[Actor], topic: str, subscriber: type[Actor] | None, *, needs_key: bool
) -> Iterator[tuple[str, str]]:
    topics = describe(kind).topics
    if not topics:
        yield f"{publisher.kind} publishes nothing", "; a topic is an attribute such as `readings: Topic[Reading]`"
    elif topic and topic not in topics:
        hint = did_you_mean(topic, topics) or f" It has: {', '.join(topics)}."
        yield f"{publisher.kind} has no topic {word(topic)}.", hint
    for name, messages in topics.items():
        for message in messages if topic in ("", name) else ():
            if needs_key and not hasattr(message, "key"):
                yield f"{message.__name__} has no key", "; give it a field or a property `key`"
            if subscriber is None or twin_of(subscriber, message):
                continue
            if subscriber._handlers.keys().isdisjoint((message, Opaque)):
                text = f"{subscriber.__name__} does not handle {message.__name__} of {publisher.name}.{name}"
                yield text, namesake(message, subscriber._handlers)


def subscriptions_of(node: NodeSpec, instance: str, nodes: dict[str, NodeSpec]) -> dict[str, Interests]:
    """Return the topics and patterns to which one instance subscribes, by the name of each publishing instance."""
    found: dict[str, Interests] = {}
    for source, patterns in node.subscribe.items():
        publisher, _, topic = source.partition(".")
        names = nodes[publisher].instances() if publisher in nodes else [publisher]
        # As in links, a node's own name means its other replicas. `sensor/1` may subscribe to itself.
        for name in (each for each in names if each != instance or publisher != node.name):
            found[name] = (*found.get(name, ()), *(Interest(topic, pattern) for pattern in patterns))
    return found
