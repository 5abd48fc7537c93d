"""The replies that wait for the clients of a ZeroMQ gateway. Both routers count them here.

A client loses its connection only by the rule of progress (`zactor.kernel.connections.progress`), and never for the
size of its backlog. When the backlogs together are large, the gateway is told, and leaves further answers at their
nodes.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.kernel.connections import progress
from zactor.kernel.connections.progress import ReaderProgress
from zactor.system.probes import has_tcp_counters
from zactor.system.sockets import tcp_counters

if TYPE_CHECKING:
    from zactor.live.ports.port_readers import WrittenFlag

FULL_BYTES = 64 << 20
"""While all backlogs together are larger than this, the gateway takes no large answers from nodes."""

JUDGE_S = 1.0
"""Seconds between two checks of the clients that have a backlog."""


class ReplyMark(NamedTuple):
    """A reply of which libzmq reports by `flag` that it has left the queue, and so have all earlier replies."""

    flag: WrittenFlag
    size_bytes: int


class RouterClient:
    """One client of a router. `key` is its public key, or "". The gateway lists its open requests in `work`."""

    __slots__ = (
        "acked",
        "backlog",
        "backlog_bytes",
        "descriptor",
        "handed_bytes",
        "identity",
        "is_open",
        "is_req",
        "key",
        "mark",
        "unseen_bytes",
        "unsent",
        "work",
    )

    def __init__(self, identity: bytes, descriptor: int, key: str, *, is_req: bool) -> None:
        self.identity = identity
        self.descriptor = descriptor
        self.key = key
        self.is_req = is_req
        self.is_open = True
        self.work: dict[Any, None] = {}
        self.backlog: deque[list[bytes]] = deque()
        self.backlog_bytes = 0
        self.unsent = 0  # bytes given to libzmq that the other side may not have
        self.acked = 0  # TCP's count of delivered bytes when `unsent` was last corrected
        # These stand in for TCP's counter, on a system that has none.
        self.handed_bytes = 0  # all bytes that the router has got rid of
        self.unseen_bytes = 0  # what the client may have to read before `handed_bytes` grows again
        self.mark: ReplyMark | None = None  # the last reply that has filled libzmq's queue


class WaitingReplies:
    """Counts the backlogs of one router's clients, and finds the clients that read too slowly.

    `on_slow(client, because)` has to end that client. `on_full(is_full)` is called when `size` crosses `FULL_BYTES`.
    """

    def __init__(self, on_slow: Callable[[Any, str], None], on_full: Callable[[bool], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_slow = on_slow
        self._on_full = on_full
        self._has_counters = has_tcp_counters()
        self.size = 0
        self._readers: dict[RouterClient, ReaderProgress | None] = {}  # None until the first check
        self._timer: asyncio.TimerHandle | None = None

    def count(self, client: RouterClient, size: int) -> None:
        """Add `size` bytes to the count of a client's backlog. A negative size subtracts."""
        was_full = self.size > FULL_BYTES
        client.backlog_bytes += size
        self.size += size
        if not client.backlog_bytes:
            self._readers.pop(client, None)
        elif client not in self._readers:
            self._readers[client] = None
            self._timer = self._timer or self._loop.call_later(JUDGE_S, self._judge)
        if was_full != (self.size > FULL_BYTES):
            self._on_full(not was_full)

    def close(self) -> None:
        """Stop the timer that checks for slow clients."""
        if self._timer is not None:
            self._timer.cancel()

    def _judge(self) -> None:
        self._timer = None
        now_ns = time.monotonic_ns()
        for client, reader in list(self._readers.items()):
            taken_bytes = tcp_counters(client.descriptor).delivered_bytes if self._has_counters else client.handed_bytes
            if reader is None:
                self._readers[client] = ReaderProgress(now_ns, taken_bytes, progress.PATIENCE_NS)
            elif reader.is_too_slow(now_ns, taken_bytes, client.unseen_bytes):
                self._on_slow(client, reader.because(client.backlog_bytes))
        if self._readers:
            self._timer = self._timer or self._loop.call_later(JUDGE_S, self._judge)
