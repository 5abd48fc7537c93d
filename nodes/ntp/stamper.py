"""Timestamps in the order of events, from processes that do not talk to each other (Corbett et al. 2012, 4.1.2).

A timestamp that is requested after another one was given is later, whichever processes give them. A stamper waits until
its timestamp is over everywhere: so the better the clocks, the faster this is.
"""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.message import Message


class Stamp(Message[int]):
    """Ask for a timestamp: nanoseconds since 1970."""


class Stamper(Actor):
    """Gives timestamps. It needs `clock` in the topology, or it never answers."""

    @on(interleave=True)
    async def stamp(self, message: Stamp) -> int:  # noqa: ARG002 - it has no fields
        """Return a time that is later than all earlier stamps, once it is over everywhere."""
        await self.clock.commit_wait(0)  # until anything is known
        time_ns = self.clock.now().latest
        await self.clock.commit_wait(time_ns)
        return time_ns
