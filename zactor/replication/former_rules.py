"""The rules of earlier releases, for replays of their recordings.

A replay gives the recorded inputs to today's code, and compares each timer, write and message. A rule that was added
since then makes a member act otherwise, and the replay would report a difference that no user has caused. So each such
rule is switched off where one of the functions below holds. A member that really runs always has today's rules.
"""

from __future__ import annotations

from zactor.storage.disk import Disk
from zactor.storage.length import VERSIONS_WITHOUT

from .diskpace import DiskPace


def replays_former_rules(disk: Disk) -> bool:
    """Return whether the owner of `disk` is replayed from a recording of 0.2.0 or before."""
    return disk._replayed_version() in VERSIONS_WITHOUT


def replays_rules_of_0_3(disk: Disk) -> bool:
    """Return whether the owner of `disk` is replayed from a recording of 0.3.0 or before."""
    return disk._replayed_version() in (*VERSIONS_WITHOUT, "0.3.0.dev0", "0.3.0")


def replays_rules_of_0_4(disk: Disk) -> bool:
    """Return whether the owner of `disk` is replayed from a recording of 0.4.0 or before."""
    return replays_rules_of_0_3(disk) or disk._replayed_version() in ("0.4.0.dev0", "0.4.0")


class UnmeasuredPace(DiskPace):
    """The pace of a disk whose saves nobody times: it delays no election, and causes no handover."""

    def begin(self, now_ns: int) -> None:
        """Ignore the save."""

    def end(self, now_ns: int, *, has_more: bool, is_electing: bool) -> None:
        """Ignore the sync."""
