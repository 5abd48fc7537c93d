"""Signs of life from a process whose loop is busy, so that the other copies of its shards do not take it for dead.

A busy loop sends no heartbeats. So its world sends a `BusySign` from beside the loop, to the other processes of its
sharded nodes: live a thread does (`zactor.live.watchdog`). A process that is stopped or cut off sends none. A sign
decides nothing about data: it only delays an election, and the loss of the connection.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.kernel.connections.lane import greeting

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BUSY = "$busy"

SIGN_EVERY_NS = 150_000_000
"""The time between two looks at the loop, and between two signs. The first sign leaves after two looks, and so arrives
well within the election timeout of a shard."""

VALID_NS = 800_000_000
"""The time for which a sign counts. It is less than the election timeout, so a process that is stopped while it is busy
is replaced as soon as an idle one."""

BECAUSE_LENGTH_MAX = 300


class BusySign(msgspec.Struct, frozen=True, array_like=True):
    """Says what holds the loop of its sender. `key` is that of the run.

    Without `keeps_shards` it only names the cause: the loop waits for its disk, or has been busy for too long.
    """

    key: str
    because: str
    keeps_shards: bool


class BusyPeers:
    """The signs that one kernel has received, and the processes to which its own go."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.readers: dict[str, bool] = {}
        """Whether a process knows signs, by its last greeting. An earlier version would refuse them."""
        self._signs: dict[str, tuple[int, BusySign]] = {}

    def frames(self, because: str, busy_ns: int, *, is_disk: bool = False) -> dict[str, bytes]:
        """Return the sign for each process that should get one. Any thread may call this: it changes nothing."""
        kernel = self._kernel
        patience_ns: dict[str, int] = {}
        for cell in list(kernel.cells.values()):
            if cell.sharding is not None:
                for name in kernel.routing.instances(cell.name.partition("/")[0]):
                    process = kernel.peers.nodes.get(name, "")
                    patience_ns[process] = max(patience_ns.get(process, 0), cell.sharding.hung_after_ns)
        key = kernel.peers.us.key
        because = because[:BECAUSE_LENGTH_MAX]
        return {
            process: greeting(0, BUSY, BusySign(key, because, keeps_shards=not is_disk and busy_ns < limit_ns))
            for process, limit_ns in patience_ns.items()
            if self.readers.get(process)
        }

    def take(self, process: str, sign: BusySign) -> None:
        """Note a sign of a process whose key was checked."""
        self._signs[process] = self._kernel.world.now_ns(), sign

    def sign_of(self, process: str) -> BusySign | None:
        """Return the sign of a process that is busy now."""
        at_ns, sign = self._signs.get(process, (0, None))
        return sign if self._kernel.world.now_ns() - at_ns < VALID_NS else None

    def causes(self) -> dict[str, str]:
        """Return what holds the loop of each process that is busy now."""
        return {process: sign.because for process in self._signs if (sign := self.sign_of(process))}
