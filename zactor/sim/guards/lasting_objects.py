"""Keeps the time of an object that outlives a run, such as a global rate limiter, from jumping back.

Each run starts its clocks again, or a seed would not repeat. So a global object keeps the real clock of its class.
That fails if the object also reads a simulated clock, as in a default argument, or if a test reads one through it.
Such an object is *followed*: in each later run, its clocks are ahead by the time that was simulated meanwhile.

No other object is followed, since an actor may compare its readings with those of an object of the present run.
"""

from __future__ import annotations

import weakref
from types import FrameType


class LastingObjects:
    """The global objects, and the followed objects, by their ids. It keeps none of them alive."""

    def __init__(self) -> None:
        self.of_imports: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()
        self.simulated_ns = 0
        """The sum of the times of all runs that have ended."""
        self._followed_at_ns: dict[int, int] = {}

    def follow(self, owner: object) -> None:
        """Let the clocks of an object go on in later runs, if it allows weak references."""
        if type(owner).__weakrefoffset__ and not self.is_followed(owner):
            self._followed_at_ns[id(owner)] = self.simulated_ns
            weakref.finalize(owner, self._followed_at_ns.pop, id(owner))

    def is_followed(self, owner: object) -> bool:
        """Return whether the clocks of an object go on from run to run."""
        return id(owner) in self._followed_at_ns

    def ahead_ns(self, owner: object) -> int:
        """Return how far the clocks of an object are ahead of those of the present run."""
        return self.simulated_ns - self._followed_at_ns.get(id(owner), self.simulated_ns)


def self_in(frame: FrameType) -> object:
    """Return the object whose method runs in a frame, or None."""
    return frame.f_locals.get("self") if frame.f_code.co_varnames[:1] == ("self",) else None
