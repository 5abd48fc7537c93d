"""The part of a shard that serves a purge.

A purge removes the answers and parked messages that were kept for an entity. To remove the entity's told messages and
steps as well would be wrong: each may be a payment on which a receiver counts. So the purge only counts these
leftovers, and the caller reports the counts.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from zactor.entities.purge_messages import ShardLeftovers

if TYPE_CHECKING:
    from zactor.entities.shard import Shard


def count_leftovers(shard: Shard, keys: Collection[str]) -> ShardLeftovers:
    """Count the messages and steps from these entities that the shard still has."""
    addresses = {f"{shard.node}:{key}" for key in keys}
    parked = map(shard.shell.parked.about, shard.shell.parked.numbers)
    return ShardLeftovers(
        index=shard.store.committed_index,
        told=shard.outboxes.count_from(set(keys)),
        parked=sum(1 for each in parked if each.sender in addresses and each.target not in addresses),
        steps=shard.erased_steps.count_of(set(keys)),
        older_processes=tuple(shard.erasures.older_processes()),
    )


def purge_entities(shard: Shard, keys: Collection[str]) -> None:
    """Drop the parked messages for these entities and their kept answers, and ask all copies for a merge."""
    addresses = {f"{shard.node}:{key}" for key in keys}
    parked = shard.shell.parked
    for number in list(parked.numbers):
        if parked.about(number).target in addresses:
            parked.remove(number, "message_dropped")
    shard.erasures.purge(keys)
