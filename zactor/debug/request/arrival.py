"""Says how long a message was on its way between two clocks: from a client, or from another host.

A long time from the sending to the arrival may be a wrong clock. So that time counts only if the receiver is known to
have read nothing during all of it, or if frames in both directions have compared the clocks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

DOUBT_NS = 20_000_000
"""A gap up to this length counts as the way, which includes waiting for a CPU. A longer one needs evidence."""

ROUNDING_NS = 2_000_000
"""Two readings of one moment may differ by so much, since a stamp is as old as its pass."""

PAUSE_MS_MIN = 1000
"""Only in so long a stall does a thread of the process surely look, unless it cannot run: see `stalls.py`."""

UNNOTICED_NS = 10**9
"""A logged pause counts from the first timer that was late. So it may have begun so much earlier."""

LOOKS_MAX = 3
"""A process looks for frames between its passes, and may need two looks. So earlier passes have delayed nothing."""


def sending_ns(stamped_ns: int, came_ns: int, silences: Iterable[tuple[int, int]]) -> int:
    """Return the time of a stamp if it can be believed, and else the time at which the message was read.

    `silences` are the starts and ends of the receiver's long turns and pauses before that time, the latest first.
    """
    is_believed = came_ns - stamped_ns <= DOUBT_NS or _silent_since_ns(came_ns, silences) - stamped_ns <= DOUBT_NS
    return min(stamped_ns, came_ns) if is_believed else came_ns


def _silent_since_ns(came_ns: int, silences: Iterable[tuple[int, int]]) -> int:
    since_ns = came_ns
    looks = 0
    for start_ns, end_ns in silences:
        if since_ns - end_ns > DOUBT_NS or looks == LOOKS_MAX:
            break
        looks += end_ns - start_ns > DOUBT_NS
        since_ns = min(since_ns, start_ns)
    return since_ns


class Flight(NamedTuple):
    """The time of a frame by the clocks of two hosts. For up to `unread_ns` it may have waited at its receiver."""

    span_ns: int
    unread_ns: int

    @property
    def is_telling(self) -> bool:
        """Whether the flight says something of the clocks, since no such wait explains it."""
        return not DOUBT_NS < self.span_ns <= self.unread_ns + DOUBT_NS


def flight_of(left_ns: int, came_ns: int, silences: Iterable[tuple[int, int]]) -> Flight:
    """Return the flight of a frame. `silences` are as for `sending_ns`."""
    return Flight(came_ns - left_ns, came_ns - _silent_since_ns(came_ns, silences))


def host_moves(hosts: list[str], quickest: Mapping[tuple[str, str], Flight]) -> tuple[dict[str, int], set[str]]:
    """Return how far each host's times must move to fit those of the first, and the hosts for which that is sure.

    `quickest` has the quickest flight from each host to each other host, if there was any.
    """
    moves = dict.fromkeys(hosts[:1], 0)
    compared = set(moves)
    while pairs := [(known, host) for known in moves for host in hosts if host not in moves]:
        known, host = max(pairs, key=lambda pair: _worth(quickest.get(pair)) + _worth(quickest.get(pair[::-1])))
        there, back = (quickest.get(way) for way in ((known, host), (host, known)))
        moves[host] = moves[known] + _move_ns(there, back)
        if there and back and max(there.unread_ns, back.unread_ns) <= DOUBT_NS:
            compared.add(host)
    return moves, compared


def _move_ns(there: Flight | None, back: Flight | None) -> int:
    """Return the move of a host from the quickest flights to it and from it. No frame arrives before it leaves."""
    if there and back and _worth(there) == _worth(back):
        return 0 if min(there.span_ns, back.span_ns) >= 0 else (back.span_ns - there.span_ns) // 2
    best = max(there, back, key=_worth)
    if best is None or not best.is_telling or 0 <= best.span_ns <= DOUBT_NS:
        return 0
    return best.span_ns if best is back else -best.span_ns


def _worth(flight: Flight | None) -> int:
    """Rank a flight by how much it says of two clocks. Each rank is more than twice the one below."""
    if flight is None:
        return 0
    if not flight.is_telling:
        return 1
    return 3 if flight.unread_ns > DOUBT_NS else 7
