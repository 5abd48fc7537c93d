"""Chains of file servers: each server forwards a request to the next one, and names it in the error if it fails.

Time is shared out from behind: each server gives those behind it less than it has itself, so the one next to a dead
server notices first, and names it. Frames for one server that are in flight at a time are bounded, since an
outbox that is full would break a chain in which nobody failed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable
from typing import Any

import msgspec

from zactor.actor import Actor, Down, Up
from zactor.errors import Failure
from zactor.message import Envelope, Ref

from ..messages import Chain, ChainBroken

STEP_TIMEOUT_S = 20.0
"""Seconds that each further server in the chain may take. A dead one is noticed sooner."""

FIRST_TIMEOUT_S = 5.0
"""The same for a server that has never answered and may be down: messages wait for it, and no error would tell."""

SHARE = 0.8
"""The share of the remaining time that the further servers in the chain may take."""

UNDER_WAY_MAX = 8 << 20
"""Most bytes in flight to one server: as many as one client has in flight, and half of an outbox."""

RETRY_S = 0.005
"""Seconds between two checks by a write that waits. At 1 GB/s 5 MB are sent in it, less than are in flight."""


class Neighbour(msgspec.Struct, eq=False):
    """This server's knowledge of another one. `down`: why it cannot be asked. `waiting`: writes in the order in which
    they came.
    """

    down: str = ""
    has_answered: bool = False
    in_flight: int = 0
    waiting: deque[object] = msgspec.field(default_factory=deque)

    def has_capacity(self, size: int) -> bool:
        """Whether so many bytes may be sent now. A single frame always may."""
        return not self.in_flight or self.in_flight + size <= UNDER_WAY_MAX


class Chaining:
    """Forwards requests of its actor along a chain."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self._neighbours: dict[str, Neighbour] = {}

    def on_down(self, notice: Down) -> None:
        """Note that a server of a chain is gone."""
        self._neighbours[notice.ref.name].down = notice.reason

    def on_up(self, notice: Up) -> None:
        """Note that a server is there again."""
        self._neighbours[notice.ref.name].down = ""

    def is_open(self, chain: Chain, size: int) -> bool:
        """Return whether so many bytes can be forwarded at once, without waiting."""
        if not chain:
            return True
        neighbour = self._neighbour(chain[0])
        return bool(neighbour.down) or (not neighbour.waiting and neighbour.has_capacity(size))

    async def wait_for_capacity(self, chain: Chain, size: int) -> None:
        """Wait until that is possible, behind all that wait already."""
        neighbour, ticket = self._neighbour(chain[0]), object()
        neighbour.waiting.append(ticket)
        try:
            while not neighbour.down and (neighbour.waiting[0] is not ticket or not neighbour.has_capacity(size)):
                await self._actor.sleep(RETRY_S)
        finally:
            neighbour.waiting.remove(ticket)

    def pass_on(self, chain: Chain, message: Any, envelope: Envelope, size: int = 0) -> Passed:
        """Forward a request to the next server of the chain, if there is one. Await `Passed.done` for the result."""
        if not chain:
            return Passed(None, None, None, 0)
        neighbour = self._neighbour(chain[0])
        if neighbour.down:
            return Passed(chain[0], neighbour, None, 0)
        step_s = STEP_TIMEOUT_S if neighbour.has_answered else FIRST_TIMEOUT_S
        left_s = STEP_TIMEOUT_S * len(chain) if envelope.left_ns is None else envelope.left_ns / 1e9
        timeout_s = min(step_s * len(chain), SHARE * left_s)
        neighbour.in_flight += size
        answer = self._actor.ask(chain[0], msgspec.structs.replace(message, chain=chain[1:]), timeout_s)
        return Passed(chain[0], neighbour, answer, size)

    def _neighbour(self, ref: Ref[Any]) -> Neighbour:
        neighbour = self._neighbours.get(ref.name)
        if neighbour is None:
            neighbour = self._neighbours[ref.name] = Neighbour()
            self._actor.watch(ref)
        return neighbour


class Passed:
    """The request to the further servers in the chain."""

    __slots__ = ("_answer", "_neighbour", "_ref", "_size")

    def __init__(
        self, ref: Ref[Any] | None, neighbour: Neighbour | None, answer: Awaitable[None] | None, size: int
    ) -> None:
        self._ref = ref
        self._neighbour = neighbour
        self._answer = answer
        self._size = size

    async def done(self) -> None:
        """Wait until all of them are done. Raises `ChainBroken`, which begins with the name of the failed server."""
        if self._neighbour is None or self._ref is None:
            return
        if self._answer is None:
            raise ChainBroken(f"{self._ref.name}: it is down: {self._neighbour.down}")
        try:
            await self._answer
            self._neighbour.has_answered = True
        except ChainBroken:
            raise  # it names the failed server
        except Failure as error:
            raise ChainBroken(f"{self._ref.name}: {type(error).__name__}: {error}") from error

    def settle(self) -> None:
        """Note that the request is no longer in flight."""
        if self._neighbour is not None:
            self._neighbour.in_flight -= self._size
            self._size = 0
