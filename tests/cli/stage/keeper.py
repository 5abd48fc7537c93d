"""A durable node, with a message that ends its process."""

from __future__ import annotations

import os

from zactor import Actor, Message, Table, on


class Put(Message[int]):
    key: str


class Keeper(Actor, durable=True):
    def on_start(self) -> None:
        self.puts = 0
        self.keys: Table[str, set[int]] = Table()

    @on
    def put(self, message: Put) -> int:
        self.puts += 1
        self.keys.setdefault(message.key, set()).add(self.puts)
        if message.key == "poison":
            os._exit(9)
        return self.puts
