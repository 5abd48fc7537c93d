"""The pauses of a limit: of the whole limit or of a limit key by an operator, and of a key by a `RetryAfter`. Pure.

To grant nothing is not enough, since permits are granted before their start. So the ledger *recalls* each permit that a
pause covers, in every answer, until the holder has given the permit back or has reported that its attempt runs.

The rows have a table of their own, which exists from the first pause on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import msgspec
from sortedcontainers import SortedList

from zactor.stateful.limits.rows import LimitChanges, PauseRow

PAUSED_KEYS_MAX = 1_000
"""The most limit keys that operators may pause one by one. `zactor ps` has a line for each."""


class LimitPauses:
    """The pauses by limit key; the key None stands for the whole limit. `on_change` gets each key that has changed."""

    def __init__(self, stored: Iterable[PauseRow], on_change: Callable[[str], None]) -> None:
        self.rows = {row.key: row for row in stored}
        self.changes = LimitChanges()
        self._on_change = on_change
        self._holds = SortedList((row.held_until_ns, row.key) for row in self.rows.values() if row.held_until_ns)

    def covers(self, key: str) -> bool:
        """Return whether no attempt of a limit key may begin."""
        return None in self.rows or key in self.rows

    def is_paused(self, key: str | None) -> bool:
        """Return whether an operator has paused just this key, or with None the whole limit."""
        return key in self.rows and self.rows[key].is_paused

    def paused_keys(self) -> list[str]:
        """Return the limit keys that operators have paused."""
        return sorted(key for key, row in self.rows.items() if key is not None and row.is_paused)

    def pause(self, key: str | None) -> None:
        """Pause a key until `resume`."""
        if not self.is_paused(key):
            self._change(key, is_paused=True)

    def resume(self, key: str | None) -> None:
        """End the pause of a key, and its hold."""
        if key in self.rows:
            self._change(key, is_paused=False, held_until_ns=0)

    def hold(self, key: str, until_ns: int) -> None:
        """Hold a key back until a time, unless it is held for longer."""
        if key not in self.rows or self.rows[key].held_until_ns < until_ns:
            self._change(key, held_until_ns=until_ns)

    def hold_end_ns(self) -> int | None:
        """Return the time at which the next hold ends."""
        if not self._holds:
            return None
        until_ns, _ = self._holds[0]
        return int(until_ns)

    def end_holds(self, now_ns: int) -> None:
        """End the holds whose time is over."""
        while (end_ns := self.hold_end_ns()) is not None and end_ns <= now_ns:
            _, key = self._holds[0]
            self._change(key, held_until_ns=0)

    def note_behind(self, holder: str, behind: Mapping[str, int]) -> None:
        """Store how many waiters of each paused key a holder has without a ticket."""
        for key, row in self.rows.items():
            if key is not None and row.behind.get(holder, 0) != behind.get(key, 0):
                row.behind[holder] = behind.get(key, 0)
                self.changes.put(row)

    def _change(self, key: str | None, **fields: int) -> None:
        before = self.rows.pop(key, PauseRow(key))
        row = msgspec.structs.replace(before, **fields)
        if before.held_until_ns:
            self._holds.remove((before.held_until_ns, key))
        if row.held_until_ns:
            self._holds.add((row.held_until_ns, key))
        if row.is_paused or row.held_until_ns:
            self.rows[key] = row
            self.changes.put(row)
        else:
            self.changes.drop(row)
        if key is not None:
            self._on_change(key)
