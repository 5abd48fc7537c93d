"""The ledger of a limit decides who gets a permit, and for which time. Pure.

A bucket of tokens would save up while nobody asks, and its tokens would be used together after a pause. So each permit
has a start time, at least one interval after the start before. The holder gives a permit back if it misses that time.

Invariant: a permit that an answer has carried ends only by its holder's word, or with the holder. The rows alone
decide all answers, so a restart changes nothing. Read `exchange`, then `_grant_all`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from zactor.stateful.limits.messages import (
    HEARTBEAT_NS,
    RECALLED_NS,
    SLEEP_NS,
    UNUSED_NS,
    ExchangePermits,
    PermitGrants,
)
from zactor.stateful.limits.order import LimitNumbers, WaiterOrder
from zactor.stateful.limits.pauses import LimitPauses
from zactor.stateful.limits.rows import (
    LONG_AGO_NS,
    HolderRow,
    KeyRow,
    LimitChanges,
    LimitRow,
    PauseRow,
    TicketRow,
    TotalsRow,
)

AHEAD_NS = 200_000_000
"""Permits are granted this long before their start, and holders ask again after half of this time.

So no start waits for a sync or a message. An urgent step does not overtake permits that are granted already.
"""

TOLERANCE_NS_MIN = 20_000_000
"""The least tolerance for a late start. The usual tolerance is a quarter of an interval.

A busy process cannot be more punctual.
"""

QUIET_NS = 2 * HEARTBEAT_NS
"""A limit that has forgotten a holder grants nothing for so long. Other holders may have running attempts to report."""


class LedgerHolder:
    """The ledger's view of one holder: the holder's `waiters` and `permits`, by ticket id."""

    def __init__(self, row: HolderRow) -> None:
        self.row = row
        self.waiters: dict[int, TicketRow] = {}
        self.permits: dict[int, TicketRow] = {}


class ExchangeOutcome(NamedTuple):
    """The answer to an exchange, the other actors that should ask now, and the numbers of permits that came back."""

    grants: PermitGrants
    actors_to_call: list[str]
    ended_count: int = 0
    unused_count: int = 0


class PermitLedger:
    """The holders, waiters and permits of one limit. `changes` are the rows to store before an answer leaves."""

    def __init__(self, total: LimitNumbers, each_key: LimitNumbers, stored: Iterable[LimitRow] = ()) -> None:
        rows = list(stored)
        self._total = total
        self._totals = next((row for row in rows if isinstance(row, TotalsRow)), TotalsRow())
        self.changes = LimitChanges()
        self.order = WaiterOrder(each_key, self._totals, self.changes, [row for row in rows if isinstance(row, KeyRow)])
        self.pauses = LimitPauses((row for row in rows if isinstance(row, PauseRow)), self.order.note_change)
        self.order.stopped = self.pauses.rows
        self.holders = {row.holder: LedgerHolder(row) for row in rows if isinstance(row, HolderRow)}
        self.permit_count = 0
        self._has_at_once = bool(total.at_once or each_key.at_once)
        intervals = [each.interval_ns for each in (total, each_key) if each.interval_ns]
        self._tolerance_ns = max(TOLERANCE_NS_MIN, min(min(intervals) // 4, UNUSED_NS)) if intervals else 0
        for row in rows:
            if isinstance(row, TicketRow):
                self._add(row)

    @property
    def waiting_count(self) -> int:
        """The number of waiters of all holders, including the waiters without a ticket in the ledger."""
        return sum(len(holder.waiters) + holder.row.waiting for holder in self.holders.values())

    def exchange(self, message: ExchangePermits, clock: int, now_ns: int) -> ExchangeOutcome:
        """Take the changes of a holder, and grant all permits that are free."""
        holder = self._holder_of(message)
        if holder is None:
            self._totals.quiet_until_ns = now_ns + QUIET_NS
            self.changes.put(self._totals)
            return ExchangeOutcome(PermitGrants(is_session_known=False), [])
        ended_count = 0
        unused_count = 0
        has_news = message.number > holder.row.number  # else a heartbeat or a repetition
        if has_news:
            ended_count = len(message.ended)
            unused_count = self._apply(holder, message)
            for key, span_ns in message.holds:
                self.pauses.hold(key, now_ns + span_ns)
        self._update(
            holder,
            number=message.number,
            places=message.places,
            waiting=message.waiting,
            lead_ns=message.lead_ns,
            silent_ticks=0,
        )
        others = [self.holders[name] for name in sorted(self.holders) if name != message.holder]
        for other in others:
            self._take_back_untold(other, now_ns)
        granted_to: set[str] = set()
        if self.pauses.rows:
            again_ns = self._grant_beside_pauses(message, now_ns, granted_to)
        else:
            again_ns = self._grant_all(now_ns, granted_to)
        self.order.forget_idle(now_ns)
        if again_ns < HEARTBEAT_NS and not holder.waiters and (message.ended or message.unused):
            granted_to.update(other.row.holder for other in others if other.waiters)  # this holder may not ask again
        actors = [other.row.origin.actor for other in others if other.row.holder in granted_to]
        starts_ns = self._tell(holder)
        is_asleep = message.may_sleep and again_ns > HEARTBEAT_NS and not holder.permits and not self._has_untold()
        self._update(holder, is_asleep=is_asleep)
        if has_news or granted_to:
            actors += [actor for actor in self.wake_sleepers(but=message.holder) if actor not in actors]
        again_ns = min(again_ns, SLEEP_NS if is_asleep else HEARTBEAT_NS)
        grants = PermitGrants(True, starts_ns, clock, now_ns, self._tolerance_ns, again_ns, self._has_at_once)
        return ExchangeOutcome(grants, actors, ended_count, unused_count)

    def waiting_count_of(self, key: str | None) -> int:
        """Return the number of waiters of a paused or held limit key; with None, of all keys."""
        if key is None:
            return self.waiting_count
        behind = self.pauses.rows[key].behind
        return self.order.waiter_count(key) + sum(behind.get(name, 0) for name in self.holders)

    def permits_of(self, key: str | None) -> list[TicketRow]:
        """Return the permits of a limit key; with None, of all keys."""
        return [each for holder in self.holders.values() for each in holder.permits.values() if key in (None, each.key)]

    def unrecalled(self, key: str | None) -> list[str]:
        """Return the holders that have a permit of a limit key, and have not said that its attempt has begun."""
        return sorted({each.holder for each in self.permits_of(key) if each.start_ns != LONG_AGO_NS})

    def wake_sleepers(self, but: str = "") -> list[str]:
        """Wake the sleeping holders after a change, and return their actors, which the limit has to call.

        Permits are granted only during exchanges, and the holders that are awake may fail.
        """
        sleepers = [holder for name, holder in sorted(self.holders.items()) if holder.row.is_asleep and name != but]
        for holder in sleepers:
            self._update(holder, is_asleep=False)
        return [holder.row.origin.actor for holder in sleepers]

    def count_silence(self, holder: LedgerHolder) -> int:
        """Count a tick for a holder, and return the ticks since its last exchange."""
        self._update(holder, silent_ticks=holder.row.silent_ticks + 1)
        return holder.row.silent_ticks

    def drop(self, holder: LedgerHolder) -> None:
        """Forget a holder with its waiters and permits. Its starts still count for the rate."""
        for ticket_id in sorted((*holder.waiters, *holder.permits)):
            self._remove(holder, ticket_id)
        del self.holders[holder.row.holder]
        self.changes.drop(holder.row)

    # --- the changes that a holder reports
    def _holder_of(self, message: ExchangePermits) -> LedgerHolder | None:
        """Return the holder of an exchange, or None if the ledger lacks an earlier exchange of the session."""
        holder = self.holders.get(message.holder)
        if holder is not None and holder.row.session == message.session:
            has_changes = message.added or message.ended or message.unused or message.running
            is_next = has_changes and message.number == holder.row.number + 1
            return holder if is_next or message.number == holder.row.number else None
        if not message.is_first:
            return None
        if holder is not None:
            self.drop(holder)
        holder = LedgerHolder(HolderRow(message.holder, message.origin, message.session))
        self.holders[message.holder] = holder
        return holder

    def _update(self, holder: LedgerHolder, **fields: int) -> None:
        row = msgspec.structs.replace(holder.row, **fields)
        if row != holder.row:  # else a heartbeat would write
            holder.row = row
            self.changes.put(row)

    def _apply(self, holder: LedgerHolder, message: ExchangePermits) -> int:
        """Make the changes of an exchange. Return the number of permits that came back unused."""
        # An added ticket is a waiter. A running ticket is a permit that has begun, which `LONG_AGO_NS` marks.
        for tickets, start_ns, told_in in ((message.added, None, 0), (message.running, LONG_AGO_NS, message.number)):
            for each in tickets:
                if each.id in holder.permits:  # it was recalled too late
                    self._remove(holder, each.id)
                row = TicketRow(message.holder, each.id, each.key, each.priority, each.since_ns, start_ns, told_in)
                self._add(row)
                self.changes.put(row)
                if each.has_turn and start_ns is None:
                    self.order.give_turn_back(row)
        unused = [holder.permits[ticket_id] for ticket_id in message.unused if ticket_id in holder.permits]
        self._refund(unused)
        for ticket_id in (*message.ended, *message.unused):
            self._remove(holder, ticket_id)
        return len(unused)

    def _add(self, ticket: TicketRow) -> None:
        holder = self.holders[ticket.holder]
        if ticket.start_ns is None:
            holder.waiters[ticket.id] = ticket
            self.order.add_waiter(ticket)
        else:
            holder.permits[ticket.id] = ticket
            self.permit_count += 1
            self.order.count_permits(ticket.key, 1)

    def _remove(self, holder: LedgerHolder, ticket_id: int) -> None:
        if (ticket := holder.permits.pop(ticket_id, None)) is not None:
            self.permit_count -= 1
            self.order.count_permits(ticket.key, -1)
        elif (ticket := holder.waiters.pop(ticket_id, None)) is not None:
            self.order.remove_waiter(ticket)
        else:
            return  # a ticket of an earlier session
        self.changes.drop(ticket)

    def _refund(self, permits: list[TicketRow]) -> None:
        """Return the start times of unused permits to the rate, if no later start was given.

        Without the refund, a cancelled step could delay the next step by a whole interval, such as an hour.
        """
        # The latest start goes first, so that each refund makes the start before it the last one.
        for start_ns, key in sorted(((each.start_ns or 0, each.key) for each in permits), reverse=True):
            self.order.refund(key, start_ns)
            if start_ns == self._totals.start_ns:
                self._totals.start_ns -= self._total.interval_ns
                self.changes.put(self._totals)

    def _has_untold(self) -> bool:
        """Return whether a permit has not been fetched. Only the heartbeat of another holder would take it back."""
        return any(not ticket.told_in for holder in self.holders.values() for ticket in holder.permits.values())

    def _take_back_untold(self, holder: LedgerHolder, now_ns: int) -> None:
        """Take back the permits that a silent holder has not fetched. The holder gets no more until it asks again."""
        untold = [each for each in holder.permits.values() if not each.told_in]
        if not any((each.start_ns or 0) + UNUSED_NS < now_ns for each in untold):
            return
        self._update(holder, places=0)
        self._refund(untold)
        for ticket in sorted(untold, key=lambda each: each.id):
            self._remove(holder, ticket.id)
            ticket.start_ns = None
            self._add(ticket)
            self.order.give_turn_back(ticket)
            self.changes.put(ticket)

    # --- grants
    def _grant_beside_pauses(self, message: ExchangePermits, now_ns: int, to_call: set[str]) -> int:
        """Do `_grant_all` while a pause or a hold exists. A new hold also has the holders of its permits called."""
        pauses = self.pauses
        pauses.end_holds(now_ns)
        pauses.note_behind(message.holder, dict(message.behind))
        for key, _ in message.holds:
            to_call.update(self.unrecalled(key))
        if pauses.is_paused(None):
            return SLEEP_NS
        again_ns = self._grant_all(now_ns, to_call)
        end_ns = pauses.hold_end_ns()
        return again_ns if end_ns is None else min(again_ns, end_ns - now_ns)

    def _grant_all(self, now_ns: int, granted_to: set[str]) -> int:
        """Grant permits while the numbers allow that. Return the time after which a rate allows more."""
        if now_ns < self._totals.quiet_until_ns:
            return self._totals.quiet_until_ns - now_ns
        horizon_ns = now_ns + AHEAD_NS + max(holder.row.lead_ns for holder in self.holders.values())
        while not 0 < self._total.at_once <= self.permit_count:  # an `at_once` of 0 means no bound
            able = [name for name, each in self.holders.items() if each.waiters and len(each.permits) < each.row.places]
            if not able:
                break
            next_ns = max(now_ns, self._totals.start_ns + self._total.interval_ns)
            if next_ns > horizon_ns:
                return next_ns - horizon_ns + AHEAD_NS // 2
            self.order.end_rests(next_ns)
            if (first := self.order.first(able)) is not None:
                self._grant(self.holders[first.holder], first.id, now_ns, next_ns)
                granted_to.add(first.holder)
            elif (rest_end_ns := self.order.rest_end_ns()) is None:
                break
            elif rest_end_ns > horizon_ns:
                return rest_end_ns - horizon_ns + AHEAD_NS // 2
            else:
                self.order.end_rests(rest_end_ns)
        return SLEEP_NS

    def _grant(self, holder: LedgerHolder, ticket_id: int, now_ns: int, next_ns: int) -> None:
        ticket = holder.waiters.pop(ticket_id)
        ticket.start_ns = max(next_ns, now_ns + holder.row.lead_ns, self.order.earliest_start_ns(ticket.key))
        if self._total.interval_ns:
            self._totals.start_ns = ticket.start_ns
            self.changes.put(self._totals)
        self.order.grant(ticket, ticket.start_ns)
        self._add(ticket)
        self.changes.put(ticket)

    def _tell(self, holder: LedgerHolder) -> dict[int, int]:
        """Return the start times of recalled permits, and of those that a holder may not know after a lost answer."""
        number = holder.row.number
        new = [each for each in holder.permits.values() if each.told_in in (0, number)]  # 0: no answer has had it
        for ticket in new:
            if not ticket.told_in:
                ticket.told_in = number
                self.changes.put(ticket)
        new.sort(key=lambda each: (each.start_ns, -each.priority, each.since_ns, each.id))
        starts_ns = {ticket.id: ticket.start_ns or 0 for ticket in new}
        if self.pauses.rows:
            covered = (each for each in holder.permits.values() if self.pauses.covers(each.key))
            starts_ns |= {each.id: RECALLED_NS for each in covered if each.start_ns != LONG_AGO_NS}
        return starts_ns
