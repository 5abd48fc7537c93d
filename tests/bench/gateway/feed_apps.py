"""The workflow of the group `feed`. The peer is `tests/bench/peers/feed_app.py`."""

import asyncio
import time

from zactor import Attempt, Message, Workflow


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
