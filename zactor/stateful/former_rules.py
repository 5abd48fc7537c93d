"""The platform's rules of earlier releases, for replays of users' own durable actors, entities and runs.

A replay gives the recorded inputs to today's code, and compares each timer, write and message. A rule that was added
since then makes an actor act otherwise, and the replay would report a difference that no user has caused. So these
rules are switched off where one of the functions below holds. An actor that really runs always has today's rules.

Add no switch: a replay that differs names the release that made its recording.
"""

from __future__ import annotations

from zactor.kernel.cell import Cell
from zactor.storage.disk import Disk
from zactor.storage.length import VERSIONS_WITHOUT


def replays_rules_of_0_3(cell: Cell) -> bool:
    """Return whether an actor is replayed from a recording of 0.3.0 or before."""
    return Disk(cell)._replayed_version() in (*VERSIONS_WITHOUT, "0.3.0.dev0", "0.3.0")


def replays_rules_of_0_4(cell: Cell) -> bool:
    """Return whether an actor is replayed from a recording of 0.4.0 or before."""
    return replays_rules_of_0_3(cell) or Disk(cell)._replayed_version() in ("0.4.0.dev0", "0.4.0")
