"""Kinds for the tests of checks, holds and purges after a restore. `calls` has what reached the outside."""

from __future__ import annotations

from dataclasses import dataclass

from zactor import Actor, Cron, Keyed, Message, Ref, Schedule, Workflow, on

calls: list[str] = []


class Note(Message[str]):
    text: str = ""


class Remind(Message[None]):
    seconds: float = 0.0


class Ring(Message[None]):
    pass


class Mail(Message[None]):
    text: str


class Mailed(Message[None]):
    pass


class Forward(Message[None]):
    text: str
    to: str = ""


class Treat(Message[str]):
    seconds: float = 1000.0
    text: str = ""


@dataclass
class Chart:
    text: str = ""
    rings: int = 0


def send_mail(text: str) -> None:
    calls.append(text)


class Desk(Actor, durable=True):
    next: Ref[Note] | None

    def on_start(self) -> None:
        self.chart = Chart()

    @on
    def note(self, message: Note) -> str:
        self.chart.text += message.text
        return f"{self.chart.text} {self.chart.rings}"

    @on
    def remind(self, message: Remind) -> None:
        self.after(message.seconds, Ring())

    @on
    def ring(self, _: Ring) -> None:
        self.chart.rings += 1

    @on
    def mail(self, message: Mail) -> None:
        self.step(send_mail, message.text, then=Mailed)

    @on
    def mailed(self, _: Mailed) -> None:
        pass

    @on
    def forward(self, message: Forward) -> None:
        self.tell(self.next or Ref(message.to), Note(text=message.text))


class Patient(Desk, keyed=True):
    pass


class Treatment(Workflow):
    async def run(self, message: Treat) -> str:
        await self.sleep(message.seconds)
        await self.step(send_mail, message.text)
        return "treated"


class Referral(Workflow):
    treatments: Keyed[Treat]

    async def run(self, message: Treat) -> str:
        try:
            return await self.ask(self.treatments[message.text], message)
        except Exception as error:
            return type(error).__name__


class Bell(Actor):
    def on_start(self) -> None:
        calls.append("bell")

    @on
    def note(self, message: Note) -> str:
        calls.append(message.text)
        return ""


class Round(Workflow):
    nightly = Schedule(Cron("* * * * * *"), Ring())

    async def run(self, _: Ring) -> None:
        await self.step(send_mail, "round")
