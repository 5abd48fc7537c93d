"""The setting `expose`: patterns such as `greeter.Greet` and `pool.*`. A gateway serves only matching messages."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from fnmatch import fnmatchcase

from zactor.values.texts.text import did_you_mean

FORM = 'patterns of node and message, such as [greeter.Greet, "pool.*"]'

FEED = "feed"
"""The name of a node's feeds in a pattern and in a path. `*` means messages, and exposes no feed."""


class Exposure:
    """The patterns `NODE.Message` of the setting `expose`. The name of a node also matches all its replicas."""

    def __init__(self, patterns: str | Collection[str]) -> None:
        written = patterns.split(",") if isinstance(patterns, str) else patterns
        self.patterns = [each.strip() for each in written if each.strip()]

    def messages_at(self, actor: str) -> list[str]:
        """Return the patterns of the messages that are served at a node or a replica."""
        return [each.rpartition(".")[2] for each in self.patterns if is_about(each, actor)]

    def covers(self, actor: str, message: str) -> bool:
        """Return whether a pattern names this message of a node or a replica."""
        return any(fnmatchcase(message, each) for each in self.messages_at(actor))

    def errors(self, linked: Collection[str]) -> Iterator[str]:
        """Yield an error text for each wrong pattern of a gateway that is linked to these actors."""
        if not self.patterns:
            yield f"a gateway serves only the messages that its setting `expose` lists: expected {FORM}"
        nodes = list(dict.fromkeys(each.partition("/")[0] for each in linked))
        for pattern in self.patterns:
            node, _, message = pattern.rpartition(".")
            if not node or not message:
                whole = f'; for all messages of that node write "{pattern.rstrip(".")}.*"' if node or message else ""
                yield f"expected {FORM}, found {pattern!r}{whole}"
            elif not any(is_about(pattern, each) for each in linked):
                hint = did_you_mean(node, nodes) or f" Add it: links: {{nodes: [{', '.join([*nodes, node])}]}}"
                yield f"{pattern}: this gateway has no link to {node}.{hint}"


def is_about(pattern: str, actor: str) -> bool:
    """Return whether the node part of a pattern matches an actor, or the actor's node."""
    node = pattern.rpartition(".")[0]
    return fnmatchcase(actor, node) or fnmatchcase(actor.partition("/")[0], node)
