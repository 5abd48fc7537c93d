"""A correct application, into which a cell of the matrix plants one plain bug.

Clients talk to a front, which gives jobs to the subject. Nearly each bug is rare, and the front goes on answering. So
no client is stuck, and only the account can notice the bug.
"""

from __future__ import annotations

import random
from itertools import count, product
from pathlib import Path
from typing import NamedTuple

PLAIN_SORTS = ("plain", "child", "pooled")
DURABLE_SORTS = ("durable", "copies", "entity")

PLACES = {
    **dict.fromkeys(PLAIN_SORTS, ("start", "asked", "told", "timer", "turn_end", "thread")),
    **dict.fromkeys(DURABLE_SORTS, ("start", "asked", "told", "timer", "turn_end", "step")),
    "workflow": ("asked", "told", "task", "step"),
}

EXCEPTIONS = {
    "JSONDecodeError": 'json.loads("{")',
    "struct.error": 'struct.unpack(">I", b"")',
    "OverflowError": '(300).to_bytes(1, "big")',
    "UnicodeDecodeError": 'b"\\xff".decode()',
    "InvalidOperation": 'decimal.Decimal("one")',
    "TwoLeaders": "raise TwoLeaders",
    "ConnectionResetError": "raise ConnectionResetError",
    "ExceptionGroup": 'raise ExceptionGroup("several", [TwoLeaders()])',
    "KeyError": '{}["term"]',
}

SOURCE = '''
import asyncio, decimal, json, os, struct, sys

from zactor import Actor, Failure, Keyed, Message, Ref, Refused, Workload, on

SORT, PLACE, BUG = {sort!r}, {place!r}, {bug!r}


class TwoLeaders(Exception):
    pass


class Job(Message[int]):
    number: int
    is_asked: bool


class Tick(Message[None]):
    number: int


class Stepped(Message[None]):
    error: str | None = None


class Note(Message[None]):
    cents: int


class Stray(Message[None]):
    pass


class Work(Message[None]):
    number: int


class Fetch(Message[int]):
    number: int


def plant(actor, place, number):
    if place == PLACE and number % 5 == 3:
        {statement}


async def plant_hang(actor, place, number):
    """An ask may end its handler at the deadline, so only a hang in each of them can be told from a fault."""
    if (place, "hang") == (PLACE, BUG) and (number % 5 == 3 or place == "asked"):
        while True:
            await actor.sleep(0.5)


def compute(place, number):
    plant(None, place, number)


class Sink(Actor):
    @on
    def note(self, message: Note) -> None:
        pass


class Plain(Actor):
    sink: Ref[Note]

    async def on_start(self):
        self.number = 0
        self.kept = []
        name = self.ref.name.replace("/", "-")
        if await self.disk.read(name):  # this is not the first start
            plant(self, "start", 3)
            await plant_hang(self, "start", 3)
        await self.disk.replace(name, b"started")

    @on
    async def job(self, job: Job) -> int:
        place = "asked" if job.is_asked else "told"
        self.number = job.number
        plant(self, place, job.number)
        await plant_hang(self, place, job.number)
        self.after(0.01, Tick(number=job.number))
        self.in_thread(compute, "thread", job.number)
        if job.is_asked and BUG == "no answer":
            self.kept.append(self.later())
            return self.kept[-1]
        return job.number

    @on
    async def tick(self, tick: Tick) -> None:
        plant(self, "timer", tick.number)
        await plant_hang(self, "timer", tick.number)

    def on_turn_end(self):
        number, self.number = getattr(self, "number", 0), 0
        plant(self, "turn_end", number)


class Parent(Actor):
    sink: Ref[Note]

    def on_start(self):
        self.child = self.spawn(Plain, "child", sink=self.sink)

    @on(interleave=True)
    async def job(self, job: Job) -> int:
        if job.is_asked:
            return await self.ask(self.child, job)
        self.tell(self.child, job)
        return 0


if SORT in ("durable", "copies", "entity"):

    class Durable(Actor, durable=True, keyed=SORT == "entity"):
        sink: Ref[Note]
        number: int = 0

        def on_start(self):
            plant(self, "start", int(self.key) if SORT == "entity" else 3)

        @on
        def job(self, job: Job) -> int:
            self.number = job.number
            plant(self, "asked" if job.is_asked else "told", job.number)
            if job.is_asked and BUG == "no answer":
                raise Refused("not now")
            if PLACE == "timer":
                self.after(0.01, Tick(number=job.number))
            if PLACE == "step":
                self.step(compute, "step", job.number, then=Stepped())
            return job.number

        @on
        def tick(self, tick: Tick) -> None:
            plant(self, "timer", tick.number)

        @on
        def stepped(self, message: Stepped) -> None:
            pass

        def on_turn_end(self):
            number, self.number = self.number, 0
            plant(self, "turn_end", number)


if SORT == "workflow":
    from zactor import Workflow

    class Flow(Workflow):
        sink: Ref[Note]

        async def run(self, job: Job) -> int:
            plant(self, "asked" if job.is_asked else "told", job.number)
            if job.is_asked and BUG in ("no answer", "hang"):
                await self.receive(Tick)
            if PLACE == "task":
                asyncio.create_task(self.aside(job.number))
                await self.sleep(0.01)
            if PLACE == "step":
                try:
                    await self.step(compute, "step", job.number)
                except BaseException:
                    pass
            return job.number

        async def aside(self, number):
            plant(self, "task", number)


class Front(Actor):
    subject: {link}[Job]

    def target(self, number):
        if SORT == "entity":
            return self.subject[str(number % 5)]
        return self.subject[str(number)] if SORT == "workflow" else self.subject

    @on
    def work(self, work: Work) -> None:
        self.tell(self.target(work.number), Job(number=work.number, is_asked=False))

    @on(interleave=True)
    async def fetch(self, fetch: Fetch) -> int:
        try:
            return await self.ask(self.target(fetch.number), Job(number=fetch.number, is_asked=True), timeout_s=0.5)
        except Failure as failure:
            raise Refused("try again") from failure


class User(Workload):
    front: Ref[Work | Fetch]

    async def run(self):
        for serial in range(1, 10**6):
            number = 1000 * serial + 10 * self.number + serial % 5
            for function, message in (("work", Work(number=number)), ("fetch", Fetch(number=number + 500))):
                operation = self.invoke(function)
                try:
                    self.answered(operation, await self.ask(self.front, message))
                except Failure as failure:
                    self.unknown(operation, failure)
            await self.sleep(0.1)
'''

TOPOLOGY = """
name: planted
nodes:
  front: {{kind: ./{module}.py:Front, links: {{subject: {target}}}}}
  subject: {{kind: ./{module}.py:{kind}, links: {{sink: sink}}{keys}}}
  sink: {{kind: ./{module}.py:Sink}}
  {pool}
sim: {{workload: ./{module}.py:User, links: {{front: front}}, clients: 2, for: 5s, heal: 5s}}
nemesis:
  - {{at: 1s, do: kill, node: subject{replica}}}
"""

_MODULE_NUMBERS = count()
_KINDS = {"plain": "Plain", "child": "Parent", "pooled": "Plain", "workflow": "Flow"}
_KEYS = {"pooled": ", replicas: 2", "copies": ", copies: 3", "entity": ", shards: 1", "workflow": ", shards: 1"}


class Planted(NamedTuple):
    """One cell of the matrix, without its runner."""

    sort: str
    place: str
    bug: str

    def __str__(self) -> str:
        return "-".join(self).replace(" ", "_")

    @property
    def victim(self) -> str:
        """The process that the runner kills once."""
        return "subject/0" if self.sort in ("pooled", "copies") else "subject"

    def drawn(self) -> tuple[str, list[str]]:
        """Return the faulty statement, and the words of which the output must have one."""
        rng = random.Random(str(self))
        if self.bug == "exception":
            name = rng.choice(sorted(EXCEPTIONS))
            return EXCEPTIONS[name], [name]
        if self.bug == "exit":
            return rng.choice(["sys.exit(0)", "os._exit(0)"]), [
                "SystemExit",
                "os._exit",
                "subject died",
                "subject/0 died",
                "subject/1 died",
            ]
        if self.bug == "wrong message":
            target, message = rng.choice(
                [("actor.sink", "Stray()"), ("actor.sink", "Note(cents=0.5)"), ('Ref("sink/7")', "Note(cents=1)")]
            )
            return f"actor.tell({target}, {message})", [message.partition("(")[0]]
        if self.place == "asked":  # "try again" is the front's refusal, by which a test fails
            return "pass", ["no fetch was answered", "plant_hang()", "try again"]
        return "pass", ["plant_hang()", "try again"]

    def write(self, folder: Path) -> Path:
        """Write the application, and return its topology."""
        module = f"app_{next(_MODULE_NUMBERS)}"  # one process imports many of them
        statement, _ = self.drawn()
        link = "Keyed" if self.sort in ("entity", "workflow") else "Ref"
        (folder / f"{module}.py").write_text(SOURCE.format(**self._asdict(), statement=statement, link=link))
        is_pooled = self.sort == "pooled"
        text = TOPOLOGY.format(
            module=module,
            target="pool" if is_pooled else "subject",
            kind=_KINDS.get(self.sort, "Durable"),
            keys=_KEYS.get(self.sort, ""),
            pool="pool: {kind: balancer.broker, links: {workers: subject}}" if is_pooled else "",
            replica=self.victim.removeprefix("subject"),
        )
        (folder / "planted.yaml").write_text(text)
        return folder / "planted.yaml"


def _can_be_written(cell: Planted) -> bool:
    if cell.bug == "no answer":
        return cell.place == "asked"
    if cell.bug == "hang":  # the code of a durable actor cannot wait, and a run may wait for ever
        is_plain_wait = cell.sort in PLAIN_SORTS and cell.place in ("start", "asked", "told", "timer")
        return is_plain_wait or (cell.sort, cell.place) == ("workflow", "asked")
    if cell.bug == "wrong message":
        return cell.place not in ("thread", "step")
    return True


CORRECT = [Planted(sort, "", "none") for sort in PLACES]

BROKEN = [
    cell
    for sort, places in PLACES.items()
    for place, bug in product(places, ("exception", "hang", "exit", "no answer", "wrong message"))
    if _can_be_written(cell := Planted(sort, place, bug))
]
