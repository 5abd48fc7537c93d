"""Chooses the next waiter: the highest priority, then the limit key whose turn it is, then the oldest waiter. Pure.

One sorted list of all waiters would be too slow. The list could begin with 100,000 waiters whose key is at its own
limit, or whose holder has no place, and each grant would have to skip them all. So each holder has a sorted list with
one waiter for each key that may start now. A grant then costs the same for any number of waiters.
"""

from __future__ import annotations

import bisect
from collections.abc import Container, Iterable
from typing import NamedTuple

from sortedcontainers import SortedList

from zactor.stateful.limits.rows import KeyRow, LimitChanges, TicketRow, TotalsRow


class LimitNumbers(NamedTuple):
    """The most attempts at once, and the time between two starts. 0 means no bound."""

    at_once: int = 0
    interval_ns: int = 0


class _Place(NamedTuple):
    """The position of a ticket among the tickets of the same key and holder. `rank` is the negated priority."""

    rank: int
    since_ns: int
    id: int


class NextWaiter(NamedTuple):
    """The first ticket of one key at one holder. The smallest `NextWaiter` gets the next permit."""

    rank: int
    turn: int
    since_ns: int
    holder: str
    id: int


class _Key:
    __slots__ = ("counts", "listed", "permits", "places", "row")

    def __init__(self, row: KeyRow) -> None:
        self.row = row
        self.permits = 0
        self.counts: dict[int, int] = {}  # of the waiters, by priority
        self.places: dict[str, list[_Place]] = {}  # by holder, sorted
        self.listed: list[NextWaiter] = []


class WaiterOrder:
    """Orders the waiters of a limit by limit key. The bounds `each_key` apply to each key separately."""

    def __init__(self, each_key: LimitNumbers, totals: TotalsRow, changes: LimitChanges, rows: list[KeyRow]) -> None:
        self._each_key = each_key
        self._totals = totals
        self._changes = changes
        self.keys = {row.key: _Key(row) for row in rows}
        self._next: dict[str, SortedList[NextWaiter]] = {}  # by holder
        self._resting = SortedList((row.start_ns, row.key) for row in rows if row.is_resting)
        self._changed = dict.fromkeys(self.keys)  # the keys whose entries in `_next` may be outdated
        self._idle: dict[str, None] = {}  # keys without tickets whose rest ends soon
        self.stopped: Container[str | None] = ()  # the keys that are paused or held; `note_change` gets each change

    def add_waiter(self, ticket: TicketRow) -> None:
        """Add a waiter. A key that is new in its priority comes after the keys that wait there."""
        key = self._key(ticket.key)
        key.counts[ticket.priority] = key.counts.get(ticket.priority, 0) + 1
        bisect.insort(key.places.setdefault(ticket.holder, []), _Place(-ticket.priority, ticket.since_ns, ticket.id))
        if ticket.priority not in key.row.turns:
            self._to_back(key, ticket.priority)

    def give_turn_back(self, ticket: TicketRow) -> None:
        """Move the key of a waiter to the front.

        Otherwise a void permit would cost a whole round of maybe 100,000 keys.
        """
        row = self._key(ticket.key).row
        row.turns[ticket.priority] = 0
        self._changes.put(row)

    def remove_waiter(self, ticket: TicketRow) -> None:
        """Remove a waiter."""
        key = self._key(ticket.key)
        places = key.places[ticket.holder]
        del places[bisect.bisect_left(places, (-ticket.priority, ticket.since_ns, ticket.id))]
        if not places:
            del key.places[ticket.holder]
        key.counts[ticket.priority] -= 1
        if not key.counts[ticket.priority]:
            del key.counts[ticket.priority]
            del key.row.turns[ticket.priority]
            self._changes.put(key.row)

    def note_change(self, name: str) -> None:
        """Look at a key again, since its pause has begun or ended."""
        if name in self.keys:
            self._changed[name] = None

    def waiter_count(self, name: str) -> int:
        """Return the number of a key's waiters that have a ticket."""
        return sum(self.keys[name].counts.values()) if name in self.keys else 0

    def count_permits(self, name: str, more: int) -> None:
        """Add `more` to the number of permits that a key holds. `more` is negative for permits that have ended."""
        self._key(name).permits += more

    def earliest_start_ns(self, name: str) -> int:
        """Return the time at which the rate of a key allows its next start."""
        return self.keys[name].row.start_ns + self._each_key.interval_ns

    def grant(self, ticket: TicketRow, start_ns: int) -> None:
        """Remove a waiter that gets a permit, and give the turn to the other keys."""
        key = self.keys[ticket.key]
        self._to_back(key, ticket.priority)
        self.remove_waiter(ticket)
        if self._each_key.interval_ns:
            self._rest(key, start_ns)

    def refund(self, name: str, start_ns: int) -> None:
        """Undo the last start of a key, if that start is `start_ns`, since no attempt has used the start."""
        key = self._key(name)
        if key.row.start_ns == start_ns:
            self._rest(key, start_ns - self._each_key.interval_ns)

    def first(self, holders: Iterable[str]) -> NextWaiter | None:
        """Return the next waiter of these holders, among the keys that may start."""
        self._list_changed()
        lines = filter(None, map(self._next.get, holders))
        return min((line[0] for line in lines), default=None)

    def rest_end_ns(self) -> int | None:
        """Return the time at which the next resting key may start."""
        if not self._resting:
            return None
        _, name = self._resting[0]
        return self.earliest_start_ns(name)

    def end_rests(self, until_ns: int) -> None:
        """Let the keys compete whose rate allows a start at this time."""
        while (end_ns := self.rest_end_ns()) is not None and end_ns <= until_ns:
            _, name = self._resting.pop(0)
            row = self._key(name).row
            row.is_resting = False
            self._changes.put(row)

    def forget_idle(self, now_ns: int) -> None:
        """Forget the keys without tickets whose last start no longer matters."""
        self.end_rests(now_ns)
        self._list_changed()
        for name in sorted(self._idle):
            if self.earliest_start_ns(name) <= now_ns:
                del self._idle[name]
                self._changes.drop(self.keys.pop(name).row)

    def _key(self, name: str) -> _Key:
        """Return the record of a key, and mark the key as changed. A new key gets a new record."""
        self._changed[name] = None
        key = self.keys.get(name)
        if key is None:
            key = _Key(KeyRow(name))
            self.keys[name] = key
        return key

    def _to_back(self, key: _Key, priority: int) -> None:
        self._totals.turn += 1
        key.row.turns[priority] = self._totals.turn
        self._changes.put(key.row)
        self._changes.put(self._totals)

    def _rest(self, key: _Key, start_ns: int) -> None:
        row = key.row
        if row.is_resting:
            self._resting.remove((row.start_ns, row.key))
        row.start_ns = start_ns
        row.is_resting = True
        self._resting.add((start_ns, row.key))
        self._changes.put(row)

    def _list_changed(self) -> None:
        for name in self._changed:
            key = self.keys[name]
            for waiter in key.listed:
                self._next[waiter.holder].remove(waiter)
            key.listed.clear()
            self._idle.pop(name, None)
            if key.row.is_resting or 0 < self._each_key.at_once <= key.permits:
                continue
            if not key.places and not key.permits:
                self._idle[name] = None
            if name in self.stopped:
                continue
            for holder, places in key.places.items():
                place = places[0]
                waiter = NextWaiter(place.rank, key.row.turns[-place.rank], place.since_ns, holder, place.id)
                key.listed.append(waiter)
                if holder not in self._next:
                    self._next[holder] = SortedList()
                self._next[holder].add(waiter)
        self._changed.clear()
