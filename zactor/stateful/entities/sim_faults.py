"""Answers the seam `shard_faults`: how an operator's procedures in a simulation damage the files of shards."""

from __future__ import annotations

from typing import Any, cast

from zactor.kernel.cell import Cell
from zactor.sim.disk import Key, Machine
from zactor.sim.faults.damage import SHARD_FAULTS, ShardFaults
from zactor.sim.heap import IntegerRng
from zactor.stateful.entities.store import ShardRuntime
from zactor.storage.statefolder import PLACEMENT_NAME


def flip_blocks(hosts: list[tuple[Machine, Cell]], rng: IntegerRng) -> list[tuple[Machine, Key]]:
    """Flip a bit in one block of each copy of each shard. Return the files. Each row stays whole in some copy."""
    shards: dict[str, list[tuple[Machine, Cell]]] = {}
    for machine, host in hosts:
        assert host.children is not None, "it has spawned its placement"
        placement = host.children[PLACEMENT_NAME]
        for shard, copy in (placement.children or {}).items():
            if getattr(copy.actor, "has_group", False):
                shards.setdefault(shard, []).append((machine, copy))
    return [file for copies in shards.values() for file in _flip_in_shard(copies, rng)]


def _flip_in_shard(copies: list[tuple[Machine, Cell]], rng: IntegerRng) -> list[tuple[Machine, Key]]:
    files = []
    damaged: list[Any] = []  # one block of each copy so far
    for machine, copy in copies:
        table = copy.actor.table  # type: ignore[union-attr]
        blocks = list(table.blocks)
        if len(damaged) == len(copies) - 1:  # this last copy must keep the rows that all others have lost
            # A row is lost in all other copies only if it lies in each damaged block: from `first_lost` to `last_lost`.
            first_lost = max((each.first for each in damaged), default=b"")
            last_lost = min((each.last for each in damaged), default=b"\xff")
            # Keep the blocks that do not overlap that range. If the range is empty, all blocks stay.
            blocks = [each for each in blocks if max(first_lost, each.first) > min(last_lost, each.last)]
        if blocks:
            block = rng.pick(blocks)
            damaged.append(block)
            key = copy.folder, table.file
            machine.flip(key, 8 * block.offset + rng.below(8 * block.size))  # `flip` counts bits
            files.append((machine, key))
    return files


def _serves_a_shard(cell: Cell) -> bool:
    return bool(cast("ShardRuntime", cell.durable).counts())


FAULTS = SHARD_FAULTS.provider(ShardFaults(flip_blocks=flip_blocks, serves_a_shard=_serves_a_shard))
