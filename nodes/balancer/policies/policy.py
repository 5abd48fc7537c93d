"""The interface of policies. Pure: the time and the random generator are arguments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers

if TYPE_CHECKING:
    from random import Random

PUSHED = 1 << 30
"""The credit of a worker that is sent every request at once: its own queue is where they wait."""


class Policy:
    """Picks a worker. Subclass it, and override what you need.

    `workers` has those that may be picked now, at least one. Return None (`HOLD`) to keep the request until something
    has changed. `credit`: how many requests a worker may hold. No method is called for a worker whose weight is 0.

    All methods are plain functions. If `pick` raises or returns anything else, its request fails with `ActorFailed`.
    A bug in any method is logged as `policy_failed`, and the balancer goes on.
    """

    credit = PUSHED
    has_keys = False
    """Whether the policy uses `request.key`, which takes time to find."""

    has_runs = False
    """Whether one `pick` may stand for several requests; see `run_length`. Then `on_sent` sees only the first of them,
    and `on_reply` only some answers of fast workers."""

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker for a request."""
        raise NotImplementedError

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Return how many waiting requests go to the worker that was just picked, if the policy `has_runs`."""
        return 1

    def on_joined(self, worker: PoolWorker) -> None:
        """Note that a worker was added."""

    def on_sent(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Note that a worker was sent a request."""

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Note that a worker has answered a request, `took_ns` after it was sent."""

    def on_error(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Note that a worker has failed at a request. Its time says nothing about how fast the worker is."""

    def on_gone(self, worker: PoolWorker) -> None:
        """Note that a worker was removed."""

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Explain for the log why that worker was just picked."""
        return f"it holds {len(worker.held)}"


HOLD = None
"""The value of `pick` for no worker now: the request waits."""
