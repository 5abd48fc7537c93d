"""Kinds that emit to their feeds."""

import datetime
import enum
from dataclasses import dataclass
from decimal import Decimal

from zactor import Actor, Attempt, Message, Refused, Secret, Workflow, on


class Note(Message[None]):
    text: str
    times: int = 1


class Color(enum.Enum):
    RED = "red"


@dataclass
class Price:
    amount: Decimal
    day: datetime.date
    color: Color
    code: Secret
    picture: bytes
    share: float


class Quote(Message[Price]):
    pass


class Diary(Actor, durable=True, feed_items=100):
    @on
    def note(self, message: Note) -> None:
        for _ in range(message.times):
            self.emit(message.text)

    @on
    def quote(self, _: Quote) -> Price:
        price = Price(Decimal("1.10"), datetime.date(2020, 1, 2), Color.RED, Secret("hush-hush"), b"\xff", float("inf"))
        self.emit(price)
        return price


class Diaries(Diary, durable=True, keyed=True, feed_items=100):
    pass


class Open(Message[None]):
    pass


def stumble(attempt: Attempt) -> None:
    attempt.emit(attempt.number)
    if attempt.number == 1:
        attempt.wait(0.2)
        raise OSError("stumbled")


class Job(Workflow):
    async def run(self, _: Open) -> None:
        while (note := await self.receive(Note)).text != "done":
            if note.text == "refuse":
                raise Refused("no more")
            if note.text in ("stumble", "park"):
                await self.step(stumble, retries=note.times, pause_s=0.01)
            else:
                self.emit(note.text)
