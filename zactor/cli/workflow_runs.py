"""The runs of workflows for commands: `state list` counts them, and `up` and `restart` try new code on them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Any

from zactor.actor import assemble
from zactor.cli.client import TopologyClient
from zactor.cli.common import print_json, print_table
from zactor.cli.shards import one_line
from zactor.clients.entities import shard_addresses
from zactor.durability.export import read_copy
from zactor.durability.messages import GetCopy
from zactor.entities.messages import NoSuchEntity, ReadEntities
from zactor.entities.store import ENTITY
from zactor.errors import UserError
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance
from zactor.workflows.history import ENDED, PARKED, RUNNING
from zactor.workflows.messages import GetResult
from zactor.workflows.stored_runs import RunCheck, StoredRun, run_of, runs_in
from zactor.workflows.workflow import Workflow

STATUSES = (RUNNING, PARKED, *ENDED)


def is_workflow(client: TopologyClient, node: str) -> bool:
    """Return whether a node of the running topology is a workflow."""
    nodes = client.topology.nodes
    return node in nodes and node in client.book.sharded and GetResult.wire in nodes[node].handles


async def stored_runs(client: TopologyClient, node: str, timeout_s: float) -> AsyncIterator[list[StoredRun]]:
    """Yield copies of all runs of a node, shard by shard. The next page is on its way meanwhile."""
    ask = partial(client.ask, timeout_s=timeout_s)
    for shard in await shard_addresses(ask, node):
        coming: Any = ask(shard, ReadEntities())
        while coming is not None:
            page = await coming
            coming = ask(shard, ReadEntities(start=page.start)) if page.start else None
            await asyncio.sleep(0)
            yield await _large_run(client, node, page.large, timeout_s) if page.large else list(runs_in(page.rows))


async def _large_run(client: TopologyClient, node: str, key: str, timeout_s: float) -> list[StoredRun]:
    content, size = b"", 1
    try:
        while len(content) < size:
            piece, size = await client.ask(f"{node}:{key}", GetCopy(offset=len(content)), timeout_s)
            content += piece
    except NoSuchEntity:  # it was erased meanwhile
        return []
    return [run] if (run := run_of(key, read_copy(content))) else []


async def count_runs(client: TopologyClient, node: str, prefix: str, timeout_s: float) -> list[dict[str, Any]]:
    """Return how many runs have each status and wait at each line, with the key of one. Those that wait come first."""
    counts: Counter[tuple[str, str, str]] = Counter()
    examples: dict[tuple[str, str, str], str] = {}
    async for runs in stored_runs(client, node, timeout_s):
        for run in runs:
            if run.key.startswith(prefix):
                status = run.status()
                group = status.status or "not started", status.place, status.waits_for
                counts[group] += 1
                examples[group] = min(run.key, examples.get(group, run.key))
    groups = sorted(counts, key=lambda group: (group[0] != PARKED, group[0] != RUNNING, -counts[group], group))
    names = "status", "place", "waits_for"
    return [{"runs": counts[each], **dict(zip(names, each, strict=True)), "example": examples[each]} for each in groups]


def show_counts(counts: list[dict[str, Any]], *, as_json: bool) -> None:
    """Print the result of `count_runs`."""
    if as_json:
        for each in counts:
            print_json(each)
    else:
        lines = ([one_line(str(value)) or "-" for value in each.values()] for each in counts)
        print_table(("RUNS", "STATUS", "LINE", "WAITS FOR", "EXAMPLE"), lines)


async def keys_of_runs(client: TopologyClient, node: str, status: str, timeout_s: float) -> list[str]:
    """Return the sorted keys of the runs that have a status."""
    if not is_workflow(client, node):
        raise UserError(f"--status is for workflows, and {node[:80]!r} is none")
    pages = stored_runs(client, node, timeout_s)
    return sorted([run.key async for runs in pages for run in runs if run.header.status == status])


async def objection_of_runs(client: TopologyClient, instance: Instance, timeout_s: float) -> str:
    """Return why the code of a workflow would strand runs that wait, or "". Raises what an ask does."""
    if not is_workflow(client, instance.node):
        return ""
    check = _check_of(instance)
    if check is None:
        return f"{instance.node} has runs, and its new class is no Workflow; give that node another name"
    async for runs in stored_runs(client, instance.node, timeout_s):
        for run in runs:
            check.add(run)
    return check.objection()


def objection_of_rows(instance: Instance, rows: Iterable[tuple[bytes, bytes]]) -> str:
    """Return the same for the sorted rows of a node that does not run."""
    check = _check_of(instance)
    assert check is not None, "the topology has read its class"
    for run in runs_in(row for row in rows if row[0].startswith(ENTITY)):
        check.add(run)
    return check.objection()


def _check_of(instance: Instance) -> RunCheck | None:
    kernel = Virtual().add("trial")
    add_instance(kernel.life, instance)
    cell = kernel.cells[instance.name]
    entity = assemble(cell.kind, cell, cell.given)
    return RunCheck(instance.node, entity) if isinstance(entity, Workflow) else None
