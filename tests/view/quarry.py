"""A node whose messages end in each bad way, and one in front of it."""

from __future__ import annotations

import os
import signal

from zactor import Actor, Failure, Message, Ref, Refused, on


class Crash(Message[None]):
    number: int
    how: str


class Slow(Message[None]):
    pass


class Deny(Message[None]):
    pass


class Note(Message[int]):
    text: str
    cents: int = 0


class Blast(Message[None]):
    number: int
    how: str


class Try(Message[str]):
    pass


class Pit(Actor):
    @on
    def crash(self, message: Crash) -> None:
        if message.how == "exit":
            os._exit(3)
        signal.raise_signal(signal.Signals[message.how])

    @on(interleave=True)
    async def slow(self, message: Slow) -> None:
        await self.sleep(3600)

    @on
    def deny(self, message: Deny) -> None:
        raise Refused("not today")

    @on
    def note(self, message: Note) -> int:
        self.log.info("noted", text=message.text)
        return message.cents


class Office(Actor):
    pit: Ref[Crash | Slow]

    @on
    def blast(self, message: Blast) -> None:
        self.tell(self.pit, Crash(number=message.number, how=message.how))

    @on
    async def attempt(self, message: Try) -> str:
        try:
            await self.ask(self.pit, Slow(), timeout_s=0.2)
        except Failure:
            return "later"
        return "done"
