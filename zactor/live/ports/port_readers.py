"""Finds the programs at a paced port that are behind with reading, or that read too slowly. Pure.

libzmq keeps the unsent messages, and does not say how many bytes wait for one connection. So now and then a message is
a *mark*: libzmq reports when it has written the mark, and so all earlier messages. The bounds and the rule of progress
are the same as for links (`zactor.kernel.delivery.backlogs`).

With keys, libzmq reports a mark when it has encrypted the mark, which may be minutes before a slow link has carried it.
So a reader is too slow only if the bytes that TCP has delivered say so, too.

The port sends the marks, and calls `PortReaders.look` from time to time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

from zactor.kernel.connections.progress import ReaderProgress
from zactor.kernel.delivery.backlogs import BEHIND_BYTES, FULL_BYTES, SHARE_BYTES

MARK_BYTES = 256 << 10
"""A message becomes a mark when this many bytes were sent to its connection since the last mark."""

MESSAGE_BYTES = 256
"""Bytes that a waiting message takes in libzmq besides its frames."""

OVERFULL_BYTES = 256 << 20
"""Beyond this many waiting bytes the port reads no requests, since even their refusals would pile up."""


class WrittenFlag(Protocol):
    """Tells whether libzmq has written a message."""

    @property
    def done(self) -> bool:
        """Whether libzmq no longer has the message."""


class _Mark(NamedTuple):
    """A message whose writing libzmq reports by `flag`. `size_bytes` counts it, and all since the last such message."""

    flag: WrittenFlag
    size_bytes: int


class _Reader:
    """The bytes that wait in libzmq for one connection, and the connection's progress in reading them."""

    def __init__(self, now_ns: int) -> None:
        self.marks: deque[_Mark] = deque()
        self.waiting_bytes = 0
        self.taken_bytes = 0
        self.progress = ReaderProgress(now_ns)
        self._delivery = ReaderProgress(now_ns)

    def count(self) -> None:
        """Move the bytes that libzmq has written from `waiting_bytes` to `taken_bytes`."""
        while self.marks and self.marks[0].flag.done:
            size_bytes = self.marks.popleft().size_bytes
            self.waiting_bytes -= size_bytes
            self.taken_bytes += size_bytes

    def is_too_slow(self, now_ns: int, delivered_bytes: int) -> bool:
        """Return whether both the marks and TCP's counter break the rule of progress. Both are noted at each call."""
        is_late_by_marks = self.progress.is_too_slow(now_ns, self.taken_bytes, self.marks[0].size_bytes)
        is_late_by_tcp = self._delivery.is_too_slow(now_ns, delivered_bytes)
        return is_late_by_marks and is_late_by_tcp


class PortReaders:
    """Counts the unsent bytes of each connection of one port. `look` updates the results.

    `behind` names the connections that should get no further answers. With `is_full`, no connection should.
    `delivered_bytes(name)` returns the bytes that a connection has brought to the reader's system, or 0 without TCP.
    """

    def __init__(self, delivered_bytes: Callable[[bytes], int] = lambda _name: 0) -> None:
        self._delivered_bytes = delivered_bytes
        self.behind: frozenset[bytes] = frozenset()
        self.is_full = False
        self.waiting_bytes = 0
        self._readers: dict[bytes, _Reader] = {}

    @property
    def is_overfull(self) -> bool:
        """Whether the port should read no requests."""
        return self.waiting_bytes > OVERFULL_BYTES

    def mark(self, name: bytes, flag: WrittenFlag, size_bytes: int, now_ns: int) -> None:
        """Count `size_bytes` as waiting for a connection, until `flag` says that libzmq has written them."""
        reader = self._readers.get(name)
        if reader is None:
            reader = self._readers[name] = _Reader(now_ns)
        reader.marks.append(_Mark(flag, size_bytes))
        reader.waiting_bytes += size_bytes

    def forget(self, name: bytes) -> None:
        """Forget a connection that has ended."""
        self._readers.pop(name, None)

    def look(self, now_ns: int) -> dict[bytes, str]:
        """Count again. Forget and return the connections that read too slowly, each with the sentence for the log."""
        too_slow = {}
        for name, reader in list(self._readers.items()):
            reader.count()
            if not reader.marks:
                self.forget(name)
            elif reader.is_too_slow(now_ns, self._delivered_bytes(name)):
                too_slow[name] = reader.progress.because(reader.waiting_bytes)
                self.forget(name)
        sizes = {name: reader.waiting_bytes for name, reader in self._readers.items()}
        self.waiting_bytes = sum(sizes.values())
        self.behind = frozenset(name for name, size in sizes.items() if size > self._bound_of(name))
        full_bytes = FULL_BYTES - SHARE_BYTES // 2 if self.is_full else FULL_BYTES
        self.is_full = sum(min(size, SHARE_BYTES) for size in sizes.values()) > full_bytes
        return too_slow

    def _bound_of(self, name: bytes) -> int:
        """Return the bytes beyond which a connection is behind. A connection has caught up at half of the bound."""
        return BEHIND_BYTES // 2 if name in self.behind else BEHIND_BYTES
