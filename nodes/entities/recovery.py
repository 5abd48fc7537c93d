"""The plan of `zactor state recover`: from which copy each shard without a majority goes on. Pure."""

from __future__ import annotations

from typing import NamedTuple

from zactor.errors import Refused
from zactor.replication.members.lineage import next_lineage

from .census import Census
from .reports import GoOnAlone
from .troubles import shards_text


class ShardRecovery(NamedTuple):
    """The order for the process from whose copy a shard goes on, and a line for the operator."""

    process: int
    order: GoOnAlone
    line: str


def plan_recovery(census: Census, wall_ns: int, *, may_be_empty: bool) -> list[ShardRecovery]:
    """Choose the most advanced copy of each shard without a majority. Raises `Refused`."""
    plan = []
    empty = []
    for shard in range(census.shards):
        if census.has_majority(shard):
            continue
        copies = census.copies_of(shard)
        lineage = next_lineage(max([copy.lineage for copy in copies.values()], default=()), wall_ns)
        known = [(copy.lineage, copy.progress, number) for number, copy in copies.items() if copy.progress > (0, 0)]
        if known:
            _, (_, index), number = max(known)
            line = f"goes on from the copy of {census.name(number)}, at entry {index}; later changes are lost"
        else:
            empty.append(shard)
            wanted = census.wanted[shard] if census.wanted else ()
            number = next((each for each in wanted if each in census.present), census.me)
            line = f"begins empty in {census.name(number)}"
        plan.append(ShardRecovery(number, GoOnAlone(shard=shard, lineage=lineage), f"shard {shard} {line}"))
    if empty and not may_be_empty:
        start = f"start {census.listing(census.silent_ns)}, " if census.silent_ns else ""
        raise Refused(
            f"nothing was changed: no reachable process has a copy of {shards_text(empty)} of {census.node}. "
            f"You can {start}restore a backup, or discard all entities of the missing shards with: "
            f"zactor state recover {census.node} --empty"
        )
    return plan
