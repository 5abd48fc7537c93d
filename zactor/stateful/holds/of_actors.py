"""Answers `ListDue` from the entries of a durable actor. Nothing changes, and no handler runs."""

from __future__ import annotations

import heapq
from typing import Any

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.cell import Cell
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN
from zactor.stateful.durable.entries import OUTGOING, TIMER, Entries, Kept, name_of, outgoing_entries
from zactor.stateful.durable.step_runner import WATCHDOG_NS_MAX
from zactor.stateful.durable.timers import BY_PERMIT_NS, CANCELLED, Timer
from zactor.stateful.holds.messages import DueItem, DuePage

PAGE_ITEMS = 128
"""The most timers or messages in one answer. Each timer of a shard may load an entity."""

_OF_A_STEP = f"{BUILT_IN}StepDue"
"""The beginning of the wire names of `StepDue` and `StepDueByPermit`."""


def hold_warnings(cell: Cell) -> dict[str, str]:
    """Return the early warning of a held node, so that no hold is forgotten."""
    if not cell.kernel.is_on_hold:
        return {}
    return {"on_hold": "its timers, steps and messages wait, since the topology is held; see `zactor hold list`"}


def due_page_of_actor(cell: Cell, entries: Entries, start: bytes) -> DuePage:
    """Return the due work of an actor without `copies`. `start` is the name of the last entry of the page before."""
    after = start.decode()
    names = heapq.nsmallest(
        PAGE_ITEMS, (name for name in entries.values if name[0] in OUTGOING + TIMER and name > after)
    )
    items = []
    for name in names:
        value = entries.values[name]
        if name[0] == OUTGOING:
            [message] = outgoing_entries({name: value})
            items.append(DueItem(cell.name, "message", name_of(message.kept), message.address))
        elif (timer := Timer(*value)).sort != CANCELLED and timer.due_ns <= horizon_ns(cell):
            items.append(item_of_timer(cell, cell.name, entries, timer))
    return DuePage(items, names[-1].encode() if len(names) == PAGE_ITEMS else None)


def horizon_ns(cell: Cell) -> int:
    """Return the time up to which a timer counts as due. An unfinished step shows by the timer of its watchdog."""
    return (cell.kernel.hlc & WALL_MASK) + WATCHDOG_NS_MAX


def item_of_timer(cell: Cell, address: str, entries: Entries, timer: Timer) -> DueItem:
    """Describe a timer: that of a step, of a `Cron`, or any other."""
    kind, _ = timer.kept
    due_ns = 0 if timer.due_ns == BY_PERMIT_NS else timer.due_ns
    if kind.startswith(_OF_A_STEP):
        return DueItem(address, "step", step_in(cell, entries, timer.kept), due_ns=due_ns)
    return DueItem(address, "schedule" if timer.line else "timer", name_of(timer.kept), due_ns=due_ns)


def step_in(cell: Cell, entries: Entries, kept: Kept) -> str:
    """Return the name of the step in the message of its timer."""
    try:
        message: Any = read_message(cell, entries.opaque(kept))
    except Exception:  # the classes of its arguments have changed; the step is parked when it is due
        return "a step that cannot be read"
    return str(message.step)
