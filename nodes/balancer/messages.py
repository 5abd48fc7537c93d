"""Messages of a balancer: the errors of requests that end without an answer, and the requests of operators."""

from __future__ import annotations

import msgspec

from zactor.errors import DeadlineExceeded as DeadlineExceeded
from zactor.errors import Refused
from zactor.errors import WorkerLost as WorkerLost
from zactor.message import Message

_GIL = "a call that keeps the GIL blocks the whole interpreter also from a thread, and needs a subprocess"

_SILENCE_HINTS = {
    None: "; a def handler that blocks so long needs in_thread, or a longer peer_timeout",
    True: f"; a def handler that blocks so long needs in_thread, or a longer peer_timeout; {_GIL}",
    False: f"; its handler is async, so see the log of the worker: {_GIL} or a longer peer_timeout",
}


def lost(worker: str, because: object, *, is_blocking: bool | None = None) -> WorkerLost:
    """Make the error of a request that a worker may have begun. `is_blocking`: whether its handler is a `def`."""
    hint = _SILENCE_HINTS[is_blocking]
    return WorkerLost(
        f"{worker} is gone, and may have begun it: {because}{hint * (' was silent for ' in str(because))}"
    )


class NoService(Refused):
    """No worker offers this service."""


class WorkerStatus(msgspec.Struct, frozen=True):
    """The state of a worker. `held`: requests that it has not answered, of at most `credit` (0: any number).

    `rate`: answers in the last second. `execution_ns`: how long one takes there. `latencies`: a histogram, in which
    bucket `n` counts answers under 2 ** n µs (1.024 µs, to be exact). `left`: how many of `held` have ended,
    while their threads go on.
    """

    name: str
    state: str
    service: str = ""
    held: int = 0
    credit: int = 0
    answered: int = 0
    errors: int = 0
    rate: float = 0.0
    execution_ns: int = 0
    latencies: tuple[int, ...] = ()
    left: int = 0


class BalancerReport(msgspec.Struct, frozen=True):
    """The state of a balancer. `waiting`: requests that no worker has; `strangers`: messages not understood."""

    policy: str
    waiting: int
    answered: int
    refused: int
    strangers: int
    workers: tuple[WorkerStatus, ...]


class Status(Message[BalancerReport], idempotent=True):
    """Asks for the state of the balancer and its workers."""


class Drain(Message[None], idempotent=True):
    """Stop sending requests to a worker; with `is_draining=False`, resume. Answered when the worker holds none.

    A drain outlives restarts of the balancer, and ends when the worker is restarted. Raises `Refused` for a worker
    that is unknown or away, and if the drain ends before the worker holds no request.
    """

    worker: str
    is_draining: bool = True
