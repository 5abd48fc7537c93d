"""The steps of a shard's entities that are queued at a limit. See `zactor/stateful/limits/gate.py`.

A new term has to bring all queued steps back into their lines. To activate 100,000 entities for that would take a
minute. So the timer rows of queued steps lie together, before all other timer rows, and each has the step's message.
A permit moves its row among the due rows, and the timer then fires as any other.

To read a million such rows in one turn would make the process count as hung. So the shard reads one page in a turn, and
serves its entities meanwhile. The rows are sorted by key and not by urgency, so no step asks for a permit until then.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import Corrupt
from zactor.message import encode
from zactor.stateful.durable.timers import BY_PERMIT_NS, Timer
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import NotCached
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.limits.process import linked_limits, permits_of

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

PERMITTED_NS = BY_PERMIT_NS + 1
"""The time in the row of a queued step that has got its permit."""

FIRST_TIMED_ROW = rows.DUE + PERMITTED_NS.to_bytes(8)

PAGE_ROWS = 256
"""The number of rows that a shard reads in one turn, in about 3 ms."""


class _QueuedValue(msgspec.Struct, array_like=True, gc=False):
    root: int
    step: StepDueByPermit


_read_value = msgspec.msgpack.Decoder(_QueuedValue | int).decode


class ShardQueuedSteps:
    """Keeps the rows of a shard's queued steps in step with the gate. `add_timed` adds an ordinary timer row."""

    def __init__(self, shard: Shard, add_timed: Callable[[bytes, bytes], None]) -> None:
        self._shard = shard
        self._add_timed = add_timed
        self._cursor = rows.DUE
        self._next_cursor = rows.DUE
        self._found: list[tuple[bytes, bytes]] = []
        self.has_unread = False
        self._note_loading(is_loading=True)

    def read(self) -> None:
        """Read the next page of rows. Raises `NotCached` and `Corrupt`."""
        self._found, self._next_cursor = self._shard.scan(self._cursor, FIRST_TIMED_ROW, PAGE_ROWS)

    def resume(self) -> None:
        """Give the gate the steps that `read` has found in this turn."""
        for row, content in self._found:
            value = _read_value(content)
            if isinstance(value, int):  # the actor has just got `copies`; its handler queues the step again
                self._fire(row, value)
            else:
                self._queue(row, value)
        self._found = []
        self._cursor = self._next_cursor
        self.has_unread = self._cursor != FIRST_TIMED_ROW
        if self.has_unread:
            self._shard.wake()
        else:
            self._note_loading(is_loading=False)

    def resume_next_page(self) -> None:
        """Do `read` and `resume` in a shard that already serves."""
        try:
            self.read()
        except NotCached as miss:
            self._shard.fetch(miss, None)
        except Corrupt as error:
            self._shard.runtime.refuse(self._shard, str(error))
        else:
            self.resume()

    def close(self) -> None:
        """Let the other shards go on without the unread steps, since the term has ended."""
        self._note_loading(is_loading=False)

    def _note_loading(self, *, is_loading: bool) -> None:
        if linked_limits(self._shard.cell):
            permits_of(self._shard.cell).note_loading(self, is_loading=is_loading)

    def add(self, key: str, number: int, timer: Timer) -> None:
        """Note the new timer of a queued step."""
        row = rows.due_row(BY_PERMIT_NS, key, number)
        value = _QueuedValue(self._shard.cell.kernel.current.root, timer.queued_step)
        self._shard.put(row, encode(value))
        self._queue(row, value)

    def remove(self, key: str, number: int, timer: Timer) -> None:
        """Note that the timer of a queued step has fired, or was cancelled or erased."""
        self._shard.put(rows.due_row(BY_PERMIT_NS, key, number), None)
        self._shard.shell.step_runner().gate.unqueue(self._shard.address_of(key), timer.queued_step.key)

    def _queue(self, row: bytes, value: _QueuedValue) -> None:
        _, key, _ = rows.parse_due(row)
        gate = self._shard.shell.step_runner().gate
        gate.queue(self._shard.address_of(key), value.step, partial(self._fire, row, value.root))

    def _fire(self, row: bytes, root: int) -> None:
        if self._shard.is_running:
            _, key, number = rows.parse_due(row)
            self._shard.put(row, None)
            self._add_timed(rows.due_row(PERMITTED_NS, key, number), encode(root))
            self._shard.timers.is_due = True
            self._shard.wake()
