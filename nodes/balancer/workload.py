"""Users of a balancer for simulations: half of their requests may be done twice, the others must not."""

from __future__ import annotations

from zactor.errors import Failure, Overloaded
from zactor.judges.workload import Workload
from zactor.message import Ref

from .demo_worker import Job, Order
from .messages import DeadlineExceeded, NoService

CERTAIN = (Overloaded, DeadlineExceeded, NoService)
"""Failures that prove that no worker has done the request."""


class BalancerWorkload(Workload):
    """One user, who makes a request up to `rest_ms` after the last one ended."""

    target: Ref[Job | Order]
    rest_ms: int = 20

    async def run(self) -> None:
        """Make one request after the other, jobs and orders at random."""
        count = 0
        while True:
            count += 1
            number = count << 16 | self.number
            is_job = self.rng.random() < 0.5
            operation = self.invoke("job" if is_job else "order", number)
            try:
                message = Job(number=number) if is_job else Order(number=number)
                self.answered(operation, await self.ask(self.target, message, self.rng.choice((0.2, 5.0))))
            except CERTAIN as error:
                self.failed(operation, error)
            except Failure as error:
                self.unknown(operation, error)
            await self.sleep(self.rng.randrange(self.rest_ms) / 1000)
