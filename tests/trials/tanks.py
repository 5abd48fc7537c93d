"""Actors whose failures have a known place: tanks that must not overflow, and clients that fill them."""

from __future__ import annotations

import signal
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import ClassVar

from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, Failure, Keyed, Message, Ref, Refs, Workload, link, on
from zactor.topology.model import Topology
from zactor.topology.read import read

LIMIT = 40


class Pour(Message[None]):
    litres: int


class PourSlowly(Message[None]):
    litres: int


class PourLater(Message[None]):
    litres: int


class Drip(Message[None]):
    litres: int


class Fill(Message[int]):
    order: str


class Drain(Message[None]):
    pass


class Beat(Message[None]):
    pass


class Ping(Message[None]):
    count: int


class Tank(Actor):
    """Pings its peers ten times a second. A tank with `rusts` overflows at the first message after a restart."""

    rusts: bool = False
    peers: Refs[Ping] = link(own=True, overflow="drop")

    async def on_start(self) -> None:
        self.litres = 0
        self.pings = 0
        self.is_rusty = self.rusts and bool(await self.disk.read("used"))
        await self.disk.replace("used", b"yes")
        self.every(0.1, Beat())

    @on
    def pour(self, message: Pour | Drip) -> None:
        self.litres += message.litres

    @on
    async def pour_slowly(self, message: PourSlowly) -> None:
        await self.sleep(0.01)
        self.litres += message.litres

    @on
    def pour_later(self, message: PourLater) -> None:
        self.after(0.01, Drip(litres=message.litres))

    @on
    def fill(self, message: Fill) -> int:
        if self.is_rusty:
            self.litres = LIMIT + 1  # only after a restart
            self.log.info("overflowed", order=message.order)
        return self.litres

    @on
    def drain(self, message: Drain) -> None:
        self.litres = 0  # nobody asks for this

    @on
    def beat(self, message: Beat) -> None:
        self.pings += 1
        for peer in self.peers:
            self.tell(peer, Ping(count=self.pings))

    @on
    def ping(self, message: Ping) -> None:
        pass


class Spout(Actor):
    @on
    def pour(self, message: Pour) -> None:
        pass

    @on
    def drain(self, message: Drain) -> None:
        pass


class Unused(Spout):
    @on
    def beat(self, message: Beat) -> None:
        pass


class Fountain(Tank):
    async def on_start(self) -> None:
        await super().on_start()
        self.tell(self.spawn(Spout), Pour(litres=1))


class BatchTank(Tank):
    @on(batch=2)
    def pour_all(self, messages: list[Pour]) -> None:
        self.litres += sum(message.litres for message in messages)


class Sieve(Actor):
    litres: int = 0

    @on
    def fill(self, message: Fill) -> int:
        self.litres += 1
        return [0, 1, 2, 3][self.litres]


class Gauge(Actor):
    litres: int = 0
    step: int = 1

    @on
    def fill(self, message: Fill) -> int:
        self.litres += self.step
        print("filled")
        return self.litres


class Funnel(Actor):
    tank: Ref[Fill]

    @on(interleave=True)
    async def fill(self, message: Fill) -> int:
        return await self.ask(self.tank, message)


class Sieves(Sieve, **KEYED):
    pass


class Plug(Actor):
    """Never answers."""

    @on(interleave=True)
    async def fill(self, message: Fill) -> int:
        await self.sleep(1000)
        return 0


class Clogged(Actor):
    """Takes no message after its first one."""

    @on
    async def pour(self, message: Pour | Drain) -> None:
        await self.sleep(1000)


class Siren(Actor):
    """Gets a Ctrl-C in the message with the number `at` of all runs, and ignores it."""

    at: int
    count: ClassVar[int] = 0

    @on
    def fill(self, message: Fill) -> int:
        Siren.count += 1
        if Siren.count == self.at:
            Siren.count = 0
            with suppress(KeyboardInterrupt):
                signal.raise_signal(signal.SIGINT)
        return 0


class Bucket(Actor):
    @on
    def fill(self, message: Fill) -> int:
        return 0


class Cellar(Actor):
    """Loses an order when the next one of that client comes."""

    def on_start(self) -> None:
        self.orders: dict[str, int] = {}

    @on
    def fill(self, message: Fill) -> int:
        if message.order == "1.3":
            del self.orders["1.2"]
        self.orders[message.order] = 1
        return 0


class Stopwatch(Actor):
    @on
    def fill(self, message: Fill) -> int:
        return self.now_ns() % 10


class Calendar(Actor):
    @on
    def fill(self, message: Fill) -> int:
        return self.wall_ns() % 10


class Barrel(Actor, durable=HAS_PLATFORM):
    litres: int = 0

    @on
    def fill(self, message: Fill) -> int:
        self.litres += 1
        return self.litres

    @on
    def drain(self, message: Drain) -> None:
        self.litres = 0


class Barrels(Barrel, **KEYED):
    pass


class Pourer(Workload):
    """Client 0 sends five messages of 10, 20, ... litres at once. The third is one too many."""

    tank: Ref[Pour | PourSlowly | PourLater]
    by: str = "Pour"

    async def run(self) -> None:
        kind = {"Pour": Pour, "PourSlowly": PourSlowly, "PourLater": PourLater}[self.by]
        for litres in (10, 20, 30, 40, 50) if self.number == 0 else ():
            self.tell(self.tank, kind(litres=litres))


class Filler(Workload):
    """Asks once in 50 ms, and does not believe an answer above `most`."""

    tank: Ref[Fill]
    most: int = 1_000_000

    def target(self) -> Ref[Fill]:
        return self.tank

    async def run(self) -> None:
        for count in range(1 << 40):
            operation = self.invoke("fill")
            try:
                litres = await self.ask(self.target(), Fill(order=f"{self.number}.{count}"), timeout_s=1)
            except Failure as failure:
                self.unknown(operation, failure)
            else:
                self.answered(operation, litres)
                if litres > self.most:
                    self.bad_answer(f"{litres} litres")
            await self.sleep(0.05)


class Quitter(Workload):
    """Sends a message at once and another after 0.4 s, and then ends the run by a complaint."""

    tank: Ref[Pour | Drain]

    async def run(self) -> None:
        self.tell(self.tank, Pour(litres=1))
        await self.sleep(0.4)
        self.tell(self.tank, Drain())
        await self.sleep(0.1)
        self.bad_answer("this takes too long")


class OakFiller(Filler):
    tank: Keyed[Fill]

    def target(self) -> Ref[Fill]:
        return self.tank["oak"]


def nothing_overflows(actors: Mapping[str, Actor]) -> str | None:
    for name, tank in actors.items():
        if isinstance(tank, Tank) and tank.litres > LIMIT:
            return f"{name} overflows"
        if isinstance(tank, Cellar) and "1.9" in tank.orders and "1.2" not in tank.orders:
            return "order 1.2 was lost"
    return None


HERE = Path(__file__)


def text(
    node: str = "Tank", more: str = "", client: str = "Filler", given: str = "", faults: str = "", span: str = "20s"
) -> str:
    """Return a topology with the node `tank`, of the class `node` and with `more` keys."""
    target = "tank/0" if "replicas" in more else "tank"
    return f"""\
name: tanks
nodes:
  tank: {{kind: '{HERE}:{node}', {more}}}
sim:
  workload: '{HERE}:{client}'
  settings: {{{given}}}
  links: {{tank: {target}}}
  judges: ['{HERE}:nothing_overflows']
  clients: 3
  for: {span}
nemesis: [{faults or "{at: 1h, do: kill, node: tank}"}]
"""


def topology(**parts: str) -> Topology:
    return read(text(**parts), HERE.with_name("tanks.yaml"))
