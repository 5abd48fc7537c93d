"""A small topology for trials of the simulator itself: counters, and clients that add to them and read them."""

from __future__ import annotations

import random
import time
import uuid
from collections.abc import Mapping
from datetime import UTC, date, datetime
from pathlib import Path
from typing import ClassVar

from zactor.actor import Actor, on
from zactor.errors import Failure
from zactor.judges.workload import Workload
from zactor.message import Message, Ref, Refs
from zactor.replication.consensus.inflight import SendWindow
from zactor.sim import runner
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.world import Log
from zactor.topology.model import Topology
from zactor.topology.read import read


class Write(Message[None]):
    value: int


class Read(Message[int | None]):
    pass


class Again(Message[None]):
    pass


class Register(Actor):
    """One value, on its disk before it is acknowledged. `escape` says how it reaches past its door."""

    escape: str = ""
    storm: bool = False
    careless: bool = False

    async def on_start(self) -> None:
        content = await self.disk.read("value", 0, 8)
        self._value = int.from_bytes(content, "little") if len(content) == 8 else None
        self.written_ns = self.now_ns()
        await self.disk.sync_folder()

    @on
    async def write(self, message: Write) -> None:
        self._escape()
        if self.storm:
            self.tell(self.ref, Again())
        await self.disk.write("value", 0, message.value.to_bytes(8, "little"))
        if not self.careless:
            await self.disk.synced()
            await self.disk.sync_folder()
        self._value = message.value
        self.written_ns = self.now_ns()

    @on
    def read(self, message: Read) -> int | None:
        return self._value

    @on
    def again(self, message: Again) -> None:
        self.tell(self.ref, Again())

    def _escape(self) -> None:
        try:
            match self.escape:
                case "time":
                    time.time()
                case "random":
                    random.random()
                case "uuid":
                    uuid.uuid4()
                case "open":
                    open(__file__).close()
                case "datetime":
                    datetime.now(UTC)
                case "date":
                    date.today()
        except Exception:
            self.log.info("caught")


class Diary(Register):
    """Writes a page at each start, and so cannot start while its disk is full."""

    async def on_start(self) -> None:
        await self.disk.append("pages", b"a new page")
        await super().on_start()


class Cramped(Actor):
    """A register that forgets a write unless a send window has room for three messages, as the real window has."""

    value: int | None = None

    @on
    def write(self, message: Write) -> None:
        window = SendWindow()
        for index in range(2):
            window.add(index, 1, 0)
        if window.is_open:
            self.value = message.value
            self.log.info("written")

    @on
    def read(self, message: Read) -> int | None:
        return self.value


class Put(Message[None]):
    key: int
    value: int


class Get(Message[int]):
    key: int


class Copy(Actor):
    """One of two copies of some numbers. Each is acknowledged before it is durable: the other one has it, too."""

    async def on_start(self) -> None:
        content = await self.disk.read("numbers")
        self._numbers = [int.from_bytes(content[at : at + 8], "little") for at in range(0, 8 * 8, 8)]
        await self.disk.sync_folder()

    @on
    async def put(self, message: Put) -> None:
        await self.disk.write("numbers", 8 * message.key, message.value.to_bytes(8, "little"))
        self._numbers[message.key] = message.value

    @on
    def get(self, message: Get) -> int:
        return self._numbers[message.key]


class Counting(Workload):
    """Writes higher and higher numbers to both copies, and believes the higher one."""

    copies: Refs[Put | Get]

    async def run(self) -> None:
        for value in range(1, 1 << 40):
            operation = self.invoke("write", value, key=str(self.number))
            await self._ask_all(operation, Put(key=self.number, value=value))
            operation = self.invoke("read", key=str(self.number))
            await self._ask_all(operation, Get(key=self.number))

    async def _ask_all(self, operation: int, message: Put | Get) -> None:
        try:
            answers = [await self.ask(copy, message, 0.5) for copy in self.copies]
        except Failure as error:
            self.unknown(operation, error)
        else:
            self.answered(operation, None if isinstance(message, Put) else max(answers))  # type: ignore[type-var]
        await self.sleep(self.rng.getrandbits(5) / 1000)


def nobody_writes(actors: Mapping[str, Actor]) -> str | None:
    """An invariant: true once a value has stood for a second, so only when clients have gone."""
    for name, register in actors.items():
        assert isinstance(register, Register)
        if register.now_ns() - register.written_ns < 10**9:
            return f"{name} was written"
    return None


def never(_actors: Mapping[str, Actor]) -> str | None:
    """An invariant that does not hold."""
    return "it is never so"


class Client(Workload):
    """Writes and reads. `wrong`: what it does that no workload should."""

    register: Ref[Write | Read]
    wrong: str = ""

    model: ClassVar[str] = "register"

    async def run(self) -> None:
        for number in range(1 << 40):
            if self.wrong == "raises":
                raise RuntimeError("a mistake of the workload's author")
            if self.wrong == "answers nobody":
                self.answered(7)
            is_write = self.rng.getrandbits(1)
            value = number * 100 + self.number
            operation = self.invoke("write", value) if is_write else self.invoke("read")
            try:
                if is_write:
                    await self.ask(self.register, Write(value=value))
                    self.answered(operation)
                else:
                    self.answered(operation, await self.ask(self.register, Read()))
            except Failure as error:
                self.unknown(operation, error)
            await self.sleep(self.rng.getrandbits(6) / 1000)


TEXT = """\
name: trial
nodes:
  register: {{kind: './stage.py:{kind}', settings: {{{register}}}, restart: {{limit: {limit} in 60s}}}}
peer_timeout: 1s
sim:
  workload: ./stage.py:Client
  clients: 3
  judges: [linearizable]
  sometimes: {sometimes}
  settles: {settles}
  for: {span}
  heal: 20s
  damage: {damage}
  settings: {{{client}}}
nemesis: [{faults}]
"""

MANY = (
    "{at: 2s, do: kill, node: register}, {at: 4s, do: pause, node: register, for: 300ms}, "
    "{at: 6s, do: cut, between: ['*', register]}, {at: 8s, do: power, node: register}"
)


def topology(
    faults: str = MANY,
    span: str = "20s",
    register: str = "",
    client: str = "",
    damage: str = "0",
    sometimes: str = "[]",
    settles: str = "[]",
    kind: str = "Register",
    limit: str = "5",
) -> Topology:
    """The topology with this schedule and these settings."""
    text = TEXT.format(
        faults=faults,
        span=span,
        register=register,
        client=client,
        damage=damage,
        sometimes=sometimes,
        settles=settles,
        kind=kind,
        limit=limit,
    )
    return read(text, Path(__file__).parent / "trial.yaml")


def run(trial: Topology, seed: int = 1) -> SeedResult:
    """A seed of it."""
    return runner.run(trial, plan(trial, seed))


def run_with_logs(trial: Topology, seed: int = 1) -> tuple[SeedResult, list[Log]]:
    """A seed of it, and all log events."""
    logs: list[Log] = []
    return runner.run(trial, plan(trial, seed), logs.append), logs


def plan(trial: Topology, seed: int = 1) -> SeedPlan:
    """What a seed draws."""
    return runner.plan_of(trial, seed)
