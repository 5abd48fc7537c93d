"""A policy with the bugs that users write, for `balancer-slips-trial.yaml`."""

from random import Random
from typing import Any

from nodes.balancer import Policy, PoolWorker, Request, Workers


class Careless(Policy):
    """Picks the worker with the fewest requests, and gets some requests wrong."""

    credit = 2

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> Any:  # noqa: ARG002
        """Raise, return a name, or return nothing, each for one request in about a hundred."""
        best = min(workers, key=lambda worker: len(worker.held))
        if request.number % 97 == 0:
            raise KeyError(request.number)
        if request.number % 101 == 0:
            return best.name
        return None if request.number % 103 == 0 else best

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:  # noqa: ARG002
        """Divide by zero for each fiftieth answer of a worker."""
        worker.cost = took_ns / (worker.answered % 50)
