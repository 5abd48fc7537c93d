"""Starts the runs of a workflow's schedules at their times.

An entity with a timer would be simple, but would show among the runs. So the shard in whose slot the name of a schedule
lies has an entry with the next time. At that time one record advances the entry, and puts the start into an outbox. So
each time starts one run, through crashes and failovers.

Invariant: the key of the run, and the idempotency keys of its steps, follow from the name, the due time and the salt of
the entry. A restored state that repeats a time therefore repeats these keys, and another topology has other keys. An
entry without a salt gets one only with a time that is still to come, since 0.9.0 may have begun an earlier run.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.cron import LOOK_NS, STAMP_NS, Cron, corrected_ns, last_time_ns, local_time, next_time_ns, with_due
from zactor.kernel.addresses import channel_of, slot_of
from zactor.kernel.cell import NOTHING
from zactor.kernel.formats.reports import ScheduleReport
from zactor.message import Message
from zactor.stateful.durable.durable_asks import wrapped
from zactor.stateful.durable.timers import FULL_NS
from zactor.stateful.entities import rows
from zactor.stateful.workflows.messages import StartScheduledRun
from zactor.stateful.workflows.schedules import cron_of, declared_schedules

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard


class _OwnSchedule(NamedTuple):
    entry: str
    cron: Cron
    message: Message[Any]


class ShardSchedules:
    """The schedules that belong to one shard, in one term. The shard calls `begin` when its entries are loaded."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._world = shard.cell.kernel.world
        self._own: dict[str, _OwnSchedule] = {}
        for name, schedule in declared_schedules(shard.cell.kind).items():
            cron = cron_of(schedule, shard.cell.actor)
            if cron is not None and shard.runtime.shard_of(name) == shard.store.shard:
                self._own[name] = _OwnSchedule(rows.schedule_entry(name), cron, schedule.message)

    def begin(self) -> None:
        """Compare the entries with the code and the settings, and wait for the next times."""
        shard = self._shard
        entries = {each.entry for each in self._own.values()}
        for name in [rows.SCHEDULE + name for name, _ in shard.entries.of(rows.SCHEDULE)]:
            if name not in entries:
                shard.shell.change_entry(name, None)
        for name, own in self._own.items():
            stored = self._stored(own)
            if stored is None:
                self._store(own, next_time_ns(own.cron, self._world.wall_ns()))
            elif (stored.line, stored.zone) != (own.cron.line, own.cron.zone):  # a missed time of both lines stays due
                self._store(own, next_time_ns(own.cron, min(self._world.wall_ns(), stored.due_ns - 1)))
            elif not stored.salt and stored.due_ns > self._world.wall_ns():
                self._store(own, stored.due_ns)
            if not shard.cell.kernel.is_on_hold:
                self._look_after(0, name)

    def about(self) -> list[ScheduleReport]:
        """Describe each schedule with its next time, for `zactor ps`."""
        found: list[ScheduleReport] = []
        for name, own in self._own.items():
            if (stored := self._stored(own)) is not None:
                time = local_time(own.cron, stored.due_ns).isoformat()
                found.append({"name": name, "line": stored.line, "zone": stored.zone, "next": time})
        return found

    def _look_after(self, span_ns: int, name: str) -> None:
        kernel = self._shard.cell.kernel
        self._shard.later(min(span_ns, LOOK_NS), partial(kernel.run_for, NOTHING, self._look, name))

    def _look(self, name: str) -> None:
        """Start the run of a schedule if its time has come, and plan the next look at the wall clock."""
        own = self._own[name]
        stored = self._stored(own)
        assert stored is not None, "`begin` has stored it"
        now_ns = self._world.wall_ns() - STAMP_NS  # the run's `wall_ns` is rounded down, and must not be before `due`
        due_ns = corrected_ns(own.cron, stored.due_ns, now_ns)
        if due_ns <= now_ns:
            if not self._start(name, last_time_ns(own.cron, due_ns, now_ns), stored.salt):
                self._look_after(FULL_NS, name)
                return
            due_ns = next_time_ns(own.cron, now_ns)
        if due_ns != stored.due_ns:
            self._store(own, due_ns)
        self._look_after(due_ns - now_ns, name)

    def _start(self, name: str, due_ns: int, salt: str) -> bool:
        """Put the start of a run into the outbox. Return False if that is full."""
        shard = self._shard
        own = self._own[name]
        key = f"{name}-{local_time(own.cron, due_ns).isoformat()}"
        address = f"{shard.node}:{key}"
        delivery = shard.shell.delivery
        if delivery.is_full(channel_of(address), 0, 0, slot_of(name)):
            return False
        seed = f"{name} {due_ns}{salt}"
        start = StartScheduledRun(message=wrapped(with_due(own.message, own.cron, due_ns)), seed=seed)
        delivery.add(address, shard.entries.message(start), start, shard.sender(f"{shard.node}:{name}"), slot_of(name))
        shard.hold(self._world.log, "info", shard.cell.name, "run_scheduled", {"schedule": name, "key": key})
        return True

    def _stored(self, own: _OwnSchedule) -> rows.ScheduleEntry | None:
        entry = self._shard.entries.values.get(own.entry)
        return None if entry is None else rows.schedule_in(entry)

    def _store(self, own: _OwnSchedule, due_ns: int) -> None:
        shard = self._shard
        stored = self._stored(own)
        salt = "" if stored is None else stored.salt
        if not salt and due_ns > self._world.wall_ns() - STAMP_NS:
            salt = f" {shard.cell.rng().getrandbits(64):x}"
        shard.shell.change_entry(own.entry, tuple(rows.ScheduleEntry(own.cron.line, own.cron.zone, due_ns, salt)))
        shard.wake()
