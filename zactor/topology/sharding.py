"""Reads and checks `copies`, `shards`, `active`, `repair_after`, `hung_after` and `erase_within` of a node.

A node is *sharded* if its class is keyed, or if it has `copies`. Its instances are the processes that host its shards.
Links and clients know only the name of the node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from zactor.actor import Actor
from zactor.kernel.addresses import NODE_LENGTH_MAX, SLOTS, Sharding
from zactor.topology.diagnostics import Diagnostics, join
from zactor.topology.model import NodeSpec
from zactor.topology.source import SourceTree
from zactor.topology.values import Values
from zactor.units import parse_duration

COPIES_MAX = 7
"""Most copies of a shard. Seven outlive three losses, and each further copy slows every write."""

ACTIVE_MAX = 10_000_000

REPAIR_AFTER_MIN_NS = parse_duration("1s")
REPAIR_AFTER_MAX_NS = parse_duration("720h")
"""Bounds of `repair_after`, `hung_after` and `erase_within`. Less than the election timeout would act at each election.
"""

_COUNTS = {"copies": COPIES_MAX, "shards": SLOTS, "active": ACTIVE_MAX}
SPAN_KEYS = ("repair_after", "hung_after")
ERASE_WITHIN = "erase_within"
SHARDING_KEYS = (*_COUNTS, *SPAN_KEYS, ERASE_WITHIN)


class _Misfit(NamedTuple):
    key: str  # the key at which the error is shown, or "" for the name of the node
    text: str
    hint: str


def read_sharding(entries: Mapping[str, SourceTree], path: str, report: Diagnostics) -> dict[str, int]:
    """Read a node's keys for sharding, as fields of `Sharding`. A wrong value is reported and left out."""
    values = Values(report)
    found = {key: values.count(entries[key], join(path, key), most) for key, most in _COUNTS.items() if key in entries}
    for key in (key for key in (*SPAN_KEYS, ERASE_WITHIN) if key in entries):
        found[f"{key}_ns"] = values.duration(entries[key], join(path, key), REPAIR_AFTER_MIN_NS, REPAIR_AFTER_MAX_NS)
    return {key: value for key, value in found.items() if value is not None}


def with_sharding(node: NodeSpec, kind: type[Actor], tree: SourceTree, report: Diagnostics) -> NodeSpec:
    """Return a node with `sharding` set if it has keys or copies, else unset. Report keys that misfit its kind.

    `tree` is the mapping `nodes` of the file.
    """
    written = {key for key in (*SHARDING_KEYS, "replicas", "subscribe") if tree.follow(node.name, key) is not None}
    durability = kind._durability
    is_keyed = durability is not None and durability.is_keyed
    for key, text, hint in _misfits(node, kind, written):
        path = (node.name, key) if key else (node.name,)
        report.add(tree.place(*path, of_key=True), join("nodes", *path), text, hint)
    if durability is None or not (is_keyed or "copies" in written):
        return msgspec.structs.replace(node, sharding=msgspec.UNSET)
    sharding = node.sharding or Sharding()
    if not is_keyed:
        sharding = msgspec.structs.replace(sharding, shards=1)
    return msgspec.structs.replace(node, sharding=sharding, keyed=is_keyed, version=durability.version)


def _misfits(node: NodeSpec, kind: type[Actor], written: set[str]) -> Iterator[_Misfit]:
    name = kind.__name__
    is_durable = kind._durability is not None
    is_keyed = kind._durability is not None and kind._durability.is_keyed
    for key in ("shards", "active", ERASE_WITHIN):
        if key in written and not is_keyed:
            hint = f"; write `class {name}(Actor, durable=True, keyed=True)`, or leave it out"
            yield _Misfit(key, f"{key} is for keyed nodes, and {name} is not keyed", hint)
    if not is_durable:
        for key in ("copies", *SPAN_KEYS):
            if key in written:
                hint = f"; write `class {name}(Actor, durable=True)`, or `replicas` for several actors"
                yield _Misfit(key, f"{key} is for durable nodes, and {name} is not durable", hint)
        return
    if not is_keyed and "copies" not in written:
        if "repair_after" in written:
            yield _Misfit("repair_after", "there are no other copies to repair from", "; add `copies: 3`")
        if "hung_after" in written:
            yield _Misfit("hung_after", "there are no other copies that could take over", "; add `copies: 3`")
        return
    copies = (node.sharding or Sharding()).copies
    if not is_keyed and "replicas" in written:
        text = f"{name} has no keys, so this is one actor, with a process for each copy"
        yield _Misfit("replicas", text, "; leave out `replicas`, or write keyed=True at the class")
    elif node.replicas is not None and node.replicas < copies:
        text = f"{copies} copies need {copies} processes, and `replicas` is {node.replicas}"
        yield _Misfit("copies", text, f"; write `replicas: {copies}` or more, or fewer copies")
    if is_keyed and "subscribe" in written:
        hint = f"; let a plain actor subscribe, and pass the messages on by a link to {node.name}"
        yield _Misfit("subscribe", "a keyed node cannot subscribe", hint)
    if len(node.name) > NODE_LENGTH_MAX:
        text = (
            f"this name has {len(node.name)} characters, and a node with keys or copies may have at most "
            f"{NODE_LENGTH_MAX}"
        )
        yield _Misfit("", text, "; shorten it")
