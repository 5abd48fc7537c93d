"""Tells the stored clocks that a test shares with its actors from those that only the test reads.

A test that looks into an actor's cache needs the actor's time. But a test also has clocks of its own, with which it
waits for a thread, measures a function, or dates a token. Simulated time stands still meanwhile, and lies in 2023. So
the real time between two readings of its own counts as a wait, and a wall clock of its own stays real.

A monotonic clock cannot stay real, since the test may give the object to an actor later.
"""

from __future__ import annotations

import weakref
from types import FrameType

from zactor.sim.guards.lasting_objects import self_in

WAIT_NS_MIN = 1_000_000
"""A shorter time between two readings is no wait. So a test that does not wait gives its actors the same times."""


class ClockReaders:
    """The readers of stored clocks in one run. A reader is the object whose method reads, or else the function."""

    def __init__(self) -> None:
        self._of_actors: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()
        self._simulated_ns = -1  # at the last reading of the test's own
        self._real_ns = 0

    def note_actor(self, frame: FrameType) -> None:
        """Note that an actor reads a clock in this frame."""
        reader = _reader_in(frame)
        self._of_actors[id(reader)] = reader

    def is_shared(self, frame: FrameType) -> bool:
        """Return whether an actor has used the reader of this frame."""
        return id(_reader_in(frame)) in self._of_actors

    def waited_ns(self, simulated_ns: int, real_ns: int) -> int:
        """Note a reading of the test's own. Return the real time since the last one, unless other time has passed."""
        span_ns = real_ns - self._real_ns
        if simulated_ns != self._simulated_ns or span_ns < WAIT_NS_MIN:
            span_ns = 0
        self._simulated_ns = simulated_ns + span_ns
        self._real_ns = real_ns
        return span_ns


def _reader_in(frame: FrameType) -> object:
    owner = self_in(frame)
    if owner is None:
        return frame.f_code
    return owner if type(owner).__weakrefoffset__ else type(owner)
