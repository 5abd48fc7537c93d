"""Signs of life from a process whose loop is busy, for the other copies of the process's shards.

One slow handler stops the heartbeats of the whole process, and each shard would elect a new leader for nothing. A
longer election timeout would slow every real failover. So the world sends a `BusySign` from outside of the loop: live,
from a thread (`zactor.live.monitoring.watchdog`). A process that is paused or cut off sends no sign.

A sign decides nothing about data. A sign only delays an election, and the loss of the session.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.kernel.connections.lane import greeting

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BUSY = "$busy"

SIGN_EVERY_NS = 150_000_000
"""The time between two checks of the loop, and between two signs.

The first sign leaves after two checks, and so arrives well within the election timeout of a shard.
"""

VALID_NS = 800_000_000
"""A sign counts for this long: less than the election timeout, so a busy process that dies is replaced as fast."""

BECAUSE_LENGTH_MAX = 300


class BusySign(msgspec.Struct, frozen=True, array_like=True):
    """Says why the sender's loop is busy. `key` is the secret of the topology run.

    Without `keeps_shards` the sign delays nothing: the loop waits for the disk, or has been busy for too long.
    """

    key: str
    because: str
    keeps_shards: bool


class BusyPeers:
    """Makes the signs of one kernel, and keeps the signs of other processes."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.readers: set[str] = set()  # the processes that have greeted
        self._signs: dict[str, tuple[int, BusySign]] = {}

    def frames(self, because: str, busy_ns: int, *, is_disk: bool = False) -> dict[str, bytes]:
        """Return a frame with a sign for each process that shares a node. This only reads, so any thread may call."""
        kernel = self._kernel
        patience_ns: dict[str, int] = {}
        for cell in list(kernel.cells.values()):
            if cell.sharding is not None:
                for name in kernel.routing.instances(cell.name.partition("/")[0]):
                    process = kernel.peers.nodes.get(name, "")
                    patience_ns[process] = max(patience_ns.get(process, 0), cell.sharding.hung_after_ns)
        secret = kernel.peers.us.secret
        because = because[:BECAUSE_LENGTH_MAX]
        return {
            process: greeting(0, BUSY, BusySign(secret, because, keeps_shards=not is_disk and busy_ns < limit_ns))
            for process, limit_ns in patience_ns.items()
            if process in self.readers
        }

    def take(self, process: str, sign: BusySign) -> None:
        """Keep a sign whose secret was checked."""
        self._signs[process] = self._kernel.world.now_ns(), sign

    def sign_of(self, process: str) -> BusySign | None:
        """Return the sign of a process that is busy now."""
        at_ns, sign = self._signs.get(process, (0, None))
        return sign if self._kernel.world.now_ns() - at_ns < VALID_NS else None

    def causes(self) -> dict[str, str]:
        """Return the cause for each process that is busy now."""
        return {process: sign.because for process in self._signs if (sign := self.sign_of(process))}
