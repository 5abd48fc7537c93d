"""The window of bulk follows the round trip. A way here is a rate and a distance; nobody waits for any of it."""

from __future__ import annotations

import random
from collections import deque

import pytest

from zactor.kernel.connections.window import BLOCKS_BYTES, ROUTE_NS, WINDOW_BYTES_MAX, Window
from zactor.kernel.formats.wire import FRAME_BYTES

pytestmark = pytest.mark.costly

MS = 1_000_000
SECOND_NS = 1_000 * MS


class Way:
    """Carries frames one after the other at a rate; each is acknowledged after the distance there and back.

    One in ten is late by up to `late_ms`, and with it those behind it: the other process is busy.
    """

    def __init__(self, rate: int, distance_ns: int, frame_bytes: int = FRAME_BYTES, late_ms: int = 0) -> None:
        self.window = Window()
        self.rate = rate
        self.distance_ns = distance_ns
        self._frame_bytes = frame_bytes
        self._late_ms = late_ms
        self._chance = random.Random(1)
        self._now_ns = self._free_ns = self._frame = 0
        self._arrivals: deque[tuple[int, int]] = deque()  # when each frame is acknowledged
        self.waiting_bytes_max = 0  # before the way

    def carry(self, span_ns: int, count: int = 1 << 60) -> int:
        """Send for so long, or so many frames, whatever the window lets out. Returns the bytes a second that came."""
        until_ns, before, left = self._now_ns + span_ns, self._frame, count
        while self._now_ns < until_ns:
            while left and len(self._arrivals) * self._frame_bytes < self.window.bytes:
                left -= 1
                self._frame += 1
                self._free_ns = max(self._free_ns, self._now_ns) + self._frame_bytes * SECOND_NS // self.rate
                late_ns = self._chance.randint(0, self._late_ms) * MS if self._chance.random() < 0.1 else 0
                last_ns = self._arrivals[-1][0] if self._arrivals else 0
                self._arrivals.append((max(last_ns, self._free_ns + self.distance_ns + late_ns), self._frame))
                self.window.sent(self._frame, len(self._arrivals) * self._frame_bytes, self._now_ns)
                self.waiting_bytes_max = max(
                    self.waiting_bytes_max, (self._free_ns - self._now_ns) * self.rate // SECOND_NS
                )
            if not self._arrivals:
                self._now_ns = until_ns
                break
            self._now_ns, frame = self._arrivals.popleft()
            self.window.acknowledged(frame, self._now_ns)
        return (self._frame - before) * self._frame_bytes * SECOND_NS // span_ns


@pytest.mark.parametrize("distance_ms", [5, 40, 100])
@pytest.mark.parametrize("rate", [10_000_000, 100_000_000])
def test_a_long_way_carries_what_it_does_without_the_distance(rate: int, distance_ms: int) -> None:
    way = Way(rate, distance_ms * MS)
    assert way.carry(60 * SECOND_NS) > 0.95 * rate


def test_a_process_that_is_busy_now_and_then_does_not_leave_a_long_way_empty() -> None:
    way = Way(100_000_000, 40 * MS, late_ms=20)

    assert way.carry(30 * SECOND_NS) > 0.95 * way.rate


def test_on_one_computer_the_window_stays_as_small_as_it_is() -> None:
    way = Way(800_000_000, MS // 2)
    way.carry(20 * SECOND_NS)

    assert way.window.bytes == BLOCKS_BYTES


@pytest.mark.parametrize("distance_ms", [5, 40, 100])
def test_little_waits_before_a_full_way_and_it_does_not_grow(distance_ms: int) -> None:
    way = Way(50_000_000, distance_ms * MS)
    way.carry(100 * SECOND_NS)

    held_bytes = way.rate * way.distance_ns // SECOND_NS
    assert way.waiting_bytes_max <= 4 * BLOCKS_BYTES + held_bytes // 2


def test_the_window_has_a_bound() -> None:
    way = Way(10_000_000_000, 300 * MS)
    way.carry(60 * SECOND_NS)

    assert way.window.bytes == WINDOW_BYTES_MAX


def test_a_way_that_becomes_longer_is_measured_again() -> None:
    way = Way(100_000_000, 10 * MS)
    way.carry(SECOND_NS)
    way.distance_ns = 80 * MS
    way.carry(ROUTE_NS + 2 * SECOND_NS)

    assert way.carry(10 * SECOND_NS) > 0.95 * way.rate


def test_who_has_little_to_send_for_a_while_keeps_the_window() -> None:
    way = Way(100_000_000, 40 * MS)
    way.carry(SECOND_NS)
    before = way.window.bytes
    for _ in range(100):
        way.carry(50 * MS, count=1)

    assert way.window.bytes >= before


@pytest.mark.parametrize("frame_bytes", [64 << 10, 4 << 20])
def test_frames_of_any_size_fill_a_long_way(frame_bytes: int) -> None:
    way = Way(100_000_000, 40 * MS, frame_bytes)
    way.carry(2 * SECOND_NS)

    assert way.carry(10 * SECOND_NS) > 0.95 * way.rate
