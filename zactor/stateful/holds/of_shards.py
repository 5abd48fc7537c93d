"""Answers `ListDue` from the rows of a shard. Nothing changes, and no handler runs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from zactor.stateful.durable.entries import TIMER, name_of
from zactor.stateful.durable.timers import Timer
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import NotCached
from zactor.stateful.erasing.steps import erased_steps
from zactor.stateful.holds.messages import DueItem, DuePage
from zactor.stateful.holds.of_actors import PAGE_ITEMS, horizon_ns, item_of_timer, step_in

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard


def due_page_of_shard(shard: Shard, start: bytes) -> DuePage:
    """Return the due work of a shard: its own, then its outboxes, then its timers. Raises `NotCached`."""
    if not start:
        return DuePage(list(_of_the_shard(shard)), rows.OUTBOX)
    if start < rows.DUE:
        end = rows.OUTBOX + rows.END
        found, reached = shard.scan(start, end, PAGE_ITEMS)
        return DuePage([_of_message(shard, value) for _, value in found], rows.DUE if reached == end else reached)
    end = rows.due_row(horizon_ns(shard.cell), "", 0)
    found, reached = shard.scan(start, end, PAGE_ITEMS)
    items: list[DueItem] = []
    for index, (row, _) in enumerate(found):
        try:
            items += _of_entity(shard, row)
        except NotCached:
            if not index:
                shard.prefetch(key for _, key, _ in (rows.parse_due(each) for each, _ in found))
                raise
            return DuePage(items, row)
    return DuePage(items, None if reached == end else reached)


def _of_the_shard(shard: Shard) -> Iterator[DueItem]:
    """Yield the schedules of a workflow that are due, and the steps that erased entities have left."""
    for name, entry in shard.entries.of(rows.SCHEDULE):
        due_ns = rows.schedule_in(entry).due_ns
        if due_ns <= horizon_ns(shard.cell):
            yield DueItem(shard.node, "schedule", name[2:], due_ns=due_ns)
    for step in erased_steps(shard.entries).values():
        yield DueItem(shard.address_of(step.key), "step", step_in(shard.cell, shard.entries, step.due))


def _of_message(shard: Shard, value: bytes) -> DueItem:
    message = rows.read_outgoing(value)
    return DueItem(shard.address_of(message.sender_key), "message", name_of(message.kept), message.address)


def _of_entity(shard: Shard, row: bytes) -> list[DueItem]:
    """Return the work for which a row of a timer stands; none if the timer has ended. Raises `NotCached`."""
    _, key, number = rows.parse_due(row)
    try:
        entries = shard.entity(key).entries
    finally:
        shard.leave()
    entry = entries.values.get(f"{TIMER}{number}")
    due_ns = rows.due_of(entry)
    if entry is None or due_ns is None or due_ns > horizon_ns(shard.cell):
        return []
    item = item_of_timer(shard.cell, shard.address_of(key), entries, Timer(*entry))
    if shard.runtime.has_runs and item.sort == "timer":
        workflow: Any = shard.cell.kind
        return [DueItem(item.address, "run", workflow._next_move(key, entries), due_ns=due_ns)]
    return [item]
