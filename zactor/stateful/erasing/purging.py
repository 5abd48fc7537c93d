"""The part of a shard that serves a purge.

A purge removes the answers and parked messages that were kept for an entity. To remove the entity's told messages and
steps as well would be wrong: each may be a payment on which a receiver counts. So the purge only counts these
leftovers, and the caller reports the counts. An entity that stays may still need the messages that are parked for it,
so a purge of former values only counts those, too.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from zactor.stateful.durable.entries import RNG
from zactor.stateful.erasing.messages import ShardLeftovers
from zactor.stateful.erasing.purge_list import listed_purge

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

PARKED_RUN = "ResumeRun"
"""The name of the parked message that stands for a parked run."""


def count_leftovers(shard: Shard, keys: Collection[str]) -> ShardLeftovers:
    """Count the messages and steps from these entities that the shard still has."""
    addresses = {f"{shard.node}:{key}" for key in keys}
    parked = list(map(shard.shell.parked.about, shard.shell.parked.numbers))
    parked_from = [each for each in parked if each.sender in addresses and each.target not in addresses]
    parked_for = [each for each in parked if each.target in addresses and each.message != PARKED_RUN]
    return ShardLeftovers(
        index=shard.store.committed_index,
        told=shard.outboxes.count_from(set(keys)),
        parked=len(parked_from),
        steps=shard.erased_steps.count_of(set(keys)),
        older_processes=tuple(shard.erasures.older_processes()),
        parked_for=len(parked_for),
    )


def purge_entities(shard: Shard, keys: Collection[str]) -> None:
    """Drop the parked messages for these entities and their kept answers, and ask all copies for a merge."""
    addresses = {f"{shard.node}:{key}" for key in keys}
    parked = shard.shell.parked
    for number in list(parked.numbers):
        if parked.about(number).target in addresses:
            parked.remove(number, "message_dropped")
    shard.purged_runs.add(keys)
    _list(shard, keys, is_erased=True)
    shard.erasures.purge(keys)


def purge_former_values(shard: Shard, keys: Collection[str]) -> None:
    """Drop the kept answers of entities that stay, and ask all copies for a merge."""
    _list(shard, keys, is_erased=False)
    shard.erasures.purge(keys)


def _list(shard: Shard, keys: Collection[str], *, is_erased: bool) -> None:
    if shard.runtime.sharding.lists_purges:
        seed, _ = shard.entries.values[RNG]
        for key in keys:
            shard.put(*listed_purge(key, seed, shard.cell.kernel.hlc, is_erased=is_erased))
