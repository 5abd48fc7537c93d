"""Leap seconds, as a client passes them (RFC 5905, 7.3).

Servers announce a leap second for the end of the day, but no two servers apply it at exactly the same moment. A
selection during that time would find servers a second apart. So the client widens its bounds by a second as soon as the
leap second can have begun, and selects nothing until the leap second is over for all servers. Then it measures again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.clocks.clock import STEADY, Steering
from zactor.message import Message

from .system import SystemProcess

if TYPE_CHECKING:
    from zactor.actor import Actor

DAY_NS = 86_400_000_000_000

LEAPS_NS = {1: -1_000_000_000, 2: 1_000_000_000}
"""The change of the time for each leap indicator: 1 inserts a second, which sets the time back, and 2 deletes one."""

LEAP_S = 1.0
"""The margin after a leap second, within which all servers are expected to apply it."""


class Leap(Message[None]):
    """A client's own timer: a leap second may have begun, or with `is_over` has ended for all servers."""

    day_ns: int
    """The end of the day that has the leap second."""
    by_ns: int
    is_over: bool = False


class LeapSeconds:
    """The timers of one client for leap seconds. While `is_passing`, the client must not select among its servers."""

    def __init__(self, client: Actor, system: SystemProcess, *, steers: bool) -> None:
        self._client = client
        self._system = system
        self._steers = steers
        self._applied_day_ns = 0  # the end of the last day whose leap second was applied
        self._timer = 0
        self.is_passing = False

    def schedule(self, steering: Steering) -> None:
        """Set the timer for the earliest moment at which an announced leap second can begin, by a new estimate."""
        if self._timer:
            self._client.cancel(self._timer)
            self._timer = 0
        by_ns = LEAPS_NS.get(self._system.leap, 0)
        day_ns = (steering.time_ns // DAY_NS + 1) * DAY_NS
        if by_ns and day_ns > self._applied_day_ns:
            left_ns = day_ns - max(0, by_ns) - steering.latest_ns
            wait_ns = max(0, left_ns - left_ns // STEADY)  # the timer's own clock may be slow
            self._timer = self._client.after(wait_ns / 1e9, Leap(day_ns=day_ns, by_ns=by_ns))

    def begin(self, leap: Leap) -> None:
        """Move the client's time by a leap second, widen its bounds, and pause the selection until the leap is over.

        Does nothing if this leap second was applied before, or if the client has no time.
        """
        client = self._client
        if leap.day_ns <= self._applied_day_ns:
            return
        widened = self._system.apply_leap(client.clock.raw_ns(), leap.by_ns)
        if widened is None:
            return
        because = f"{self._system.source} has announced it"
        client.log.warning("leap_second", seconds=leap.by_ns // 1_000_000_000, because=because, rule="RFC 5905 7.3")
        self._applied_day_ns = leap.day_ns
        self._timer = 0
        self.is_passing = True
        if self._steers:
            client.clock.steer(widened, is_step=True)
        wait_s = (widened.latest_ns - widened.earliest_ns) / 1e9 + LEAP_S
        client.after(wait_s, Leap(day_ns=leap.day_ns, by_ns=leap.by_ns, is_over=True))
