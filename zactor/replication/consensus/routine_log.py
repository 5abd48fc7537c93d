"""The log of a shard's copy, in which the routine of Raft is at the level debug.

A copy is a Raft peer, and logs as one: elections, members, snapshots. For `raft.peer` these are the subject. But a
keyed node has many shards, whose hundreds of lines would hide the user's own log events.
"""

from __future__ import annotations

from zactor.context import Log
from zactor.kernel.events import stamps

NOTABLE = frozenset({"copy_removed", "log_writable"})
"""The events that stay at the level info: files are gone, or an error that was logged is over."""


class RoutineLog(Log):
    """A log whose `info` writes debug events."""

    __slots__ = ()

    def info(self, event: str = "", /, *args: object, **fields: object) -> None:
        """Log a routine event. Unlike with `debug`, the world always gets the event: simulations count these events."""
        if event in NOTABLE or args:
            super().info(event, *args, **fields)
            return
        kernel = self._cell.kernel
        kernel.world.log("debug", self._cell.name, event, stamps(kernel.hlc, kernel.current) | fields)
