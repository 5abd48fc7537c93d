"""Actors whose attributes change in every way in which an actor runs code."""

from __future__ import annotations

import json
import threading

from zactor import Actor, Later, Message, Ref, Secret, on
from zactor.debug.replays.replay import Replay


class Pay(Message[int]):
    name: str
    cents: int


class Fetch(Message[None]):
    pass


class Rate(Message[int]):
    pass


class Tick(Message[None]):
    pass


class Hold(Message[int]):
    pass


class Login(Message[None]):
    password: Secret


class Score(Message[None]):
    points: int


class Exchange(Actor):
    @on
    def rate(self, _message: Rate) -> int:
        return 7


class Till(Actor):
    """Keeps `accounts` on its disk, and forgets `payments`."""

    exchange: Ref[Rate]
    payments = 0

    async def on_start(self) -> None:
        self.accounts: dict[str, int] = {}
        self.lock = threading.Lock()
        self.later_answer: Later[int] | None = None
        await self.sleep(0.01)
        if "accounts" in await self.disk.list():
            self.accounts = json.loads(await self.disk.read("accounts", 0, 1000))

    @on
    async def pay(self, message: Pay) -> int:
        self.accounts[message.name] = self.accounts.get(message.name, 0) + message.cents
        self.payments += 1
        if message.cents < 0:
            raise ValueError("no refunds")
        await self.disk.replace("accounts", json.dumps(self.accounts).encode())
        return self.payments

    @on
    async def fetch(self, _message: Fetch) -> None:
        self.rate = 0
        self.rate = await self.ask(self.exchange, Rate())
        self.after(0.1, Tick())

    @on
    def tick(self, _message: Tick) -> None:
        self.rate += 1

    @on
    def hold(self, _message: Hold) -> Later[int]:
        self.later_answer = self.later()  # the one before is dropped, which fails its ask at once
        self.log.info("holds")
        return self.later_answer

    @on
    def login(self, message: Login) -> None:
        self.password = message.password

    @property
    def total(self) -> int:
        return sum(self.accounts.values())


class Board(Actor):
    def on_start(self) -> None:
        self.points: list[int] = []
        self.best = 0

    @on(batch=10)
    def score(self, messages: list[Score]) -> None:
        self.points += [each.points for each in messages]

    def on_turn_end(self) -> None:
        self.best = max(self.points)

    def on_stop(self) -> None:
        self.points = []


class Nap(Message[None]):
    pass


class Sleeper(Actor):
    __slots__ = ("step",)
    naps = 0

    def on_start(self) -> None:
        self.step = "start"

    @on(concurrency=2)
    async def nap(self, _message: Nap) -> None:
        try:
            await self.sleep(0.5)
            self.step = "rested"
        finally:
            self.step += "!"

    @on
    def hold(self, _message: Hold) -> Later[int]:
        self.kept: Later[int] = self.later()
        return self.kept

    def on_given_up(self, _message_id: int) -> None:
        self.step = "given up"

    @on
    def tick(self, _message: Tick) -> None:
        self.after(0.1, Nap())
        Sleeper.naps += 1


class Adder(Actor):
    def on_start(self) -> None:
        self.sum = 0

    @on
    def score(self, message: Score) -> None:
        self.sum += message.points
        if message.points > 100:
            self.tell(self.ref, Score(points=-1))
            if isinstance(self._cell.kernel.tap, Replay):
                breakpoint()
