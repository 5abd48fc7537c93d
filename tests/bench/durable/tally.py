"""The durable actor of `bench durable`."""

from __future__ import annotations

from zactor import Actor, Message, on


class Add(Message[int]):
    amount: int = 1


class Tally(Actor, durable=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += message.amount
        return self.total
