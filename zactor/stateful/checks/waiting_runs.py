"""Reads the runs of a running workflow, and replays those that wait against new code."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterable, Iterator
from functools import partial
from typing import Any

from zactor.actor import assemble
from zactor.clients.topology_client import TopologyClient
from zactor.errors import Failure
from zactor.sim.virtual import Virtual
from zactor.stateful.checks.runs_verdict import RunsVerdict
from zactor.stateful.durable.client import copy_of
from zactor.stateful.durable.export import read_copy
from zactor.stateful.entities.client import shard_addresses
from zactor.stateful.entities.messages import NoSuchEntity, ReadEntities
from zactor.stateful.entities.rows import OWN, RETENTION, SHARED, own_entries
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.workflows.checking import RunCheck
from zactor.stateful.workflows.history import RunHeader
from zactor.stateful.workflows.stored_runs import StoredRun, run_of, runs_in
from zactor.stateful.workflows.workflow import Workflow
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance
from zactor.topology.plugins.progress import CHECK_S, ProgressLine
from zactor.values.wire.codec import decode_any

PROGRESS_COUNT = 1000
"""The fewest runs whose check shows its progress."""

_SHARED_ROWS = OWN + SHARED.encode()
_RETENTION_ROW = OWN + RETENTION.encode()


def is_workflow(client: TopologyClient, node: str) -> bool:
    """Return whether a node of the running topology is a workflow."""
    nodes = client.topology.nodes
    return node in nodes and node in client.book.sharded and nodes[node].is_workflow


async def stored_runs(
    client: TopologyClient, node: str, timeout_s: float, damage: list[str] | None = None
) -> AsyncIterator[list[StoredRun]]:
    """Yield copies of all runs of a node, shard by shard. The next page is on its way meanwhile.

    A damaged block raises `Corrupt`, unless there is a list `damage`: then it is named there, and left out.
    """
    ask = partial(client.ask, timeout_s=timeout_s)
    read = partial(ReadEntities, skips_damage=damage is not None)
    for shard in await shard_addresses(ask, node):
        coming: Any = ask(shard, read())
        while coming is not None:
            page = await coming
            coming = ask(shard, read(start=page.start)) if page.start else None
            if page.damage and damage is not None:
                damage.append(page.damage)
            await asyncio.sleep(0)
            if page.large:
                yield await _large_run(client, node, page.large, timeout_s)
            else:
                yield list(runs_in(page.rows, page.shared))


async def _large_run(client: TopologyClient, node: str, key: str, timeout_s: float) -> list[StoredRun]:
    try:
        content = await copy_of(client, f"{node}:{key}", timeout_s)
    except NoSuchEntity:  # it was erased meanwhile
        return []
    return [run] if (run := run_of(key, read_copy(content))) else []


async def verdict_of_running(client: TopologyClient, instance: Instance, timeout_s: float) -> RunsVerdict:
    """Replay the waiting runs of a running workflow against the code of an instance."""
    node = instance.node
    check = _check_of(instance)
    if check is None:
        return RunsVerdict(
            node, 0, f"{node} has runs, and its new class is not a Workflow; give that node another name"
        )
    damage: list[str] = []
    progress = ProgressLine(CHECK_S)
    count = 0
    try:
        async for runs in stored_runs(client, node, timeout_s, damage):
            for run in runs:
                check.add(run)
            count += len(runs)
            if count >= PROGRESS_COUNT:
                progress.show(f"{node}: {count:,} runs checked")
    except Failure as problem:
        return _verdict(node, check, str(problem))
    finally:
        progress.clear()
    return _verdict(node, check).with_damage(damage)


def verdict_of(instance: Instance, runs: Iterable[StoredRun], ended: Iterable[RunHeader] = ()) -> RunsVerdict:
    """Replay some runs against the code of an instance. The further runs in `ended` count only for the `retention`."""
    check = _check_of(instance)
    assert check is not None, "the topology has read its class"
    for run in runs:
        check.add(run)
    for header in ended:
        check.retention.add(header, 0)
    return _verdict(instance.node, check)


def _verdict(node: str, check: RunCheck, unread: str = "") -> RunsVerdict:
    warning = f"{check.warning()}\n{check.retention.warning()}".strip()
    loss = check.retention.loss()
    return RunsVerdict(
        node, check.checked, check.objection(), unread, warning, check.only_parked, loss, tuple(check.differing)
    )


def runs_in_rows(rows: Iterable[tuple[bytes, bytes]]) -> Iterator[StoredRun]:
    """Yield the runs in the rows of a node, of which those of the shards themselves come first."""
    shared: dict[str, bytes] = {}
    retention_ns = 0
    for is_entity, found in itertools.groupby(rows, lambda row: row[0].startswith(ENTITY)):
        if is_entity:
            for run in runs_in(found, shared):
                run.retention_ns = retention_ns
                yield run
            continue
        for row, value in found:
            if row.startswith(_SHARED_ROWS):
                shared |= own_entries([(row, value)])
            elif row == _RETENTION_ROW:
                retention_ns = max(retention_ns, decode_any(value))


def _check_of(instance: Instance) -> RunCheck | None:
    kernel = Virtual().add("trial")
    add_instance(kernel.life, instance)
    cell = kernel.cells[instance.name]
    entity = assemble(cell.kind, cell, cell.given)
    return RunCheck(instance.node, entity) if isinstance(entity, Workflow) else None
