"""The lineage of a group: the times at which it went back, by `recover` or by `restore`.

The lineage is the identity of a group, and each message between peers carries it. Peers of different lineages never
work together: their logs may have different entries under one term and index. The later lineage goes on, and a peer of
an earlier one sets its log aside.

Its first number is also the floor for the count of commands, and so for revisions and fencing tokens. A floor is the
time of day in microseconds. No group makes a million changes a second, so the floor is above all that a lost log gave.
"""

from __future__ import annotations

from typing import TypeAlias

from zactor.message import Message

from .sessions import SKIPPED

Lineage: TypeAlias = tuple[int, ...]
"""Floors, the latest first; empty for a group that never went back. A later lineage compares as greater."""

LINEAGE_LENGTH_MAX = 4
"""The earlier floors order peers that one `restore` brought back with different lineages."""

FLOOR_MAX = (1 << 53) - (1 << 48)
"""Numbers stay below 2^53, which JSON holds. The time of day comes here in the year 2246."""


class Superseded(Message[None]):
    """Tells a peer that its message was of an earlier lineage."""

    lineage: Lineage


def floor_above(given: int, wall_ns: int) -> int:
    """Return the number at which a group goes on that is known to have given numbers up to `given`.

    A clock that is behind them says nothing about the lost ones. Then it skips more than any log has lost.
    """
    floor = min(wall_ns // 1000, FLOOR_MAX)
    return floor if floor > given else given + SKIPPED


def next_lineage(lineage: Lineage, wall_ns: int, given: int = 0) -> Lineage:
    """Return the lineage of a group that goes back at that time of day."""
    return (floor_above(max((given, *lineage[:1])), wall_ns), *lineage)[:LINEAGE_LENGTH_MAX]
