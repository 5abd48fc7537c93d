"""Workers, callers and a judge for the trials in which a balancer has to use its good workers well.

No request is lost when a balancer feeds a failing worker, or sends requests that are nearly overdue. So invariants of
single requests see neither fault. Here the last client measures which share of its calls is answered, after all faults
are over. The judge compares that share with what the good workers could have done.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from zactor import Actor, ActorFailed, Failure, Message, Ref, Refused, Supervision, Unhandled, Workload, on

TAKES_S = 0.1
"""The time that a good worker takes for a request, give or take a tenth."""

RATE = 14
"""Calls a second: 70 % of what two good workers can do."""

TIMEOUT_S = 0.5

BAD_INPUT = "no such number"

ANSWERED_SHARE = 0.8
"""The least share that must be answered of the calls that the good workers could have done."""


class Job(Message[str], idempotent=True):
    number: int


class Order(Message[str]):
    number: int


class GoodWorker(Actor):
    """Answers each request, one after the other."""

    @on
    async def work(self, message: Job | Order) -> str:
        await self.sleep(TAKES_S * self.rng.uniform(0.9, 1.1))
        return str(message.number)


class StrictWorker(GoodWorker):
    """Rightly refuses runs of requests, as each other worker does. Its first request takes `first_s` longer."""

    first_s: float = 0.0

    @on
    async def work(self, message: Job | Order) -> str:
        if message.number % 40 < 4:
            raise Refused(BAD_INPUT)
        first_s, self.first_s = self.first_s, 0.0
        await self.sleep(first_s + TAKES_S)
        return str(message.number)


class RestartingWorker(Actor):
    """Raises at each request, and is restarted each time."""

    @on
    def work(self, message: Job | Order) -> str:
        raise ConnectionError(f"its database is away for {message.number}")


class FailingWorker(Actor):
    """Fails each request, in a way that it draws when it starts."""

    supervision = Supervision(directives=((ConnectionError, "resume"),))

    def on_start(self) -> None:
        self.way = self.rng.choice(("error", "refusal", "silence"))
        self.log.info(f"fails_by_{self.way}")

    @on
    async def work(self, message: Job | Order) -> str:
        if self.way == "refusal":
            raise Refused(str(message.number))
        if self.way == "silence":
            await self.sleep(10)
        raise ConnectionError("its database is away")


class Callers(Workload):
    """Makes one request after the other, while there are faults."""

    target: Ref[Job | Order]

    last_client = "./crowd.py:Crowd"

    async def run(self) -> None:
        while True:
            kind = self.rng.choice((Job, Order))
            operation = self.invoke(kind.__name__.lower())
            try:
                self.answered(operation, await self.ask(self.target, kind(number=operation), self.rng.choice((0.2, 5))))
            except (ActorFailed, Refused, Unhandled) as error:  # a worker has responded, and the judge comes later
                self.answered(operation, type(error).__name__)
            except Failure as error:
                self.unknown(operation, error)
            await self.sleep(self.rng.uniform(0, 0.2))


class Crowd(Workload):
    """Calls at a steady rate, whether or not earlier calls are answered. Logs how many calls get an answer."""

    target: Ref[Order]

    async def run(self) -> None:
        """Measure callers that try once. Then cause an overload, and measure callers that try three times."""
        self.calls = 0
        await self._call_for(3, RATE, tries=1)
        await self._measure("callers that try once", tries=1)
        await self._call_for(2, 3 * RATE, tries=3)
        await self._call_for(3, RATE, tries=3)
        await self._measure("callers that try three times, 3 s after an overload", tries=3)

    async def _measure(self, who: str, tries: int, seconds: int = 5) -> None:
        answers = await self._call_for(seconds, RATE, tries)
        await self._call_for(2, RATE, tries)  # the last of the measured calls end
        self.log.info("calls_measured", who=who, seconds=seconds, calls=seconds * RATE, answered=len(answers))
        await self._call_for(1, 1, tries)  # a judge is asked when a node has worked

    async def _call_for(self, seconds: int, rate: int, tries: int) -> list[str]:
        """Begin calls for some seconds. Return the list to which their answers are added."""
        answers: list[str] = []
        for _ in range(seconds * rate):
            self._try(answers, tries)
            await self.sleep(1 / rate)
        return answers

    def _try(self, answers: list[str], tries: int) -> None:
        self.calls += 1
        ask = self.ask(self.target, Order(number=self.calls), TIMEOUT_S)
        self.then(ask, partial(self._on_outcome, answers, tries))

    def _on_outcome(self, answers: list[str], tries: int, answer: Any, error: Exception | None) -> None:
        if error is None or BAD_INPUT in str(error):
            answers.append(answer)
        elif tries > 1:
            self._try(answers, tries - 1)


class GoodWorkersAreUsed:
    """Most of the calls that the good workers could have done are answered."""

    def __init__(self) -> None:
        self._measured: list[Mapping[str, Any]] = []

    def hear(self, log: tuple[int, str, str, str, Mapping[str, Any]]) -> None:
        _, _, _, event, fields = log
        if event == "calls_measured":
            self._measured.append(fields)

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        while self._measured:
            found = self._measured.pop()
            good_count = len([actor for actor in actors.values() if isinstance(actor, GoodWorker)])
            possible = min(found["calls"], int(good_count * found["seconds"] / TAKES_S))
            if found["answered"] < ANSWERED_SHARE * possible:
                counts = f"{found['answered']} of {found['calls']} calls were answered"
                return f"{found['who']}: {counts}, and {good_count} good workers could have done {possible}"
        return None
