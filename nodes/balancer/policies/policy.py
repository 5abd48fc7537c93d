"""The interface of policies. Pure: the time and the random generator are arguments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers

if TYPE_CHECKING:
    from random import Random

PUSHED = 1 << 30
"""An unlimited credit: each request is pushed to a worker at once, and waits in the worker's own queue."""


class Policy:
    """The base class of balancing policies, which choose a worker for each request.

    Override `pick`. To learn about events, such as a worker's answer, also override the matching `on_` methods.

    The balancer creates one instance of your class for each queue, without arguments. The attribute `worker.cost` is
    reserved for your policy: store any data about the worker there. For the time and for random numbers, use only the
    arguments `now_ns` and `rng`, so that simulations and replays are reproducible.

    A *serial* worker handles one request at a time, and further requests wait in its mailbox. Set the class attribute
    `credit` to limit how many unanswered requests such a worker may have; by default there is no limit. With a small
    `credit`, most requests wait at the balancer, so few of them get stuck behind a slow worker.

    You need not check the health of workers. The balancer does not offer these workers to `pick`:

    - A worker that the balancer or an operator has taken out of service.
    - A serial worker whose current request is taking far longer than usual.
    - A worker that has 0 in the balancer's setting `weights`. The `on_` methods are not called for it either.

    The balancer may send a request again, because the first worker has failed or is slow. In that case it chooses the
    worker itself: it does not call `pick`, but it still calls `on_sent`.

    The methods must not be `async`. If `pick` raises, or returns neither a worker nor None, its request fails with
    `ActorFailed`. A bug in any method is logged as `policy_failed`, and the balancer goes on.
    """

    credit = PUSHED
    has_keys = False
    """Set this to True if the policy reads `request.key`. Otherwise the balancer saves time by not computing it."""

    has_runs = False
    """Set this to True to let one call of `pick` choose the worker for several consecutive requests.

    Such a series of requests is called a run, and `run_length` decides how long it is. The policy then gets fewer
    events: `on_sent` is called only for the first request of each run, and `on_reply` is skipped for some of the
    answers of fast workers.
    """

    # Only for the policies of this folder.
    _chooses_by_load = False  # a worker that fails fast would attract requests, so such a worker rests (`../pool.py`)
    _is_weighted = False  # the policy follows the setting `weights`
    _has_own_choice = False  # a user has written `pick` or `weight`, so no estimate overrules a pick
    _is_custom = False  # a user has written the policy
    _declined_reason = ""  # for errors and the log: why a custom policy may have kept a request from idle workers

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Choose one of `workers` to handle `request`, and return that worker.

        Return None (also named `HOLD`) to leave the request in the queue. The balancer then asks again later.

        `workers` contains only healthy workers with a free slot. It is never empty.
        """
        raise NotImplementedError

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Return how many waiting requests to send to `worker`, which `pick` has just returned.

        Override this method to send several requests with one call of `pick`. Also set the class attribute `has_runs`
        to True, or the balancer will not call this method.
        """
        return 1

    def on_joined(self, worker: PoolWorker) -> None:
        """Called when a new worker has joined, or a removed worker has come back.

        If your policy keeps data about each worker, store the initial value in `worker.cost` here.
        """

    def on_sent(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Called when a request was sent to a worker.

        The request is already in `worker.held`, the dict of the worker's unanswered requests.
        """

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Called when a worker has answered or refused a request. `took_ns` is the time since the request was sent."""

    def on_error(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Called when a request to `worker` ends without an answer: it failed, or was cancelled or withdrawn.

        Do not use this event to estimate latency. A worker that fails at once would seem to be the fastest.
        """

    def on_gone(self, worker: PoolWorker) -> None:
        """Called when a worker was removed.

        If the worker still has unanswered requests, `on_reply` or `on_error` may be called for them later.
        """

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Return a text that explains why `pick` has just chosen `worker`.

        The balancer logs this text in the debug event `worker_chosen`.
        """
        return f"it holds {len(worker.held)}"


HOLD = None
"""The result of `pick` that keeps the request waiting at the balancer."""
