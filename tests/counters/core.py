"""The counted subjects of the core: plain actors, the store on Raft and on Paxos, and the file system."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

from nodes.files import FilesClient
from nodes.kv import KvClient
from tests.counters.stage import TEN_TIMES, USUAL, CountingStage, Subject
from zactor import Actor, AsyncClient, Message, Ref, Replicated, method, on

PATIENCE_S = 120.0

CROWD = 100
"""The operations of a row "100 at a time"."""

VALUE = bytes(range(100))
CONTENT = bytes(range(256)) * 16


# --- steps that several subjects have
def repeats(stage: CountingStage, usual: int = 20) -> int:
    """Return how many operations make a row. On a slow disk each takes long, and brings many heartbeats."""
    return 10 if stage.case.has_slow_disk else usual


def ask_each(stage: CountingStage, targets: Sequence[str], message: Message[Any]) -> list[Any]:
    """Ask the targets by a real client, one after the other. Return their answers."""

    async def ask(client: AsyncClient) -> list[Any]:
        return [await client.ask(target, message, PATIENCE_S) for target in targets]

    return stage.run(ask)


def ask_at_once(stage: CountingStage, targets: Sequence[str], message: Message[Any]) -> list[Any]:
    """Ask the targets by a real client, all at the same time. Return their answers."""

    async def ask(client: AsyncClient) -> list[Any]:
        return await asyncio.gather(*(client.ask(target, message, PATIENCE_S) for target in targets))

    return stage.run(ask)


def spread(names: Sequence[str], count: int) -> list[str]:
    """Return so many of the names, evenly from all of them. If there are too few, names repeat."""
    return [names[index * len(names) // count] for index in range(count)]


def restart(stage: CountingStage, processes: Sequence[str]) -> None:
    """Kill the processes at the same moment, and wait until all their nodes are ready again."""
    stage.do("kill", *processes)
    stage.until(stage.launcher.all_ready, PATIENCE_S)


# --- plain actors
class Add(Message[int]):
    amount: int


class Note(Message[None]):
    amount: int


class Pass(Message[None]):
    """Adds 1, and goes on to the actor `to` until no hop is left. That actor sends it back."""

    to: Ref[Any]
    hops: int


class Tell(Message[None]):
    to: Ref[Note]
    count: int


class Ask(Message[None]):
    to: Ref[Add]
    count: int


class Tally(Actor):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += message.amount
        return self.total

    @on
    def note(self, message: Note) -> None:
        self.total += message.amount

    @on
    def pass_on(self, message: Pass) -> None:
        self.total += 1
        if message.hops > 1:
            self.tell(message.to, Pass(to=self.ref, hops=message.hops - 1))

    @on
    def tell_many(self, message: Tell) -> None:
        for _ in range(message.count):
            self.tell(message.to, Note(amount=1))

    @on
    async def ask_many(self, message: Ask) -> None:
        for _ in range(message.count):
            await self.ask(message.to, Add(amount=1))


def actors(stage: CountingStage) -> None:
    processes = 2 * stage.case.times
    names = [f"tally-{process}-{index}" for process in range(processes) for index in range(5)]
    with stage.counting("start"):
        refs = [stage.add(name, Tally, process=name.rpartition("-")[0]) for name in names]
        assert ask_at_once(stage, names, Add(amount=0)) == [0] * len(names)
    first, near, far = refs[0], refs[1], refs[-1]
    for process in range(processes):  # each process gets a connection to the next one
        stage.ask(refs[5 * process - 5], Ask(to=refs[5 * process], count=1))

    def count_row(row: str, message: Message[None], count: int) -> None:
        before = sum(stage.actor(ref).total for ref in (first, near, far))
        with stage.counting(row, count):
            stage.ask(first, message)
            stage.settle()
        assert sum(stage.actor(ref).total for ref in (first, near, far)) == before + count

    count_row("tell in a process", Tell(to=near, count=1_000), 1_000)
    count_row("ask in a process", Ask(to=near, count=200), 200)
    count_row("tell", Pass(to=far, hops=100), 100)
    count_row("tell, 1,000 at a time", Tell(to=far, count=1_000), 1_000)
    count_row("ask", Ask(to=far, count=100), 100)
    with stage.counting("ask of a client", 100):
        ask_each(stage, spread(names, 100), Add(amount=1))
    with stage.counting("ask of a client, 100 at a time", CROWD):
        ask_at_once(stage, spread(names, CROWD), Add(amount=1))
    stage.count_idle(10)


class MethodTally(Actor):
    """`Tally` with `@method`. A message costs one call more, since `MethodTally.add` is found by a descriptor."""

    total: int = 0

    @method
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    @method
    def note(self, amount: int) -> None:
        self.total += amount

    @method
    def tell_many(self, to: Ref[Any], count: int) -> None:
        for _ in range(count):
            self.tell(to, MethodTally.note(amount=1))

    @method
    async def ask_many(self, to: Ref[Any], count: int) -> None:
        for _ in range(count):
            await self.ask(to, MethodTally.add(amount=1))


def methods(stage: CountingStage) -> None:
    with stage.counting("start"):
        first, near, far = (stage.add(f"tally-{index}", MethodTally, process=f"p{index // 2}") for index in range(3))
        stage.ask(first, MethodTally.ask_many(far, 1))
    rows = {
        "tell in a process": MethodTally.tell_many(near, 1_000),
        "ask in a process": MethodTally.ask_many(near, 200),
        "tell, 1,000 at a time": MethodTally.tell_many(far, 1_000),
        "ask": MethodTally.ask_many(far, 100),
    }
    for row, message in rows.items():
        with stage.counting(row, message.count):
            stage.ask(first, message)
            stage.settle()
    assert (stage.actor(near).total, stage.actor(far).total) == (1_200, 1_101)


# --- the key-value store
class Put(Message[None]):
    keys: int
    at_once: bool = False


class Get(Message[None]):
    keys: int


class StoreUser(Actor):
    store: Replicated

    def on_start(self) -> None:
        self.kv = KvClient(self, self.store)

    @on
    async def put(self, message: Put) -> None:
        puts = (self.kv.put(b"key-%04d" % index, VALUE) for index in range(message.keys))
        for put in list(puts) if message.at_once else puts:
            await put

    @on
    async def get(self, message: Get) -> None:
        for index in range(message.keys):
            item = await self.kv.get(b"key-%04d" % index)
            assert item is not None
            assert item.value == VALUE


def store(kind: str, stage: CountingStage) -> None:
    peers = [f"kv/{index}" for index in range(3)]
    count = repeats(stage)
    with stage.counting("start"):
        for name in peers:
            stage.add(name, kind, machine="kv.store", peers=peers)
        user = stage.add("user", StoreUser, store=peers)
        stage.ask(user, Put(keys=1), PATIENCE_S)
    stage.ask(user, Put(keys=100 * stage.case.times, at_once=True), PATIENCE_S)
    stage.run(0.2)  # followers apply these keys after the next heartbeat
    with stage.counting("put", count):
        stage.ask(user, Put(keys=count), PATIENCE_S)
    with stage.counting("put, 100 at a time", CROWD):
        stage.ask(user, Put(keys=CROWD, at_once=True), PATIENCE_S)
    with stage.counting("get", count):
        stage.ask(user, Get(keys=count), PATIENCE_S)
    stage.count_idle(1)
    with stage.counting("start with its data"):
        restart(stage, peers)
        stage.ask(user, Get(keys=1), PATIENCE_S)


# --- the file system
class PutFiles(Message[None]):
    folder: str
    count: int


class ReadFiles(Message[None]):
    folder: str
    count: int


class FilesUser(Actor):
    metadata: Replicated

    def on_start(self) -> None:
        self.files = FilesClient(self, self.metadata)

    @on
    async def put(self, message: PutFiles) -> None:
        await self.files.mkdir(message.folder)
        for index in range(message.count):
            await self.files.put(CONTENT, f"{message.folder}/{index}")

    @on
    async def read(self, message: ReadFiles) -> None:
        for index in range(message.count):
            assert await self.files.read(f"{message.folder}/{index}") == CONTENT


def files(stage: CountingStage) -> None:
    servers = [f"store/{index}" for index in range(3 * stage.case.times)]
    count = repeats(stage)
    with stage.counting("start"):
        stage.add("metadata", "files.metadata", servers=servers, copies=3)
        for name in servers:
            stage.add(name, "files.server", capacity="1GiB")
        user = stage.add("user", FilesUser, metadata=["metadata"])
        stage.ask(user, PutFiles(folder="/first", count=1), PATIENCE_S)
    stage.ask(user, PutFiles(folder="/old", count=10 * stage.case.times), PATIENCE_S)
    with stage.counting("put a file", count):
        stage.ask(user, PutFiles(folder="/new", count=count), PATIENCE_S)
    with stage.counting("read a file", count):
        stage.ask(user, ReadFiles(folder="/new", count=count), PATIENCE_S)
    stage.count_idle(2)
    with stage.counting("start with its data"):
        restart(stage, ["metadata", *servers[:3]])
        stage.ask(user, ReadFiles(folder="/new", count=1), PATIENCE_S)


STORE_SIZE = "3 peers with 100 keys of 100 bytes. Ten times: 1,000 keys."

SUBJECTS = (
    Subject("actors", "2 processes with 5 actors each. Ten times: 20 processes. No disk.", actors, (USUAL, TEN_TIMES)),
    Subject("methods", "The work of `actors`, by `@method`, in 2 processes.", methods, (USUAL,)),
    Subject("raft", STORE_SIZE, partial(store, "raft.peer")),
    Subject("paxos", STORE_SIZE, partial(store, "paxos.peer")),
    Subject("files", "3 file servers with 3 copies of 10 files of 4 KiB. Ten times: 30 servers, 100 files.", files),
)
