"""Bounds the memory of answers that clients of an HTTP server have not read yet.

Ending the client with the most unread bytes would punish a large, steady download. So a reader is ended only by the
rule of progress (`zactor.kernel.connections.progress`). Memory is bounded at the other end: while many bytes wait, new
requests do not begin.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections import Counter
from collections.abc import Callable
from typing import Any, Literal, TypeAlias

import msgspec

from zactor.kernel.connections.progress import SECOND_NS, ReaderProgress
from zactor.system.probes import has_tcp_counters
from zactor.system.sockets import counters_of

FULL_BYTES = 48 << 20
"""While so many bytes wait for readers, new requests of the readers' groups wait. At twice as many, all wait."""

COUNTED_BYTES_MAX = 8 << 20
"""One reader counts with at most so many bytes. So a few large downloads hold up nobody."""

ROOM_S = 30.0
"""Seconds for which a request waits for room. nginx gives up after 60 s, and should get our 503 first."""

ADMITTED_AT_ONCE = 32
"""The most waiting requests that begin in one tick. Their answers are counted before many more begin."""

Log: TypeAlias = Callable[[str, str, dict[str, Any]], None]
"""A function that gets the level, the name and the fields of an event."""

Fullness = Literal["free", "full", "overfull"]
"""The bytes that wait for all readers: below `FULL_BYTES`, above it, or above twice as many."""

_linger = struct.Struct("ii")


def first_segment(path: bytes) -> bytes:
    """Return `files` for `/files/17`. Requests with the same first segment tend to have answers of the same size."""
    return path[1:].partition(b"/")[0]


class TcpWire:
    """The TCP connection below HTTP, a WebSocket, or their TLS. `path` is the path of the latest request."""

    __slots__ = ("_drained_bytes", "_unsent_bytes", "buffered_by_tls", "path", "read_bytes", "transport")

    def __init__(self, transport: asyncio.Transport, buffered_by_tls: Callable[[], int] = int) -> None:
        self.transport = transport
        self.path = b""
        self.read_bytes = 0  # a WebSocket counts them, for a system without TCP's counters
        self.buffered_by_tls = buffered_by_tls
        self._unsent_bytes = 0  # at the last look
        self._drained_bytes = 0  # the sum of all decreases from one look to the next

    def unsent_bytes(self) -> int:
        """Return the bytes that were written, and are still in the memory of this process."""
        size_bytes = self.transport.get_write_buffer_size() + self.buffered_by_tls()
        if size_bytes < self._unsent_bytes:
            self._drained_bytes += self._unsent_bytes - size_bytes
        self._unsent_bytes = size_bytes
        return size_bytes

    def taken_bytes(self) -> int:
        """Return all bytes that the client's system has acknowledged.

        Our own buffer shrinks in much larger steps, so it serves only on a system without TCP's counters.
        """
        return counters_of(self._socket()).delivered_bytes if has_tcp_counters() else self._drained_bytes

    def moved_bytes(self) -> int:
        """Return all bytes that the connection has carried, in both directions."""
        return sum(counters_of(self._socket())) if has_tcp_counters() else self._drained_bytes + self.read_bytes

    def reset_at_end(self, is_on: bool) -> None:
        """Choose whether the connection ends with a reset, which no client takes for the end of an answer."""
        with contextlib.suppress(OSError):
            self._socket().setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _linger.pack(is_on, 0))

    def _socket(self) -> Any:
        return self.transport.get_extra_info("socket")


class _Reader(msgspec.Struct):
    progress: ReaderProgress
    group: bytes
    counted_bytes: int = 0


class HttpReaders:
    """Counts the unread bytes of a server's connections, ends slow readers, and holds new requests back.

    `group_of` maps a path to a name that requests with similar answers share. `on_full` gets each new `Fullness`.
    """

    def __init__(
        self, patience_s: float, group_of: Callable[[bytes], bytes], on_full: Callable[[Fullness], None], log: Log
    ) -> None:
        has_tcp_counters()  # probe now: a busy server may have no descriptors left for that
        self.is_full = False
        self._fullness: Fullness = "free"
        self._patience_ns = int(patience_s * SECOND_NS)
        self._group_of = group_of
        self._on_full = on_full
        self._log = log
        self._readers: dict[TcpWire, _Reader] = {}
        self._groups: Counter[bytes] = Counter()
        self._counted_bytes = 0
        self._waiting: dict[asyncio.Future[None], bytes] = {}  # with the path of each request
        self._now_ns = 0  # stands still while the loop is blocked, which is no reader's fault

    def count(self, wire: TcpWire) -> None:
        """Update the count of the bytes that wait for a connection."""
        size_bytes = wire.unsent_bytes()
        if not size_bytes:
            self.forget(wire)
            return
        reader = self._readers.get(wire)
        if reader is None:
            progress = ReaderProgress(self._now_ns, wire.taken_bytes(), self._patience_ns)
            reader = self._readers[wire] = _Reader(progress, self._group_of(wire.path))
            self._groups[reader.group] += 1
        self._set_counted(reader, min(size_bytes, COUNTED_BYTES_MAX))

    def forget(self, wire: TcpWire) -> None:
        """Stop counting a connection's unread bytes. If there is room then, let one waiting request begin."""
        reader = self._readers.pop(wire, None)
        if reader is None:
            return
        self._groups[reader.group] -= 1
        if not self._groups[reader.group]:
            del self._groups[reader.group]
        self._set_counted(reader, 0)
        if not self.is_full:
            self._admit(1)

    def look(self, passed_s: float, *, judges: bool) -> None:
        """Advance the clock, and let waiting requests begin. With `judges`, also end the readers that are too slow."""
        self._now_ns += int(passed_s * SECOND_NS)
        if judges or self.is_full:
            for wire in list(self._readers):
                self.count(wire)
        if judges:
            for wire, reader in list(self._readers.items()):
                if reader.progress.is_too_slow(self._now_ns, wire.taken_bytes()):
                    self._end(wire, reader)
        self._admit(ADMITTED_AT_ONCE)

    def holds_back(self, path: bytes) -> bool:
        """Return whether a new request for this path has to wait."""
        return self.is_full and (self._fullness == "overfull" or self._group_of(path) in self._groups)

    async def room(self, path: bytes) -> bool:
        """Wait until a request may begin. Return False after `ROOM_S`."""
        admitted = asyncio.get_running_loop().create_future()
        self._waiting[admitted] = path
        try:
            await asyncio.wait((admitted,), timeout=ROOM_S)
        finally:
            self._waiting.pop(admitted, None)
        return admitted.done()

    def _set_counted(self, reader: _Reader, size_bytes: int) -> None:
        self._counted_bytes += size_bytes - reader.counted_bytes
        reader.counted_bytes = size_bytes
        self.is_full = self._counted_bytes >= FULL_BYTES
        fullness: Fullness = "full" if self.is_full else "free"
        if self._counted_bytes >= 2 * FULL_BYTES:
            fullness = "overfull"
        if fullness != self._fullness:
            self._fullness = fullness
            self._on_full(fullness)

    def _admit(self, count_max: int) -> None:
        admitted: list[asyncio.Future[None]] = []
        for future, path in self._waiting.items():
            if len(admitted) == count_max:
                break
            if not self.holds_back(path):
                admitted.append(future)
        for future in admitted:
            del self._waiting[future]
            future.set_result(None)

    def _end(self, wire: TcpWire, reader: _Reader) -> None:
        fields = {
            "client": (wire.transport.get_extra_info("peername") or ("",))[0],
            "path": wire.path.decode("latin-1")[:200],
            "because": reader.progress.because(wire.unsent_bytes()),
        }
        self._log("warning", "reader_too_slow", fields)
        wire.reset_at_end(True)
        wire.transport.abort()
        self.forget(wire)
