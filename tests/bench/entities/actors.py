"""The entities of `bench entities`."""

from __future__ import annotations

from zactor import Actor, Message, on


class Add(Message[int]):
    amount: int = 1


class Expire(Message[None]):
    pass


class Counter(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += message.amount
        return self.total


class Device(Counter):
    """It has 200 bytes and a timer."""

    def on_start(self) -> None:
        self.total = 0
        self.notes = self.key.ljust(180, ".")
        self.after(30 * 86_400, Expire())

    @on
    def expire(self, message: Expire) -> None:
        self.erase()


class Order(Counter):
    def on_start(self) -> None:
        self.total = 0
        self.customer = ""
        self.status = "open"
        self.placed = None
