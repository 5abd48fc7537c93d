"""Goes through the stored entities of a shard in the background.

Calls wait while the messages of a page are handled. If each shard went at its own pace, a turn would have a page of
every shard. So all walks of a process together read one page in a turn, and then rest for as long as that page takes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from zactor.errors import Corrupt
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import ENTITY, DamagedRows, NotCached

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

PAGE_ROWS = 48
"""Rows that are looked through in one turn. Those are at most 16 runs that have ended."""

WAITING_MAX = 64
"""The backlog of the shard above which a walk pauses, so that calls go on."""

PAUSE_NS = 1_000_000
"""The rest after a page, and again for each message that it has posted: about twice the time of such a message."""


class HeadWalk:
    """One pass through a shard. `take` gets the row key and the value of each head, and may post messages.

    `then` is called when these messages have been handled. `is_whole` is False if damaged rows were left out.
    """

    def __init__(self, shard: Shard, take: Callable[[bytes, bytes], None], then: Callable[[HeadWalk], None]) -> None:
        self._shard = shard
        self._take = take
        self._then = then
        self._cursor = ENTITY
        self.is_whole = True

    def go_on_soon(self) -> None:
        """Begin the walk, or go on with the next page."""
        self._shard.later(PAUSE_NS, self._go_on)

    def _go_on(self) -> None:
        shard = self._shard
        if not shard.is_running:
            return
        is_over = self._cursor >= rows.ENTITIES_END
        if shard.backlog > (0 if is_over else WAITING_MAX) or shard.is_busy:
            self.go_on_soon()
        elif is_over:
            self._then(self)
        elif (rest_ns := shard.runtime.next_walk_ns - shard.cell.kernel.now_ns) > 0:
            shard.later(rest_ns, self._go_on)
        else:
            self._read_page()

    def _read_page(self) -> None:
        shard = self._shard
        try:
            found, self._cursor = shard.scan(self._cursor, rows.ENTITIES_END, PAGE_ROWS)
        except NotCached as miss:
            shard.fetch(miss, self._go_on)
            return
        except Corrupt as damage:
            self.is_whole = False
            found = []
            self._cursor = damage.last + b"\0" if isinstance(damage, DamagedRows) else rows.ENTITIES_END
        backlog = shard.backlog
        for row, value in found:
            if rows.is_head(row):
                self._take(row, value)
        shard.runtime.next_walk_ns = shard.cell.kernel.now_ns + (1 + shard.backlog - backlog) * PAUSE_NS
        self.go_on_soon()
