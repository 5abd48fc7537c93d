"""A holder gets the permits of one limit for one node in one process, and begins each attempt on time.

A message "release" for each permit could get lost, and the permit would be lost, too. So a holder has one exchange in
flight, and repeats that exchange until the limit answers. Each exchange carries all changes since the last. If the
limit does not know the session, the holder begins a new session, which names the attempts that still run.

A holder whose steps only wait *sleeps*: the holder leaves out its heartbeats. The limit wakes the holder at each change
of the limit. The holder's own process wakes the holder when another process has begun, has ended or was lost.

Invariant: a function is called only with a permit, between the permit's `start_ns` and `void_ns`. Read `_go_on`.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import NamedTuple

from zactor.backoff import Backoff
from zactor.kernel.cell import Wait
from zactor.message import Ref
from zactor.stateful.limits.background import Background
from zactor.stateful.limits.lines import PLACES_MAX, PermitWaiter, WaitingLines
from zactor.stateful.limits.messages import (
    HEARTBEAT_NS,
    RECALLED_NS,
    UNUSED_NS,
    ExchangePermits,
    HolderOrigin,
    PermitGrants,
    PermitTicket,
)
from zactor.stateful.limits.threads import StepThreads, ThreadShare
from zactor.values.texts.phrases import counted

TICKETS_MAX = 1_000
"""The most new tickets in one exchange. The limit needs about 20 ms for so many."""

ANSWER_NS = 10_000_000_000
"""The timeout of an exchange."""

SILENT_NS = 2_000_000_000
"""The time without an answer after which a warning names the limit. A restart is shorter."""

RETRY_PAUSES_NS = Backoff(20_000_000, 500_000_000)

LEADS_NS = Backoff(10_000_000, UNUSED_NS)
"""The `lead_ns` doubles when permits come too late, and shrinks by a tenth with each exchange in which none does."""

CALM_HEARTBEATS = 2
"""Heartbeats without news before a holder asks to sleep. The limit may hear of a dead process after the holder."""

SPARE_NS = 100_000_000
"""The time for which a spare thread waits for a permit. The holder pauses as long before it wants another thread."""

SAMPLES_MAX = 8
"""The number of recent exchanges whose bounds are combined, as in the clock filter of NTP."""

SAMPLES_ENOUGH = 4
"""After so many exchanges a wide bound is accepted: the limit's computer is far away, or slow."""

DRIFT_DIVISOR = 5_000
"""Two clocks drift apart by at most 200 ppm."""


class PermitHolder:
    """The waiters and the permits of `actor` at the node `limit`. With `threads`, each permit needs a thread."""

    def __init__(self, background: Background, actor: str, limit: str, threads: StepThreads | None) -> None:
        kernel = background.kernel
        self._background = background
        self._world = kernel.world
        self._name = actor if threads is None else f"{actor} (threads)"
        self._origin = HolderOrigin(actor, kernel.peers.us.topology_run, kernel.process, kernel.incarnation)
        self._limit: Ref[ExchangePermits] = Ref(limit)
        self._threads = None if threads is None else ThreadShare(threads, self.go_on_soon)
        self._spare_until_ns = 0
        self._lines = WaitingLines()
        self._granted: dict[int, PermitWaiter] = {}
        self._running: dict[int, PermitWaiter] = {}
        self._ended: list[int] = []  # tickets for the next exchange, as in `_unused`
        self._unused: list[int] = []
        self._begun: list[int] = []  # the recalled permits whose attempts run
        self._holds: dict[str, int] = {}  # the times by limit key, until an exchange takes them
        self._clock = LimitClock()
        self._lead_ns = 0
        self._was_late = False
        self._has_at_once = True
        self._sessions = 0
        self._last: ExchangePermits | None = None  # None: the next exchange begins a session
        self._is_asking = False
        self._is_called = False  # the limit has sent `PermitsWait`
        self._calm_count = 0  # the exchanges in a row in which the steps only waited
        self._heartbeat_ns = 0  # the time of the next heartbeat, also if the holder sleeps through it
        self._unanswered_since_ns: int | None = None  # while set, `_last` is repeated unchanged
        self._trouble = ""
        self._pause_ns = 0
        self._ask_ns = 0  # the time of the next exchange, or of the next repetition
        self._alarms_ns: list[int] = []  # the earliest last

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        tickets = [*self._lines.waiters, *self._granted, *self._running, *self._ended, *self._unused]
        assert len(tickets) == len(set(tickets)), "a ticket waits, is granted, runs, or is given back"
        for ticket, waiter in self._granted.items():
            assert (waiter.ticket, waiter.stage) == (ticket, "granted"), "each permit belongs to one waiter"
            assert waiter.start_ns < waiter.void_ns, "a permit is valid for some time"
        assert self._alarms_ns == sorted(set(self._alarms_ns), reverse=True), "a new alarm is earlier than all others"
        if self._unanswered_since_ns is None:
            assert not self._is_asking, "an exchange counts as unanswered until its answer comes"
        else:
            assert self._last is not None, "an unanswered exchange is kept"

    # --- for gates, from any turn
    def add(self, waiter: PermitWaiter) -> None:
        """Get a permit for a waiter."""
        self._lines.add(waiter)
        self._background.soon(self._go_on)

    def remove(self, waiter: PermitWaiter) -> None:
        """Take back a waiter whose attempt has not begun."""
        if not waiter.ticket:
            return
        if waiter.stage in ("offered", "granted"):
            self._unused.append(waiter.ticket)
        if self._granted.pop(waiter.ticket, None) is None:
            self._lines.remove(waiter)
        elif self._threads is not None:
            self._threads.release()
        waiter.ticket = 0
        self.go_on_soon()

    def hold_key(self, key: str, span_ns: int) -> None:
        """Begin no attempt of a limit key for some time. Call this before the permit of the failed attempt ends."""
        self._holds[key] = max(span_ns, self._holds.get(key, 0))
        for waiter in [each for each in self._granted.values() if each.limit.key == key]:
            self._recall(waiter.ticket)

    def go_on_soon(self) -> None:
        """Look at waiters and permits after this turn."""
        self._background.soon(self._go_on)

    def ask_soon(self) -> None:
        """Fetch the permits that the limit has granted during the exchange of another holder."""
        self._is_called = True
        self.end_sleep()

    def end_sleep(self) -> None:
        """Go back to heartbeats, since the limit may have new numbers or free permits, or may be down."""
        self._calm_count = 0
        self.go_on_soon()

    def hold_offers(self, *, is_held: bool) -> None:
        """Stop or resume offering new tickets to the limit."""
        self._lines.is_held = is_held
        self.go_on_soon()

    def warning(self) -> str:
        """Return a warning if steps wait for a limit that does not answer, or ""."""
        since_ns = self._unanswered_since_ns
        count = len(self._lines.waiters)
        if not count or since_ns is None or self._world.now_ns() < since_ns + SILENT_NS:
            return ""
        steps = counted(count, "step waits", "steps wait")
        return f"{steps} for the limit {self._limit.name}, which {self._trouble or 'does not answer'}"

    # --- permits
    def _go_on(self) -> None:
        """Begin the attempts whose time has come, and then talk to the limit."""
        for ticket in list(self._granted):
            waiter = self._granted[ticket]
            now_ns = self._world.now_ns()
            if now_ns > waiter.void_ns:
                if not waiter.was_in_time:  # else this process stood still, and no lead would help
                    self._was_late = True
                self.remove(waiter)
                self._keep_order(waiter)
            elif waiter.start is None:
                self._wake_at(waiter.void_ns + 1)
            elif now_ns < waiter.start_ns:
                waiter.was_in_time = True
                self._wake_at(waiter.start_ns)
            else:
                waiter.stage = "running"
                self._running[waiter.ticket] = self._granted.pop(waiter.ticket)
                waiter.start(partial(self._release, waiter.ticket))
        if self._threads is not None:
            self._look_at_spare(self._threads)
        if not self._is_asking:
            self._exchange()

    def _release(self, ticket: int) -> None:
        del self._running[ticket]
        self._ended.append(ticket)
        if self._threads is not None:
            self._threads.release()
        self._background.soon(self._go_on)

    def _void(self, waiter: PermitWaiter) -> None:
        """Give an unused permit back."""
        self.remove(waiter)
        self._back_to_line(waiter)

    def _back_to_line(self, waiter: PermitWaiter) -> None:
        """Let a waiter without a ticket wait again. One that is not ready stays out until it is, and blocks nobody."""
        if waiter.is_ready:
            self._lines.add(waiter)
        elif waiter.on_void is not None:
            waiter.on_void(waiter)

    def _recall(self, ticket: int) -> None:
        """Give a permit back for a pause or a hold, or else have the limit told that its attempt runs."""
        waiter = self._granted.get(ticket) or self._lines.waiters.get(ticket)
        if waiter is not None:
            waiter.has_had_permit = False  # it will wait for long, so its owner may queue it
            self._void(waiter)
        elif ticket in self._running:
            self._begun.append(ticket)

    def _keep_order(self, waiter: PermitWaiter) -> None:
        """Give a waiter without a ticket the permit of the next in its line, and so on. The last one waits again.

        A rate grants several permits ahead. A waiter that has missed its start would else be passed by all of them.
        """
        for later in list(self._granted.values()):
            if later.limit == waiter.limit and later.since_ns > waiter.since_ns and waiter.is_ready:
                waiter.ticket = later.ticket
                later.ticket = 0
                self._give(waiter, later.start_ns, later.void_ns)
                waiter = later
        self._back_to_line(waiter)

    def _give(self, waiter: PermitWaiter, start_ns: int, void_ns: int) -> None:
        self._granted[waiter.ticket] = waiter
        waiter.stage = "granted"
        waiter.has_had_permit = True
        waiter.was_in_time = False
        waiter.start_ns = start_ns
        waiter.void_ns = void_ns
        if (wake := waiter.wake) is not None:
            waiter.wake = None
            wake()

    def _take(self, waiter: PermitWaiter, start_ns: int, tolerance_ns: int) -> None:
        waiter.has_had_permit = True
        is_timed = not tolerance_ns or self._clock.is_known_within(tolerance_ns)
        if not is_timed or (self._threads is not None and not self._threads.take()):
            self._void(waiter)
            return
        self._lines.remove(waiter)
        self._spare_until_ns = 0
        void_ns = start_ns + (tolerance_ns or UNUSED_NS)
        first = self._lines.first_of(waiter.limit) if tolerance_ns else None
        if first is None or first.since_ns >= waiter.since_ns or not first.is_ready:
            self._give(waiter, start_ns, void_ns)
            return
        self.remove(first)  # it came back to the line while this permit was on its way
        first.ticket = waiter.ticket
        waiter.ticket = 0
        self._give(first, start_ns, void_ns)
        self._back_to_line(waiter)

    def _look_at_spare(self, threads: ThreadShare) -> None:
        now_ns = self._world.now_ns()
        if not self._lines.waiters:
            threads.drop_spare()
        elif not threads.has_spare:
            if now_ns >= self._spare_until_ns + SPARE_NS:
                self._spare_until_ns = 0
                threads.want_spare(is_urgent=self._lines.urgent_count > 0)
        elif not self._spare_until_ns:
            self._spare_until_ns = now_ns + SPARE_NS
            self._wake_at(self._spare_until_ns)
        elif now_ns >= self._spare_until_ns:
            threads.drop_spare()
        else:
            self._wake_at(self._spare_until_ns)

    def _places(self) -> int:
        """Return the most permits that this holder can use at once."""
        if self._threads is None:
            return PLACES_MAX
        return min(PLACES_MAX, len(self._granted) + len(self._running) + self._threads.free_count)

    # --- exchanges
    def _exchange(self) -> None:
        """Send the changes, a heartbeat or a repetition, if the time for that has come."""
        now_ns = self._world.now_ns()
        last = self._last
        is_urgent = self._unused or self._begun or self._holds or self._lines.has_unoffered
        if self._unanswered_since_ns is None and not (self._calm_count and self._only_waits()):
            self._ask_ns = min(self._ask_ns, self._heartbeat_ns)
        if self._unanswered_since_ns is not None:
            is_due = now_ns >= self._ask_ns
        elif is_urgent or (self._ended and not self._may_delay_ends()):
            is_due = True
        elif not (self._lines.waiters or self._granted or self._running or (last is not None and last.waiting)):
            self._last = None  # the limit forgets a holder that is silent
            return
        elif last is None or self._is_called or now_ns >= self._ask_ns:
            is_due = True
        else:
            is_due = bool(self._lines.waiters) and self._places() > last.places
        if not is_due:
            self._wake_at(self._ask_ns)
            return
        if last is None or self._unanswered_since_ns is None:
            last = self._next_message()
            self._last = last
            self._unanswered_since_ns = now_ns
        if self._background.is_down(self._limit.name):
            self._repeat_later("does not run")
            return
        self._is_asking = True
        self._is_called = False
        self._background.ask(self._limit, last, ANSWER_NS, partial(self._answered, now_ns))

    def _only_waits(self) -> bool:
        """Return whether this holder has no permit, could use one, and has told the limit of all its waiters."""
        if self._last is None or self._granted or self._running or self._ended or self._unused:
            return False
        lines = self._lines
        return self._places() > 0 and not lines.has_unoffered and lines.unoffered_count == self._last.waiting

    def _may_delay_ends(self) -> bool:
        """Return whether the ends of attempts may wait for the next exchange, which saves the limit a sync for each."""
        taken = len(self._granted) + len(self._running) + len(self._ended)
        return not self._has_at_once and bool(self._granted) and 2 * taken < self._places()

    def _next_message(self) -> ExchangePermits:
        self._calm_count = self._calm_count + 1 if self._only_waits() else 0
        added = tuple(map(_ticket_of, self._lines.offer(TICKETS_MAX)))
        running: tuple[PermitTicket, ...] = ()
        if self._last is None:
            self._sessions += 1
            session = f"{self._origin.incarnation}.{self._sessions}.{self._world.wall_ns():x}"
            number = 1
            running = tuple(map(_ticket_of, self._running.values()))
        else:
            session = self._last.session
            if self._begun:
                running = tuple(_ticket_of(self._running[each]) for each in self._begun if each in self._running)
            has_changes = added or running or self._ended or self._unused
            # The ledger takes a higher number only with changes: see `PermitLedger._holder_of`.
            number = self._last.number + 1 if has_changes else self._last.number
        if self._was_late:
            self._lead_ns = LEADS_NS.after(self._lead_ns)
        elif self._ended:
            self._lead_ns = self._lead_ns * 9 // 10
        message = ExchangePermits(
            holder=self._name,
            origin=self._origin,
            session=session,
            number=number,
            places=self._places(),
            waiting=self._lines.unoffered_count,
            lead_ns=self._lead_ns,
            added=added,
            running=running,
            ended=tuple(self._ended),
            unused=tuple(self._unused),
            is_first=self._last is None,
            may_sleep=self._calm_count > CALM_HEARTBEATS,
            holds=tuple(self._holds.items()),
            behind=self._lines.behind_counts(),
        )
        self._holds = {}
        self._begun.clear()
        self._was_late = False
        self._ended.clear()
        self._unused.clear()
        return message

    def _answered(self, asked_ns: int, asked: Wait) -> None:
        self._is_asking = False
        if asked.error is not None:
            self._repeat_later(f"does not answer: {asked.error}")
            return
        grants: PermitGrants = asked.value
        now_ns = self._world.now_ns()
        self._unanswered_since_ns = None
        self._trouble = ""
        self._pause_ns = 0
        self._has_at_once = grants.has_at_once
        self._heartbeat_ns = asked_ns + HEARTBEAT_NS
        self._ask_ns = asked_ns + grants.again_ns
        if not grants.is_session_known:
            self._end_session()
        elif grants.tolerance_ns:
            self._clock.observe(grants.clock, asked_ns, grants.now_ns, now_ns)
        for ticket, start_ns in grants.starts_ns.items():
            waiter = self._lines.waiters.get(ticket)
            if start_ns == RECALLED_NS or (waiter is not None and waiter.limit.key in self._holds):
                self._recall(ticket)
            elif waiter is not None and grants.tolerance_ns:
                self._take(waiter, start_ns + self._clock.offset_ns, grants.tolerance_ns)
            elif waiter is not None:  # the limit may have forgotten a process that stood still with this answer
                self._take(waiter, min(now_ns, asked_ns + ANSWER_NS), 0)
        self._go_on()

    def _end_session(self) -> None:
        if self._last is not None:
            self._holds = dict(self._last.holds) | self._holds  # the limit has not taken them
        self._last = None
        for waiter in list(self._granted.values()):
            self._void(waiter)
        self._lines.offer_again()

    def _repeat_later(self, trouble: str) -> None:
        self._trouble = trouble
        self._calm_count = 0
        self._pause_ns = RETRY_PAUSES_NS.after(self._pause_ns)
        self._ask_ns = self._world.now_ns() + self._pause_ns
        self._wake_at(self._ask_ns)

    def _wake_at(self, due_ns: int) -> None:
        if not self._alarms_ns or due_ns < self._alarms_ns[-1]:
            self._alarms_ns.append(due_ns)
            self._background.kernel.waits.at(due_ns, self._ring)

    def _ring(self) -> None:
        self._alarms_ns.pop()
        self.go_on_soon()


def _ticket_of(waiter: PermitWaiter) -> PermitTicket:
    return PermitTicket(waiter.ticket, waiter.limit.key, waiter.limit.priority, waiter.since_ns, waiter.has_had_permit)


class _Sample(NamedTuple):
    at_ns: int
    lowest_ns: int
    highest_ns: int


class LimitClock:
    """The offset of a holder's steady clock from the clock of a limit, which translates the start of a permit.

    "Begin when the answer comes" does not keep a rate: after a slow sync or a pause, ten answers come at once. Wall
    clocks do not help, since two computers disagree. But the limit has read its clock between the question and the
    answer, which bounds the offset of the two clocks (Cristian 1989). The upper bound is used, so no attempt begins
    early.

    A slow disk at the limit makes the bounds wide. Attempts then begin late, and two of them begin close together when
    the disk is fast again. On one computer that doubt is needless, since both sides read the same steady clock. So that
    is assumed whenever the bounds allow it. Two computers pass for one only if their clocks agree within a round trip.
    """

    def __init__(self) -> None:
        self.offset_ns = 0
        self._error_ns = 0
        self._clock = 0
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_MAX)

    def observe(self, clock: int, asked_ns: int, limit_ns: int, answered_ns: int) -> None:
        """Take one exchange, during which the limit's time was `limit_ns`: its steady clock, plus `clock`."""
        new = _Sample(answered_ns, asked_ns - limit_ns, answered_ns - limit_ns)
        lowest_ns = new.lowest_ns
        highest_ns = new.highest_ns
        for old in self._samples:
            drift_ns = (answered_ns - old.at_ns) // DRIFT_DIVISOR
            lowest_ns = max(lowest_ns, old.lowest_ns - drift_ns)
            highest_ns = min(highest_ns, old.highest_ns + drift_ns)
        if clock != self._clock or lowest_ns > highest_ns:  # the limit has moved, or a computer has slept
            self._clock = clock
            self._samples.clear()
            lowest_ns = new.lowest_ns
            highest_ns = new.highest_ns
        self._samples.append(new)
        if lowest_ns <= -clock <= highest_ns:
            self.offset_ns = -clock
            self._error_ns = 0
            return
        self.offset_ns = highest_ns
        self._error_ns = highest_ns - lowest_ns

    def is_known_within(self, tolerance_ns: int) -> bool:
        """Return whether the offset is good enough for a start."""
        return self._error_ns <= tolerance_ns or len(self._samples) >= SAMPLES_ENOUGH
