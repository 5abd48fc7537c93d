"""The actors of pipeline.yaml. Run as a program, this file subscribes to their readings."""

from __future__ import annotations

import collections

from zactor import Actor, Failure, Message, Ref, Topic, on

PLACES = ("room.kitchen", "room.hall", "garden", "cellar")


class Reading(Message[None]):
    key: str  # the place
    number: int
    celsius: float


class Parse(Message[Reading], idempotent=True):
    line: str


class Total(Message[int], idempotent=True):
    """Answered by the number of readings so far: of one place, or of all."""

    place: str = ""


class Tick(Message[None]):
    pass


class Reader(Actor):
    """Makes up `rate` lines a second, has them parsed, and publishes the readings."""

    rate: int = 50
    parsers: Ref[Parse]
    readings: Topic[Reading]

    def on_start(self) -> None:
        self.lines = 0
        self.after(1 / self.rate, Tick())

    @on(interleave=True)
    async def read(self, _message: Tick) -> None:
        self.after(1 / self.rate, Tick())
        self.lines += 1
        self.count("lines")
        line = f"{self.lines} {PLACES[self.lines % len(PLACES)]} {self.rng.gauss(21, 4):.1f}"
        began_ns = self.now_ns()
        try:
            reading = await self.ask(self.parsers, Parse(line=line), retry=True)
        except Failure as failure:
            self.count("lines_unparsed")
            self.log.warning("line_unparsed", line=line, because=str(failure))
            return
        self.observe("latency_s", (self.now_ns() - began_ns) / 1e9)
        self.publish(self.readings, reading)


class Parser(Actor, durable=True):
    """Makes a reading of a line, and counts the lines."""

    def on_start(self) -> None:
        self.lines = collections.Counter[str]()

    @on
    def parse(self, message: Parse) -> Reading:
        number, place, celsius = message.line.split()
        self.lines[place] += 1
        return Reading(key=place, number=int(number), celsius=float(celsius))

    @on
    def total(self, message: Total) -> int:
        return self.lines[message.place] if message.place else self.lines.total()


class Counter(Actor, durable=True):
    """Counts readings."""

    def on_start(self) -> None:
        self.readings = collections.Counter[str]()

    @on
    def reading(self, message: Reading) -> None:
        self.readings[message.key] += 1
        self.observe("celsius", message.celsius)

    @on
    def total(self, message: Total) -> int:
        return self.readings[message.place] if message.place else self.readings.total()


class Alarm(Actor):
    """Takes a tenth of a second for each reading, which is too slow."""

    @on
    async def reading(self, message: Reading) -> None:
        await self.sleep(0.1)
        if message.celsius > 30:
            self.log.warning("too_hot", place=message.key, celsius=message.celsius)


if __name__ == "__main__":
    from zactor import Client

    with Client("pipeline") as client:
        for each in client.subscribe("reader", Reading, key="room.*"):
            print(each, flush=True)
