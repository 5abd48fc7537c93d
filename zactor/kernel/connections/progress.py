"""The rule of progress says when a reader is too slow. Links, streams and all gateways use this one rule.

A reader that stops reading must not hold memory for ever. A limit on the waiting bytes would hit the wrong readers: a
burst is the writer's doing, and even the fastest reader falls behind a burst.

So only the rate counts. While bytes wait, the reader has to take `RATE_MIN` bytes a second, and is ended after falling
`PATIENCE_NS` behind that rate. A reader cannot save up more than `PATIENCE_NS` by being fast.
"""

from __future__ import annotations

RATE_MIN = 16 << 10
"""The bytes a second that a reader has to take.

TCP shows progress in jumps of up to some 400 KiB, which take 25 s at this rate, and so fit into the patience.
"""

PATIENCE_NS = 60_000_000_000
"""The time by which a reader may fall behind `RATE_MIN`."""

SECOND_NS = 1_000_000_000


def reading_time_ns(size_bytes: int) -> int:
    """Return how long the slowest allowed reader takes for so many bytes."""
    return size_bytes * SECOND_NS // RATE_MIN


class ReaderProgress:
    """The progress of one reader, from the moment when bytes begin to wait until no bytes wait.

    `taken_bytes` is any counter that grows by each byte that the reader takes.
    """

    __slots__ = ("_due_ns", "_patience_ns", "_taken_bytes")

    def __init__(self, now_ns: int, taken_bytes: int = 0, patience_ns: int = PATIENCE_NS) -> None:
        self._patience_ns = patience_ns
        self._taken_bytes = taken_bytes
        self._due_ns = now_ns + patience_ns

    def is_too_slow(self, now_ns: int, taken_bytes: int, unseen_bytes: int = 0) -> bool:
        """Note the counter, and return whether the reader has fallen too far behind.

        `unseen_bytes` is what the reader may have taken without the counter showing it, such as a part of a frame.
        """
        if taken_bytes > self._taken_bytes:
            earned_ns = reading_time_ns(taken_bytes - self._taken_bytes)
            self._due_ns = min(self._due_ns + earned_ns, now_ns + self._patience_ns)
            self._taken_bytes = taken_bytes
        return now_ns > self._due_ns + reading_time_ns(unseen_bytes)

    def because(self, waiting_bytes: int) -> str:
        """Return the sentence for the log about a reader that is too slow."""
        rate = f"{RATE_MIN >> 10} KiB/s"
        patience = f"{self._patience_ns / SECOND_NS:g} s"
        return f"it reads less than {rate} and has fallen {patience} behind; {waiting_bytes:,} bytes wait for it"
