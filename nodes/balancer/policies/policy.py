"""The interface of policies. Pure: the time and the random generator are arguments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers

if TYPE_CHECKING:
    from random import Random

PUSHED = 1 << 30
"""An unlimited credit: each request is pushed to a worker at once, and waits in the worker's own queue."""


class Policy:
    """The base class of balancing policies. Override `pick`, and any `on_` method whose event you need.

    The balancer creates an object of the class for each queue, without arguments. Keep state about a worker in
    `worker.cost`. Take time and randomness only from the arguments, so that simulations and replays repeat.

    `credit` is the number of requests that a serial worker (one that handles one request at a time) may have in flight.
    By default there is no limit, so requests wait at the workers. With a small credit, requests wait at the balancer,
    and a slow worker delays only a few of them.

    The balancer does the health checks: `pick` never sees an ejected or drained worker, or a stalled serial worker. No
    method is called for a worker whose weight is 0. Retries and hedged requests bypass `pick`, but not `on_sent`.

    All methods are plain functions. If `pick` raises, or returns neither a worker nor None, its request fails with
    `ActorFailed`. A bug in any method is logged as `policy_failed`, and the balancer goes on.
    """

    credit = PUSHED
    has_keys = False
    """Whether the policy reads `request.key`. The balancer computes the key only then, since hashing takes time."""

    has_runs = False
    """Whether one call of `pick` may assign several consecutive requests (a run); see `run_length`.

    If so, `on_sent` is called only for the first request of a run, and `on_reply` only for some answers of fast
    workers.
    """

    # Only for the policies of this folder.
    _chooses_by_load = False  # a worker that fails fast would attract requests, so such a worker rests (`../pool.py`)
    _is_custom = False  # a user has written the policy, so the balancer never overrides its choice
    _declined_reason = ""  # for errors and the log: why a custom policy may have kept a request from idle workers

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Return the worker for a request, or None (`HOLD`) to keep the request waiting until the next decision.

        `workers` has the workers that are healthy and have a free slot, and is never empty.
        """
        raise NotImplementedError

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Return how many waiting requests go to the worker that was just picked. This is used only with `has_runs`."""
        return 1

    def on_joined(self, worker: PoolWorker) -> None:
        """Called when a worker has joined, or has returned after `on_gone`. Set up `worker.cost` here."""

    def on_sent(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Called when a request was sent to a worker.

        `worker.held` has the worker's unanswered requests, and already includes this one.
        """

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Called when a worker has answered or refused a request, `took_ns` after the request was sent."""

    def on_error(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Called when a request ends at a worker without an answer: it has failed, was cancelled, or was withdrawn.

        Do not use this event to estimate latency. A worker that fails at once would seem to be the fastest.
        """

    def on_gone(self, worker: PoolWorker) -> None:
        """Called when a worker was removed.

        `on_reply` or `on_error` may still follow for the requests that it holds.
        """

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Return the reason why `worker` was just picked, for the debug event `worker_chosen`."""
        return f"it holds {len(worker.held)}"


HOLD = None
"""The result of `pick` that keeps the request waiting at the balancer."""
