"""Actors whose handlers take a given time, for the tests of places and deadlines."""

from __future__ import annotations

from tests.kernel.pools import Parse, Worker
from zactor.actor import on
from zactor.message import Message


class Nap(Message[None]):
    n: int
    seconds: float = 0.0


class Single(Worker):
    @on(concurrency=1)
    async def one(self, message: Nap) -> None:
        self.begun.append(message.n)
        if message.seconds:
            await self.sleep(message.seconds)

    @on
    def parse(self, message: Parse) -> int:
        return self.after(1, Nap(n=int(message.text)))
