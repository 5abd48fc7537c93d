"""Supports entities on a test stage: makes the instances of a keyed class, and finds leaders and stored keys."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.kernel.addresses import SLOTS, Sharding, parse_address, shard_of, slots_of
from zactor.kernel.cell import Cell
from zactor.kernel.runtime import class_of
from zactor.kernel.scheduler import Kernel
from zactor.message import Message
from zactor.stateful.entities.messages import PAGE_MAX, Activate, CountShard, ListKeys, ListPublished, ShareStrikes
from zactor.stateful.entities.runtime import runtime_in
from zactor.testing.stateful_nodes import STAGED_ENTITIES, StagedEntities
from zactor.topology.model import REPLICA_COUNT_MAX, Instance
from zactor.topology.sharding import ACTIVE_MAX, COPIES_MAX, ERASE_WITHIN, SPAN_KEYS
from zactor.units import parse_duration, to_ns

_MOST = {"replicas": REPLICA_COUNT_MAX, "copies": COPIES_MAX, "shards": SLOTS, "active": ACTIVE_MAX}


def node_keys(kind: type[Actor]) -> set[str]:
    """Return the keys of a topology's node that `Stage.add` takes for a durable class."""
    keys = {*_MOST, *SPAN_KEYS, ERASE_WITHIN} if class_of(kind).is_keyed else {"copies", *SPAN_KEYS}
    newer = {"hung_after", ERASE_WITHIN}  # a class may have had a setting of such a name
    return keys - (newer & describe(kind).settings.keys())


def instances_for(one: Instance, kind: type[Actor], keys: dict[str, Any]) -> list[Instance]:
    """Return the instances that a topology would make of a node with these keys. Raises ValueError."""
    is_keyed = class_of(kind).is_keyed
    if not is_keyed and "copies" not in keys:
        return [one]
    for name, most in _MOST.items():
        if name in keys and not (type(keys[name]) is int and 1 <= keys[name] <= most):
            raise ValueError(f"{name}={keys[name]!r}: expected a number from 1 to {most}")
    replicas = keys.pop("replicas", keys.get("copies"))
    for name in (name for name in (*SPAN_KEYS, ERASE_WITHIN) if name in keys):
        span = keys.pop(name)
        keys[f"{name}_ns"] = parse_duration(span) if isinstance(span, str) else to_ns(span)
    sharding = Sharding(**keys) if is_keyed else Sharding(shards=1, **keys)
    if (replicas or 1) < sharding.copies:
        raise ValueError(
            "each copy of the state must be in a different process, "
            f"so {sharding.copies} copies need {sharding.copies} processes, but `replicas` is {replicas}; "
            "increase `replicas`"
        )
    names = [one.name] if replicas is None else [f"{one.name}/{index}" for index in range(replicas)]
    return [msgspec.structs.replace(one, name=name, sharding=sharding, keyed=is_keyed) for name in names]


def _runtime_cells(kernels: Iterable[Kernel], instances: Iterable[Instance]) -> Iterator[Cell]:
    names = [each.name for each in instances]
    cells = (kernel.cells.get(name) for kernel in kernels for name in names)
    return (cell for cell in cells if cell is not None and cell.durable is not None)


def is_served(kernels: Iterable[Kernel], instances: list[Instance]) -> bool:
    """Return whether each shard of a node has a leader, or the node cannot start."""
    cells = list(_runtime_cells(kernels, instances))
    sharding = instances[0].sharding
    assert sharding, "the node is sharded"
    if len(cells) < len(instances) or any(cell.last_error for cell in cells):
        return True
    return len({shard for cell in cells for shard in runtime_in(cell).counts()}) == sharding.shards


def leader_of(kernels: Iterable[Kernel], instances: list[Instance], address: str) -> Cell | None:
    """Return the instance that serves an entity. An old leader may be cut off, so the highest term wins."""
    sharding = instances[0].sharding
    assert sharding, "the node is sharded"
    shard = shard_of(parse_address(address)[2], sharding.shards)
    serving = [cell for cell in _runtime_cells(kernels, instances) if shard in runtime_in(cell).shards]
    return max(serving, key=lambda cell: runtime_in(cell).shards[shard].store.term, default=None)


def stored_keys(ask: Callable[[str, Message[Any]], Any], node: str, prefix: str, first_after: str) -> list[str]:
    """Return the sorted keys of a node."""
    shards = ask(f"{node}#0", CountShard()).shards
    keys = []
    for shard in range(shards):
        address = f"{node}#{slots_of(shard, shards)[0]}"
        after = first_after
        while (page := ask(address, ListKeys(prefix=prefix, after=after, limit=PAGE_MAX))).keys:
            keys += page.keys
            after = page.keys[-1]
    return sorted(keys)


ON_STAGE = STAGED_ENTITIES.provider(
    StagedEntities(
        node_keys=node_keys,
        instances_for=instances_for,
        is_served=is_served,
        leader_of=leader_of,
        activate=Activate(),
        entity=lambda cell, key: runtime_in(cell).entity(key),
        stored_keys=stored_keys,
        routine=(ShareStrikes, ListPublished),
    )
)
