"""The workers and the users of balancer-lesson.yaml, and a last client that prints how the requests were spread."""

from __future__ import annotations

from zactor import Actor, Duration, Failure, Message, Ref, Refs, Workload, on

PAUSE_S = 0.8
"""The longest pause of a user between an answer and the next request."""


class Request(Message[str]):
    """A piece of work. The answer is the name of the worker that has done it."""


class CountRequests(Message[int]):
    """Asks a worker how many requests it has done."""


class Worker(Actor):
    """Does one request at a time, and needs the time `takes` for each."""

    takes: Duration

    def on_start(self) -> None:
        self.done = 0

    @on
    async def request(self, _message: Request) -> str:
        await self.sleep(self.takes / 1e9)
        self.done += 1
        return self.ref.name

    @on
    def count_requests(self, _message: CountRequests) -> int:
        return self.done


class User(Workload):
    """Sends a request, waits for the answer, pauses, and begins again. The simulator times each recorded operation."""

    pool: Ref[Request]

    last_client = "./balancer_lesson.py:Report"

    async def run(self) -> None:
        while True:
            await self.sleep(self.rng.uniform(0, PAUSE_S))
            operation = self.invoke("request")
            try:
                self.answered(operation, await self.ask(self.pool, Request(), timeout_s=30.0))
            except Failure as failure:
                self.unknown(operation, failure)


class Report(Workload):
    """Runs when the users have gone, and prints the number of requests that each worker has done."""

    workers: Refs[CountRequests]

    async def run(self) -> None:
        counts = {worker.name: await self.ask(worker, CountRequests(), timeout_s=30.0) for worker in self.workers}
        total = max(1, sum(counts.values()))  # faults may have let no request through
        shares = [f"{name} {count} ({100 * count / total:.0f} %)" for name, count in counts.items()]
        print("requests:", ", ".join(shares))
