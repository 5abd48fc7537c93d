"""The workflow and the entity of the group `feed`. The peer is `tests/bench/peers/feed_app.py`."""

import asyncio
import time

from zactor import Actor, Attempt, Message, Workflow, on


class Generate(Message[None]):
    count: int
    pause_s: float
    phase_s: float


class Token(Message[None]):
    number: int
    text: str
    at_ns: int


async def generate(order: Generate, attempt: Attempt) -> None:
    began_s = time.monotonic() + order.phase_s
    for number in range(order.count):
        await asyncio.sleep(began_s + (number + 1) * order.pause_s - time.monotonic())
        await attempt.emit(Token(number=number, text="token", at_ns=time.time_ns()))


class Open(Message[None]):
    pass


class Chat(Workflow):
    async def run(self, _: Open) -> None:
        order = await self.receive(Generate)
        await self.step(generate, order)


class Add(Message[int]):
    pass


class Counter(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, _: Add) -> int:
        self.total += 1
        return self.total
