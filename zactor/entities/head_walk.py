"""Goes through the stored entities of a shard in the background, a page of rows in each turn."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from zactor.entities import rows
from zactor.entities.store import DamagedRows, NotCached
from zactor.errors import Corrupt

if TYPE_CHECKING:
    from zactor.entities.shard import Shard

PAGE_ROWS = 256
"""Rows that the shards of a process look through in one turn, together. Calls wait for the messages that follow."""

PAGE_ROWS_MIN = 16

WAITING_MAX = 64
"""The backlog of the shard above which a walk pauses, so that calls go on."""

PAUSE_NS = 1_000_000

_FIRST = rows.key_prefix("")
_END = rows.key_prefix("") + rows.END


class HeadWalk:
    """One pass through a shard. `take` gets the row key and the value of each head, and may post messages.

    `then` is called when these messages have been handled. `is_whole` is False if damaged rows were left out.
    """

    def __init__(self, shard: Shard, take: Callable[[bytes, bytes], None], then: Callable[[HeadWalk], None]) -> None:
        self._shard = shard
        self._take = take
        self._then = then
        self._cursor = _FIRST
        self.is_whole = True

    def go_on_soon(self) -> None:
        """Begin the walk, or go on with the next page."""
        self._shard.later(PAUSE_NS, self._go_on)

    def _go_on(self) -> None:
        shard = self._shard
        if not shard.is_running:
            return
        is_over = self._cursor >= _END
        if shard.backlog > (0 if is_over else WAITING_MAX) or shard.is_busy:
            self.go_on_soon()
        elif is_over:
            self._then(self)
        else:
            self._read_page()

    def _read_page(self) -> None:
        shard = self._shard
        count = max(PAGE_ROWS_MIN, PAGE_ROWS // len(shard.runtime.shards))
        try:
            found, self._cursor = shard.scan(self._cursor, _END, count)
        except NotCached as miss:
            shard.fetch(miss, self._go_on)
            return
        except Corrupt as damage:
            self.is_whole = False
            found = []
            self._cursor = damage.last + b"\0" if isinstance(damage, DamagedRows) else _END
        for row, value in found:
            if rows.is_head(row):
                self._take(row, value)
        self.go_on_soon()
