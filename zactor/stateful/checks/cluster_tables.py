"""Compares new classes with the attributes that a cluster stores. No check can open the state in its volumes."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import msgspec

from zactor.stateful.checks.stored_state import why_renamed
from zactor.stateful.sql.run_columns import OF_TROUBLE
from zactor.topology.instances import kinds_in
from zactor.topology.model import Topology
from zactor.topology.plugins import registry


def objections_to_tables(topology: Topology, nodes: Collection[str], listing: bytes) -> dict[str, str]:
    """Return why nodes would leave values unread. `listing` is the output of `zactor state query --json`."""
    tables = {row.get("table", ""): row.get("columns", ()) for row in msgspec.json.Decoder(dict).decode_lines(listing)}
    instances = {each.node: each for each in topology.instances if each.node in nodes and each.node in tables}
    kinds_in(topology.processes, [each.name for each in instances.values()])
    found = {}
    for node, instance in instances.items():
        stored = [name for name in tables[node] if name != "key"]
        inner = (name for name in tables if name.startswith((f"{node}_", f"{node}.")) and name not in topology.nodes)
        stored += [name[len(node) + 1 :] for name in inner]
        if set(OF_TROUBLE).issubset(stored) != topology.nodes[node].is_workflow:
            found[node] = f"{node} becomes a workflow or stops being one, so its entities could no longer be reached"
        elif because := why_renamed(registry.find(instance.kind, Path(instance.folder)), stored, stored, ()):
            found[node] = f"{node}: {because}"
    return found
