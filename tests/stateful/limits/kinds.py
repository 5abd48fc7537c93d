"""Workers of each shape whose steps have a limit, and the outside world that notes their calls."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable
from typing import NamedTuple

from zactor import Actor, Attempt, Limit, Message, RetryAfter, Workflow, on


class Visit(NamedTuple):
    name: str
    began_s: float
    ended_s: float


class Outside:
    def __init__(self) -> None:
        self.visits: list[Visit] = []
        self.now_s: Callable[[], float] = time.monotonic

    def names(self) -> list[str]:
        return [each.name for each in self.visits]

    def peak(self, prefix: str = "") -> int:
        own = [each for each in self.visits if each.name.startswith(prefix)]
        return max(sum(other.began_s <= each.began_s < other.ended_s for other in own) for each in own)

    def gaps_s(self, prefix: str = "") -> list[float]:
        times = [each.began_s for each in self.visits if each.name.startswith(prefix)]
        return [later - earlier for earlier, later in itertools.pairwise(times)]


outside = Outside()


def visit(name: str, takes_s: float, failures: int, attempt: Attempt, hold_s: float = 0.0) -> str:
    now_s = outside.now_s()
    outside.visits.append(Visit(name, now_s, now_s + takes_s))
    time.sleep(takes_s)
    if attempt.number <= failures:
        raise RetryAfter(hold_s, hold_key=True) if hold_s else ConnectionError(name)
    return name


class Job(Message[None]):
    name: str
    tenant: str = ""
    priority: int = 0
    takes_s: float = 0.0
    failures: int = 0
    timeout_s: float = 600.0
    is_limited: bool = True
    hold_s: float = 0.0


class Visited(Message[None]):
    result: str = ""
    error: str = ""


def options_of(crm: Limit, job: Job) -> dict:
    limit = {"limit": crm(job.tenant, priority=job.priority)} if job.is_limited else {}
    hold = {"hold_s": job.hold_s} if job.hold_s else {}
    return {"retries": job.failures, "pause_s": 0.1, "timeout_s": job.timeout_s, **limit, **hold}


class Enrich(Workflow):
    crm: Limit
    thread_pool_size: int = 0

    async def run(self, job: Job) -> str:
        return await self.step(visit, job.name, job.takes_s, job.failures, **options_of(self.crm, job))


class Worker(Actor, durable=True):
    crm: Limit
    thread_pool_size: int = 0

    @on
    def work(self, job: Job) -> None:
        self.step(visit, job.name, job.takes_s, job.failures, then=Visited, **options_of(self.crm, job))

    @on
    def visited(self, message: Visited) -> None:
        self.log.info("visited", result=message.result, error=message.error)


class Workers(Worker, keyed=True):
    pass
