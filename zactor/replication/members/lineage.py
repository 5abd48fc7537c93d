"""The *lineage* of a group: the moments at which the group went back in time, by `recover` or by `restore`.

A group that goes back uses terms and indices again, for other entries. Log matching no longer holds between the new
peers and the former peers, so the two sets must never work together (`lineage_guard.py`). The later lineage goes on.

Clients, too, may hold revisions and fencing tokens of the lost log, and nobody knows the highest. So the count of
commands jumps to a *floor*: the time of day in microseconds. No group makes a million changes a second, so the floor is
above each number that the lost log gave.

All peers of a restore must find the same floor, although their logs differ. So the floor cannot depend on a log, and a
count may be above the floor from the start: `kv restore` has raised the count, or the clock is behind. Such a count
jumps by `SKIPPED`. The count alone then does not show whether it has jumped, so the record of a jump names its floor
(`Sessions.jumped_for`). A stored record may name none. So a member looks for that name only while its folder says
that a jump is owed (`PeerMemory.owed_floor`).
"""

from __future__ import annotations

from typing import TypeAlias

from zactor.message import Message
from zactor.replication.requests.session_records import SKIPPED

Lineage: TypeAlias = tuple[int, ...]
"""Floors, the latest first; empty for a group that never went back. A later lineage compares as greater."""

LINEAGE_LENGTH_MAX = 4
"""The floors that are kept. Earlier floors decide between peers that one `restore` gave the same latest floor."""

FLOOR_MAX = (1 << 53) - (1 << 48)
"""Counts stay below 2^53, the limit of numbers in JSON. The time of day reaches this floor in the year 2246."""


class Superseded(Message[None], repeated=True):
    """Tells a peer that its message was of an earlier lineage."""

    lineage: Lineage


class HasJumped(Message[bool]):
    """Asks a peer whether it is in this lineage, and owes no jump."""

    lineage: Lineage


def floor_of(lineage: Lineage) -> int:
    """Return the count of commands at which a lineage begins."""
    return lineage[0] if lineage else 0


def floor_above(given: int, wall_ns: int) -> int:
    """Return the floor for a group that is known to have given out the numbers up to `given`.

    A clock that is behind `given` is of no use. The floor then skips more numbers than any log has lost.
    """
    floor = min(wall_ns // 1000, FLOOR_MAX)
    return floor if floor > given else given + SKIPPED


def next_lineage(lineage: Lineage, wall_ns: int, given: int = 0) -> Lineage:
    """Return the lineage of a group that goes back at the time of day `wall_ns`."""
    last_floor = floor_of(lineage)
    floor = floor_above(max(given, last_floor), wall_ns)
    return (floor, *lineage)[:LINEAGE_LENGTH_MAX]
