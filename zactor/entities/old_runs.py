"""Adds the shapes of values to the runs that zactor 0.2.0 has stored, in the background.

The shapes come from the code that first opens a run. To wait for the run's next message could take months, and the
classes may have changed by then. So the shard opens each such run soon after a term has begun.

Such a run has shared entries without shapes. When no run uses these entries any more, the shard drops the entries, and
later terms have nothing to do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.durability.entries import RUN_SHAPES
from zactor.entities import rows
from zactor.entities.store import DamagedRows, NotCached
from zactor.errors import Corrupt
from zactor.message import BUILT_IN

if TYPE_CHECKING:
    from zactor.entities.shard import Shard

PAGE_ROWS = 256
"""Rows that are looked through in one turn."""

WAITING_MAX = 256
"""The backlog of the shard above which the search pauses, so that calls go on."""

PAUSE_NS = 1_000_000

_FIRST = rows.key_prefix("")
_END = rows.key_prefix("") + rows.END


class OldRuns:
    """Goes through a shard twice: to open the runs without shapes, and to see that no such run is left."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._handler = shard.cell.wires.get(f"{BUILT_IN}RewriteRun")
        self._unused: set[str] = set()  # shared entries without shapes, which the second pass has not met
        self._cursor = _FIRST
        self._is_first_pass = True

    def begin(self) -> None:
        """Begin, if the shard has runs without shapes."""
        if self._handler is not None:
            names = (rows.SHARED + name for name, _ in self._shard.entries.of(rows.SHARED))
            self._unused = {name for name in names if RUN_SHAPES not in self._shard.shared.named(name)}
        if self._unused:
            self._pause()

    def _pause(self) -> None:
        self._shard.later(PAUSE_NS, self._go_on)

    def _go_on(self) -> None:
        shard = self._shard
        if not shard.is_running:
            return
        # The second pass must see what the posted messages have written.
        if shard.backlog > (WAITING_MAX if self._cursor != _FIRST else 0) or shard.is_busy:
            self._pause()
            return
        try:
            found, self._cursor = shard.scan(self._cursor, _END, PAGE_ROWS)
        except NotCached as miss:
            shard.fetch(miss, self._go_on)
            return
        except Corrupt as damage:
            if not (self._is_first_pass and isinstance(damage, DamagedRows)):
                return  # the next term tries again
            found = []
            self._cursor = damage.last + b"\0"
        self._take(found)
        if self._cursor < _END:
            self._pause()
        elif self._is_first_pass:
            self._is_first_pass = False
            self._cursor = _FIRST
            self._pause()
        else:
            self._end()

    def _take(self, found: list[tuple[bytes, bytes]]) -> None:
        assert self._handler is not None, "the node is a workflow"
        for row, value in found:
            if rows.is_head(row) and (name := rows.shared_name_in(value)) in self._unused:
                if self._is_first_pass:
                    self._shard.post(rows.key_in(row), self._handler.message(only_values=True))  # type: ignore[call-arg]
                else:
                    self._unused.remove(name)

    def _end(self) -> None:
        shard = self._shard
        for name in sorted(self._unused):
            shard.entries.drop(name)
        if self._unused:
            shard.shell.must_write = True
            shard.wake()
            shard.runtime.note("old_runs_shaped", shard=shard.store.shard)
