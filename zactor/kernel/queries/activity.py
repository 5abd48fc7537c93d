"""Describes the timers, subscriptions and publications of a kernel's actors, for `zactor why`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING

from zactor.kernel.actors.waits import timer_name
from zactor.kernel.cell import Cell
from zactor.kernel.formats.work import ActorActivity, PublicationReport, SubscriptionReport, TimerReport
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import readable

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ROWS_MAX = 20
NAMES_MAX = 5
KEY_LENGTH_MAX = 40
"""These limits let the answer fit into one message."""

TIMERS_MAX = 50_000
KEYS_MAX = 1000
"""The most timers of a process, and keys of a topic, that are looked at. The process does nothing else meanwhile."""


def activities_of(kernel: Kernel) -> Iterator[tuple[str, ActorActivity]]:
    """Yield the activity of each node, and then that of each child or entity that has or had timers."""
    left_ns: defaultdict[Cell, dict[str, list[int]]] = defaultdict(dict)
    for cell, message, span_ns in kernel.waits.set_timers(TIMERS_MAX):
        left_ns[cell].setdefault(timer_name(message), []).append(span_ns)
    subscriptions: defaultdict[str, list[SubscriptionReport]] = defaultdict(list)
    for (publisher, subscriber), feed in kernel.subscribing.feeds.items():
        for each in feed.interests:
            key = _shown_key(kernel, each.key)
            subscriptions[subscriber].append(SubscriptionReport(publisher, each.topic, each.message, key))
    cells = [cell for cell in kernel.cells.values() if not cell.name.startswith("@")]
    for cell in sorted(cells, key=lambda each: each.parent is not None):
        if cell.parent is None or cell.firings or cell in left_ns:
            timers = _timers(cell, left_ns[cell])
            yield cell.name, ActorActivity(timers, subscriptions[cell.name][:ROWS_MAX], _publications(cell))


def _timers(cell: Cell, left_ns: dict[str, list[int]]) -> list[TimerReport]:
    """Return the timers of an actor, the stopped ones first. `left_ns` has the times until the set timers fire."""
    reports = {name: TimerReport(name, len(spans), min(spans)) for name, spans in left_ns.items()}
    mails = [*(cell.due or ()), *(task.mail for task in cell.tasks or ())]
    if cell.dispatcher is not None:
        mails += cell.dispatcher.heads()
    in_work = {timer_name(mail.message) for mail in mails}
    for name, firings in (cell.firings or {}).items():
        report = reports.setdefault(name, TimerReport(name))
        report.fired_count = firings.count
        report.age_ns = cell.kernel.world.now_ns() - firings.last_ns
        report.interval_ns = firings.interval_ns
        report.in_a_row = firings.in_a_row
        report.is_shipped = firings.is_shipped
        report.may_go_on = name in in_work or len(cell.kernel.waits.heap) > TIMERS_MAX
    return sorted(reports.values(), key=lambda each: not each.has_stopped)[:ROWS_MAX]


def _publications(cell: Cell) -> list[PublicationReport]:
    """Group a node's published messages by their subscribers. The groups with the fewest subscribers come first."""
    groups: dict[object, PublicationReport] = {}
    for reach in sorted(cell.kernel.publishing.reach_of(cell.name, KEYS_MAX), key=lambda each: -each.count):
        names = reach.subscribers
        alike = (reach.topic, reach.kind, None if names is None else tuple(names))
        group = groups.setdefault(alike, PublicationReport(reach.topic, reach.kind.__name__))
        group.count += reach.count
        if names is not None:
            group.subscriber_count = len(names)
            group.subscribers = names[:NAMES_MAX]
        if reach.key is not None:
            group.key_count += 1
            if len(group.keys) < NAMES_MAX:
                group.keys.append(_shown_key(cell.kernel, reach.key))
    return sorted(groups.values(), key=lambda each: each.subscriber_count or 0)[:ROWS_MAX]


def _shown_key(kernel: Kernel, key: str) -> str:
    return shortened(readable(kernel.hooks.masked(key)), KEY_LENGTH_MAX)
