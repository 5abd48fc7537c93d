"""Reports the shards of a running node for `ps` and `why`: their leaders, copies and counts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from zactor.cli.client import TopologyClient
from zactor.cli.node_reports import SHARD_REPORTS, ShardReports, ShardSummary
from zactor.errors import ActorStopped, Failure, UserError
from zactor.kernel.addresses import parse_address, shard_of, slots_of
from zactor.live.home.folders import command_name
from zactor.stateful.entities.copies import CopyStatus, DescribeShards, ShardStatus
from zactor.stateful.entities.messages import CountShard, ShardCounts

DESCRIBE_S = 3.0
"""Seconds for a process to describe the shards. The process itself waits up to a second for its peers."""

COUNT_S = 1.0

COLUMNS = ("SHARD", "LEADER", "TERM", "ACTIVE", "STORED", "PARKED", "UNSENT", "COPIES", "NOTE")

_COUNTS = ("active", "stored", "parked", "unsent")


def check_started(client: TopologyClient, node: str) -> None:
    """Raise `UserError` if all processes of a node are stopped."""
    if all(name in client.book.stopped for name in client.names(node)):
        raise UserError(f"{node} is stopped; start it first: {command_name()} start {node}")


async def first_description(
    client: TopologyClient, node: str, timeout_s: float = 0.0
) -> tuple[str, Sequence[ShardStatus]]:
    """Ask the processes of a node in turn for its shards. Return the first that answers, and its answer.

    Each process gets its share of `timeout_s`, and at least `DESCRIBE_S`. Raises `Failure`.
    """
    await client.reach(client.names(node))
    book = client.book
    running = [name for name in client.names(node) if name not in book.stopped]
    each_s = max(client.answer_s(DESCRIBE_S), timeout_s / max(1, len(running)))
    failure: Failure = ActorStopped(f"{node} is stopped; start it first: zactor start {node}")
    for name in sorted(running, key=lambda name: not book.processes[book.nodes[name]].endpoint):
        try:
            return name, await client.ask(name, DescribeShards(), each_s)
        except Failure as problem:
            failure = problem
    raise failure


async def shard_rows(client: TopologyClient, node: str) -> list[dict[str, Any]]:
    """Return the rows of `ps NODE --json`. The counts of a shard that does not answer are None. Raises `Failure`."""
    _, shards = await first_description(client, node)
    counts = await asyncio.gather(*(_counts(client, node, each, len(shards)) for each in shards))
    return [
        {"node": node} | msgspec.to_builtins(status) | {name: getattr(found, name, None) for name in _COUNTS}
        for status, found in zip(shards, counts, strict=True)
    ]


async def _counts(client: TopologyClient, node: str, status: ShardStatus, shards: int) -> ShardCounts | None:
    if not status.leader:
        return None
    try:
        return await client.ask(f"{node}#{slots_of(status.shard, shards)[0]}", CountShard(), client.answer_s(COUNT_S))
    except Failure:
        return None


async def shard_at(client: TopologyClient, address: str) -> ShardStatus:
    """Return the shard that has an entity. Raises `Failure`."""
    node, _, slot = parse_address(address)
    _, shards = await first_description(client, node)
    return shards[shard_of(slot, len(shards))]


async def shard_summary(client: TopologyClient, address: str) -> ShardSummary:
    """Return the lines of `why` about the shard that has an entity. Raises `Failure`."""
    shard = await shard_at(client, address)
    leader = f"led by {shard.leader}" if shard.leader else "without a leader"
    details = {"copies": copies_text(shard.copies), "trouble": shard.trouble, "move": shard.move}
    return ShardSummary(
        status=shard,
        headline=f"in shard {shard.shard}, {leader}",
        details={label: text for label, text in details.items() if text},
        processes=frozenset(each.process for each in shard.copies),
    )


def cells_of(row: Mapping[str, Any]) -> list[str]:
    """Return the cells of a shard in the table with `COLUMNS`."""
    counts = ["-" if row[name] is None else f"{row[name]:,}" for name in _COUNTS]
    copies = copies_text(CopyStatus(**each) for each in row["copies"])
    note = "; ".join(filter(None, (row["trouble"], row["move"])))
    return [str(row["shard"]), row["leader"] or "-", str(row["term"]), *counts, copies or "-", note or "-"]


def copies_text(copies: Iterable[CopyStatus]) -> str:
    """List the processes that have a copy of a shard, each with its lag and any unusual state."""
    return ", ".join(map(_copy, copies))


def _copy(copy: CopyStatus) -> str:
    remarks: list[str] = [] if copy.state in ("leader", "follower") else [copy.state]
    if copy.lag:
        remarks.append(f"lag {copy.lag:,}")
    return f"{copy.process} ({', '.join(remarks)})" if remarks else copy.process


REPORTS = SHARD_REPORTS.provider(ShardReports(rows=shard_rows, columns=COLUMNS, cells=cells_of, summary=shard_summary))
