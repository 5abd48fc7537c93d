"""The window of a bulk lane: the number of bytes that may be in flight, unacknowledged.

No fixed size fits. A small window leaves a long route idle: 768 KiB for each round trip of 40 ms are 19 MB/s. A large
window fills the buffers of a short route, and small messages wait behind the bulk.

So the window has two parts. Three blocks keep two processes busy: one block is written, one read, one acknowledged. The
second part is the bytes that the route carries in a round trip. That part grows until round trips get longer, which
shows that the route is full.
"""

from __future__ import annotations

from zactor.kernel.formats.wire import FRAME_BYTES

WINDOW_FRAMES = 64
"""Most frames in flight on one lane, of any size."""

BLOCKS_BYTES = 768 << 10
"""Three blocks of 256 KiB. More in the system's buffers delays small messages (see tests/bench), and is hardly
faster."""

WINDOW_BYTES_MAX = WINDOW_FRAMES * FRAME_BYTES
"""16 MiB, which each side may have to hold for each other process: 400 MB/s at 40 ms."""

NEAR_NS = 2_000_000
"""The part of a round trip that three blocks cover, at 390 MB/s. Within an idle computer, no trip takes longer."""

SLACK = 4
"""A route counts as full when a round trip exceeds the shortest by 1/SLACK. Less may be due to busy processes."""

EASE = 16
"""The window shrinks by at most 1/EASE at a time, since one late acknowledgement says little."""

ROUTE_NS = 30_000_000_000
"""After this time the window starts small again. A route that has become longer looks just like a full route."""


class Window:
    """Measures the round trip of one frame at a time, and sets how many `bytes` may be in flight."""

    __slots__ = ("_began_ns", "_frame", "_in_flight", "_near_ns", "_sent_ns", "_shortest_ns", "bytes")

    def __init__(self, first_bytes: int = BLOCKS_BYTES) -> None:
        self.bytes = first_bytes
        self._frame = 0  # the frame that is measured now; 0: none
        self._sent_ns = 0
        self._in_flight = 0  # the most bytes since that frame was sent
        self._shortest_ns = 0  # shortest round trip since the window began; 0: none was measured
        self._near_ns = 0  # the part of it that is not due to distance
        self._began_ns = 0

    def sent(self, frame: int, in_flight: int, now_ns: int) -> None:
        """Note that a frame was sent, with so many bytes in flight."""
        if not self._frame:
            self._frame = frame
            self._in_flight = in_flight
            self._sent_ns = now_ns
        elif in_flight > self._in_flight:
            self._in_flight = in_flight

    def acknowledged(self, frame: int, now_ns: int) -> None:
        """Note that all frames up to this one have arrived."""
        if not 0 < self._frame <= frame:
            return
        self._frame = 0
        trip_ns = max(1, now_ns - self._sent_ns)
        if not self._began_ns:  # the very first frame waits until its connection is open
            self._began_ns = now_ns
            return
        if not self._shortest_ns:
            self._shortest_ns = trip_ns
            self._began_ns = now_ns
            self._near_ns = NEAR_NS * max(self._in_flight, BLOCKS_BYTES) // BLOCKS_BYTES
        elif self.bytes > BLOCKS_BYTES and now_ns - self._began_ns > ROUTE_NS:
            self.bytes = BLOCKS_BYTES
            self._shortest_ns = 0
            return
        self._shortest_ns = min(self._shortest_ns, trip_ns)
        self._follow(trip_ns)

    def _follow(self, trip_ns: int) -> None:
        """Set the window to three blocks, plus the measured rate times the delay of the route."""
        distance_ns = max(0, self._shortest_ns - self._near_ns)
        distance_ns += distance_ns // SLACK
        wanted = min(BLOCKS_BYTES + self._in_flight * distance_ns // trip_ns, WINDOW_BYTES_MAX)
        if wanted > self.bytes:
            self.bytes = wanted
        elif self._in_flight >= self.bytes:  # else there was nothing more to send
            self.bytes = max(wanted, self.bytes - self.bytes // EASE)
