"""The workers of `bench pool`, and the same work as a function for `ProcessPoolExecutor`."""

from __future__ import annotations

import time

from zactor import Actor, Message, on

WAIT_S = 0.1
BATCH = 32
BATCH_S = 0.01
"""The time of a batch, whatever its size, as on a GPU."""


class Fetch(Message[int]):
    number: int


class Embed(Message[int]):
    number: int


class Compute(Message[int], idempotent=True):
    number: int
    seconds: float


def compute(number: int, seconds: float) -> int:
    """Use so much CPU time, and return the number."""
    if seconds:
        end_s = time.thread_time() + seconds
        while time.thread_time() < end_s:
            sum(range(1_000))
    return number


class Worker(Actor):
    @on(interleave=True)
    async def fetch(self, message: Fetch) -> int:
        await self.sleep(WAIT_S)
        return message.number

    @on(batch=BATCH)
    async def embed(self, messages: list[Embed]) -> list[int]:
        await self.sleep(BATCH_S)
        return [each.number for each in messages]

    @on
    def compute(self, message: Compute) -> int:
        return compute(message.number, message.seconds)
