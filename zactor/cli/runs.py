"""The runs of workflows for commands: `state list` counts them, and `up` and `restart` try new code on them."""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections import Counter
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from zactor.cli.client import TopologyClient
from zactor.clients.entities import shard_addresses
from zactor.durability.export import read_copy
from zactor.durability.messages import GetCopy
from zactor.entities.messages import NoSuchEntity, ReadEntities
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance
from zactor.workflows.history import PARKED, RUNNING
from zactor.workflows.stored_runs import RunCheck, StoredRun, run_of, runs_in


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


async def objection_of_runs(client: TopologyClient, instance: Instance, timeout_s: float) -> str:
    """Return why the code of a workflow would strand runs that wait, or "". Raises what an ask does."""
    kernel = Virtual().add("trial")
    add_instance(kernel.life, instance)
    check = RunCheck(instance.node, kernel.cells[instance.name].actor)
    async for runs in stored_runs(client, instance.node, timeout_s):
        with contextlib.redirect_stdout(io.StringIO()):  # the code may print
            for run in runs:
                check.add(run)
    return check.objection()
