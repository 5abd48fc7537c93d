"""Steps that ask each sort of node, and those nodes."""

from __future__ import annotations

from zactor import Actor, Attempt, Message, Ref, Refused, Workflow, on


class Add(Message[int]):
    count: int = 1


class Go(Message[None]):
    node: str
    is_async: bool = True
    count: int = 1
    has_key: bool = True


class Counter(Actor):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        if message.count < 0:
            raise Refused("no")
        self.total += message.count
        return self.total


class DurableCounter(Counter, durable=True):
    pass


class Counters(Counter, durable=True, keyed=True):
    pass


def add(go: Go, attempt: Attempt) -> int:
    return _second_time(attempt, attempt.ask(go.node, Add(count=go.count), 30, idempotency_key=attempt.key))


async def add_async(go: Go, attempt: Attempt) -> int:
    key = attempt.key if go.has_key else None
    return _second_time(attempt, await attempt.ask_async(Ref(go.node), Add(count=go.count), 30, idempotency_key=key))


def _second_time(attempt: Attempt, total: int) -> int:
    if attempt.number == 1:
        raise ConnectionError("after the ask")
    return total


class Adding(Workflow):
    async def run(self, go: Go) -> int:
        return await self.step(add_async if go.is_async else add, go, retries=1, pause_s=0.01)
