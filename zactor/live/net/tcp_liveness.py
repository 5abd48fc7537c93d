"""Finds the TCP connections that are dead, or that bring nothing of use. Pure.

libzmq's own heartbeats take only a whole frame for a sign of life, and a ping waits behind the frame before it. They
would end each connection whose frame needs longer than `peer_timeout`. So libzmq only sends the pings, which keep bytes
moving on an idle connection, and this module judges by the system's count of received bytes.

On a full link one connection may starve for seconds, while TCP repeats its lost packets. So the lanes that one side has
opened together are judged together.

On a system that counts no bytes, every connection looks silent. There libzmq's heartbeats judge after all.

The transport calls `Liveness.look` every `Liveness.look_s`. Looks are counted, so a pause of this process blames
nobody.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from zactor.kernel.connections.progress import PATIENCE_NS
from zactor.kernel.connections.slow_links import IDLE_BYTES_MAX
from zactor.kernel.connections.window import WINDOW_BYTES_MAX
from zactor.kernel.formats.wire import BULK, CONTROL, SOCKET_SIZE_MAX, ConnectionRoute
from zactor.live.net.transport import Rejection

PINGS = 5
"""The number of pings in the time after which silence ends a connection."""

LOOK_MS_MAX = 1000

BULK_SILENCE_MS = 64_000
"""The further silence that libzmq allows a lane for bulk, where a ping may wait behind 1 MiB at 16 KiB/s."""

UNFINISHED_BYTES_MAX = WINDOW_BYTES_MAX + SOCKET_SIZE_MAX
"""Bytes that may come without a whole message: more than a member has in flight. libzmq has no such bound."""


class WatchedConnection:
    """One TCP connection after its handshake. `source` is its name for the kernel; `is_own`: this side has opened it.

    The transport sets `has_message` whenever it reads a message of a connection that it has accepted.
    """

    __slots__ = (
        "descriptor",
        "group",
        "has_message",
        "has_pings",
        "is_own",
        "process",
        "received_bytes",
        "silent_looks",
        "source",
        "unfinished_bytes",
        "useless_looks",
    )

    def __init__(self, source: str, descriptor: int, *, is_own: bool) -> None:
        self.source = source
        self.descriptor = descriptor
        self.is_own = is_own
        route = ConnectionRoute.parse(source)
        self.process = "" if route is None else route.process
        self.group = source if route is None else str(route._replace(lane=CONTROL))
        self.has_message = True  # since the last look
        self.has_pings = is_own  # else it shows by a session: a watchdog or a client that asks for the book sends none
        self.received_bytes = 0  # at the last look
        self.silent_looks = 0  # in a row without a byte
        self.useless_looks = 0  # in a row without a message and without a session
        self.unfinished_bytes = 0  # since the last message, without pings


class Liveness:
    """Judges the TCP connections of one process. With a `silence_ms` of 0, no silence ends a connection.

    `received_bytes(descriptor)` reads the system's counter. `has_session(source)` says whether a connection belongs to
    a session of the kernel, which then notices by itself a peer that hangs or only trickles.
    """

    def __init__(
        self,
        silence_ms: int,
        received_bytes: Callable[[int], int],
        has_session: Callable[[str], bool],
        *,
        has_counters: bool = True,
    ) -> None:
        self.connections: dict[str, WatchedConnection] = {}  # by source
        self.ping_ms = silence_ms and max(1, silence_ms // PINGS)
        look_ms = min(self.ping_ms or LOOK_MS_MAX, LOOK_MS_MAX)
        self.look_s = look_ms / 1000
        self._silence_ms = silence_ms
        self._has_counters = has_counters
        self._received_bytes = received_bytes
        self._has_session = has_session
        self._silent_looks_max = math.ceil(silence_ms / look_ms)
        self._patient_looks_max = math.ceil((silence_ms + PATIENCE_NS / 1e6) / look_ms)

    def ping_timeout_ms(self, lane: int) -> int:
        """Return the time without a whole frame after which libzmq has to end a lane's connection, or 0 for never."""
        if self._has_counters or not self._silence_ms:
            return 0
        return self._silence_ms + (BULK_SILENCE_MS if lane == BULK else 0)

    def add(self, connection: WatchedConnection) -> None:
        """Watch a connection until `forget`, or until `look` returns it."""
        self.connections[connection.source] = connection

    def forget(self, source: str) -> None:
        """Stop watching a connection, if it is watched."""
        self.connections.pop(source, None)

    def arrived_bytes(self, source: str) -> int | None:
        """Return all bytes that have come by a connection, or None if it is not watched."""
        connection = self.connections.get(source)
        return None if connection is None else self._received_bytes(connection.descriptor)

    def look(self) -> dict[WatchedConnection, Rejection | None]:
        """Forget and return the connections that have to end. One that is merely dead has no rejection."""
        alive = set()
        for connection in self.connections.values():
            self._count(connection)
            if connection.silent_looks < self._silent_looks_max:
                alive.add(connection.group)
        ending: dict[WatchedConnection, Rejection | None] = {}
        for connection in self.connections.values():
            is_silent = connection.group not in alive or connection.silent_looks >= self._patient_looks_max
            if connection.unfinished_bytes > UNFINISHED_BYTES_MAX:
                ending[connection] = "too much", f"it sent {UNFINISHED_BYTES_MAX:,} bytes without a whole message"
            elif connection.useless_looks >= self._patient_looks_max:
                ending[connection] = "no session", "it has no session, and no whole message came for over a minute"
            elif is_silent and connection.has_pings and self.ping_ms and self._has_counters:
                ending[connection] = None
        for connection in ending:
            self.forget(connection.source)
        return ending

    def _count(self, connection: WatchedConnection) -> None:
        has_session = self._has_session(connection.source)
        if connection.is_own and has_session:  # our ping may wait behind a large frame, so the other side judges
            connection.silent_looks = 0
            return
        received_bytes = self._received_bytes(connection.descriptor)
        came_bytes = received_bytes - connection.received_bytes
        connection.received_bytes = received_bytes
        connection.silent_looks = 0 if came_bytes > 0 else connection.silent_looks + 1
        if connection.is_own:
            return
        connection.has_pings |= has_session
        connection.useless_looks = 0 if has_session or connection.has_message else connection.useless_looks + 1
        if connection.has_message:
            connection.has_message = False
            connection.unfinished_bytes = 0
        elif came_bytes > IDLE_BYTES_MAX:
            connection.unfinished_bytes += came_bytes
