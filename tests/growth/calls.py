"""The rows of public calls. They run in virtual time, so a cost includes that of all servers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

from nodes.files import FilesClient
from nodes.kv import KvClient, Lock, load
from nodes.kv.operations import prefix_end
from tests.growth.measuring import FLAT, LINEAR, Growth, Row, Scene
from zactor import Actor, AsyncClient, Message, Ref, Stream, Topic, Workflow, on
from zactor.debug.replays.replay import Replay
from zactor.recording.file import Mapped, Recording, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.testing import Stage
from zactor.testing.stage import in_virtual_time

PATIENCE_S = 3600.0


class World(NamedTuple):
    stage: Stage
    size: int
    kept: dict[str, Any]


def scene(name: str, size: int, things: str, add: Callable[[Stage, int], object], rows: list[Row]) -> Scene:
    @contextmanager
    def opened(size: int) -> Iterator[World]:
        with in_virtual_time() as stage:
            add(stage, size)
            stage.run(1)
            yield World(stage, size, {})

    return Scene(name, size, things, opened, rows)


def by_client(name: str, growth: Growth, script: Callable[[AsyncClient, int], Awaitable[object]]) -> Row:
    """Return a row that runs a coroutine function with a client and the size."""
    return Row(name, growth, lambda world: world.stage.run(lambda client: script(client, world.size)))


async def each(awaitables: Iterator[Awaitable[object]]) -> None:
    """Begin all, and then await them."""
    for awaitable in list(awaitables):
        await awaitable


async def drain(items: AsyncIterator[object]) -> None:
    async for _ in items:
        pass


# --- actors
class Ping(Message[None]):
    key: str = ""


class Count(Stream[int]):
    count: int


class Do(Message[None]):
    """Calls the method `what` of the boss."""

    what: str
    count: int


class Echo(Actor):
    @on
    def ping(self, _message: Ping) -> None:
        pass

    @on(interleave=True)
    async def count(self, message: Count) -> AsyncIterator[int]:
        for number in range(message.count):
            yield number


class Boss(Echo):
    echo: Ref[Any]
    pings: Topic[Ping]

    @on
    async def do(self, message: Do) -> None:
        await getattr(self, f"_{message.what}")(range(message.count))

    async def _tell(self, numbers: range) -> None:
        for _ in numbers:
            self.tell(self.echo, Ping())

    async def _ask(self, numbers: range) -> None:
        await each(self.ask(self.echo, Ping()) for _ in numbers)

    async def _send(self, numbers: range) -> None:
        await each(self.send(self.echo, Ping()) for _ in numbers)

    async def _stream(self, numbers: range) -> None:
        await drain(self.stream(self.echo, Count(count=len(numbers))))

    async def _publish(self, numbers: range) -> None:
        for number in numbers:
            self.publish(self.pings, Ping(key=str(number)))

    async def _after(self, numbers: range) -> None:
        for number in numbers:
            self.after(number / 1e6, Ping())

    async def _cancel(self, numbers: range) -> None:
        for timer in [self.after(100 + number, Ping()) for number in numbers]:
            self.cancel(timer)

    async def _spawn(self, numbers: range) -> None:
        self._children = [self.spawn(Echo) for _ in numbers]

    async def _ask_children(self, _numbers: range) -> None:
        await each(self.ask(child, Ping()) for child in self._children)

    async def _ask_a_child(self, _numbers: range) -> None:
        for _ in range(200):
            await self.ask(self._children[0], Ping())

    async def _stop_children(self, _numbers: range) -> None:
        for child in self._children:
            self.stop(child)

    async def _append_to_a_file(self, numbers: range) -> None:
        for _ in numbers:
            self.disk.append("file", b"line\n")
        await self.disk.read("file")


def by_boss(what: str, growth: Growth = LINEAR) -> Row:
    def work(world: World) -> None:
        world.stage.ask("boss", Do(what=what, count=world.size), PATIENCE_S)
        world.stage.run(0.1)

    return Row(what.replace("_", " "), growth, work)


def add_actors(stage: Stage, _size: int) -> None:
    echo = stage.add("echo", Echo)
    stage.add("boss", Boss, echo=echo)
    stage.subscribe(echo, "boss.pings")


ACTOR_ROWS = [
    *map(by_boss, ("tell", "ask", "send", "stream", "publish", "after", "cancel", "append_to_a_file")),
    *map(by_boss, ("spawn", "ask_children")),
    by_boss("ask_a_child", FLAT),
    by_boss("stop_children"),
    by_client("client: ask", LINEAR, lambda client, size: each(client.ask("echo", Ping()) for _ in range(size))),
    by_client("client: send", LINEAR, lambda client, size: each(client.send("echo", Ping()) for _ in range(size))),
    by_client("client: stream", LINEAR, lambda client, size: drain(client.stream("echo", Count(count=size)))),
    Row("client: map", LINEAR, lambda world: list(world.stage.map("echo", [Ping()] * world.size, window=world.size))),
]


def add_pool(stage: Stage, size: int) -> None:
    stage.add(
        "pool", "balancer.broker", workers=[stage.add(f"echo/{index}", Echo, process="all") for index in range(size)]
    )


POOL_ROWS = [
    by_client("100 requests", FLAT, lambda client, _: each(client.ask("pool", Ping()) for _ in range(100))),
    by_client("a request for each", LINEAR, lambda client, size: each(client.ask("pool", Ping()) for _ in range(size))),
]


# --- the key-value store
def of_store(name: str, growth: Growth, script: Callable[[KvClient, World], Awaitable[object]]) -> Row:
    async def run(world: World, client: AsyncClient) -> None:
        await script(world.kept.setdefault("kv", KvClient(client, [client.ref("kv")], PATIENCE_S)), world)

    return Row(name, growth, lambda world: world.stage.run(partial(run, world)))


def keys(world: World, prefix: bytes = b"key") -> list[bytes]:
    return [b"%s/%d/" % (prefix, number) for number in range(world.size)]


async def one_by_one(kv: KvClient, _world: World) -> None:
    for _ in range(20):
        await kv.put(b"other", b"")
        await kv.get(b"other")


async def watch(kv: KvClient, world: World, *, is_prefix: bool) -> None:
    watches = (kv.watch(key, prefix_end(key) if is_prefix else None) for key in keys(world))
    world.kept.setdefault("watches", []).extend(asyncio.ensure_future(anext(each)) for each in watches)
    await kv.put(b"other", b"")
    await kv.door.sleep(0.05)


async def delete_the_watched(kv: KvClient, world: World) -> None:
    await kv.delete(b"key", prefix_end(b"key"))
    await asyncio.gather(*world.kept["watches"])


async def watch_and_put_in_turns(kv: KvClient, world: World) -> None:
    pairs = [(kv.watch(key), kv.put(key, b"")) for key in keys(world, b"turns")]
    await each(put for _, put in pairs)


async def grant(kv: KvClient, world: World) -> None:
    world.kept["leases"] = await asyncio.gather(*(kv.grant(PATIENCE_S) for _ in range(world.size)))


async def wait_for_a_lock(kv: KvClient, world: World) -> None:
    async def hold() -> None:
        lock = Lock(b"lock", await kv.hold(PATIENCE_S))
        await lock.acquire()
        await lock.release()

    await asyncio.gather(*(hold() for _ in range(world.size // 5)))


async def ask_once_each(client: AsyncClient, size: int) -> None:
    result = await load.run(client, [client.ref("kv")], load.LoadSettings(clients=size, seconds=1e-9))
    assert sum(map(len, result.latencies_ns.values())) == size


LOAD_ROWS = [by_client("kv load", LINEAR, ask_once_each)._replace(command="kv load")]

STORE_ROWS = [
    of_store("put", LINEAR, lambda kv, world: each(kv.put(key, b"value") for key in keys(world))),
    of_store("get", LINEAR, lambda kv, world: each(kv.get(key) for key in keys(world))),
    of_store("put and get beside the keys", FLAT, one_by_one),
    of_store("range of one key", FLAT, lambda kv, _: kv.range(b"key/1/", b"key/10")),
    of_store("scan", LINEAR, lambda kv, _: drain(kv.scan(b"", b""))),
    of_store("watch", LINEAR, partial(watch, is_prefix=False)),
    of_store("watch prefixes", LINEAR, partial(watch, is_prefix=True)),
    of_store("put and get beside the watches", FLAT, one_by_one),
    of_store("delete the watched keys", LINEAR, delete_the_watched),
    of_store("watch and put in turns", LINEAR, watch_and_put_in_turns),
    of_store("grant", LINEAR, grant),
    of_store("put and get beside the leases", FLAT, one_by_one),
    of_store("keep_alive", LINEAR, lambda kv, world: each(map(kv.keep_alive, world.kept["leases"]))),
    of_store("revoke", LINEAR, lambda kv, world: each(map(kv.revoke, world.kept["leases"]))),
    of_store("wait for a lock", LINEAR, wait_for_a_lock),
]


def add_store(kind: str, stage: Stage, _size: int) -> None:
    stage.add("kv", kind, machine="kv.store")


# --- the file system
def of_files(name: str, growth: Growth, script: Callable[[FilesClient, int], Awaitable[object]]) -> Row:
    async def run(world: World, client: AsyncClient) -> None:
        await script(world.kept.setdefault("files", FilesClient(client, [client.ref("metadata")])), world.size)

    return Row(name, growth, lambda world: world.stage.run(partial(run, world)))


async def put_files(files: FilesClient, size: int) -> None:
    await files.mkdir("/many")
    await asyncio.gather(*(files.put(b"content", f"/many/{number}") for number in range(size)))


async def change_one_file(files: FilesClient, _size: int) -> None:
    await files.put(b"content", "/many/one")
    await files.append(b"more", "/many/one")
    await files.stat("/many/one")
    await files.read("/many/one")
    await files.rename("/many/one", "/many/other")
    await files.remove("/many/other")


FILES_ROWS = [
    of_files("put", LINEAR, put_files),
    of_files("read", LINEAR, lambda files, size: each(files.read(f"/many/{number}") for number in range(size))),
    of_files("put, append, stat, read, rename and remove of one file", FLAT, change_one_file),
    of_files("list", LINEAR, lambda files, _: drain(files.list("/many"))),
    of_files("usage", FLAT, lambda files, _: files.usage()),
    of_files("problems", LINEAR, lambda files, _: drain(files.problems())),
    of_files("snapshot", LINEAR, lambda files, _: files.snapshot("/many", "first")),
    of_files("remove_snapshot", LINEAR, lambda files, _: files.remove_snapshot("first")),
]


def add_files(stage: Stage, _size: int) -> None:
    servers = [stage.add(f"store/{index}", "files.server", capacity="1GiB") for index in range(2)]
    stage.add("metadata", "files.metadata", servers=servers)


# --- durable state
class Work(Message[int]):
    steps: int


class Tally(Actor, durable=True, keyed=True):
    total: int = 0

    @on
    def ping(self, _message: Ping) -> None:
        self.total += 1


def one() -> int:
    return 1


class Job(Workflow):
    async def run(self, work: Work) -> int:
        return sum([await self.step(one) for _ in range(work.steps)])


def add_durable(stage: Stage, _size: int) -> None:
    stage.add("tally", Tally, shards=2)
    stage.add("job", Job, shards=2)


def ask_keys(node: str, message: Message[Any]) -> Callable[[AsyncClient, int], Awaitable[object]]:
    return lambda client, size: each(client.ask(f"{node}:{key}", message, PATIENCE_S) for key in range(size))


DURABLE_ROWS = [
    by_client("ask each entity", LINEAR, ask_keys("tally", Ping())),
    by_client("ask one entity", FLAT, lambda client, _: client.ask("tally:0", Ping())),
    Row("keys", LINEAR, lambda world: world.stage.keys("tally")),
    Row("query", LINEAR, lambda world: world.stage.query("select sum(total) from tally")),
    Row("erase", LINEAR, lambda world: world.stage.erase(*(f"tally:{key}" for key in range(world.size)))),
    by_client("runs of one step", LINEAR, ask_keys("job", Work(steps=1))),
    by_client("steps of one run", LINEAR, lambda client, size: client.ask("job:long", Work(steps=size), PATIENCE_S)),
]


# --- replays
class Relay(Actor):
    echo: Ref[Ping]

    @on
    async def ping(self, message: Ping) -> None:
        await self.ask(self.echo, message)


@contextmanager
def recorded_asks(size: int) -> Iterator[Recording]:
    """Yield the recording of an actor that is asked from another process, and asks that process. Parts are short."""
    with TemporaryDirectory() as folder, patch("zactor.recording.extract.PART_BYTES", 4096, create=True):
        virtual = Virtual()
        kernel = virtual.add("near")
        kernel.life.add("relay", Relay, links={"echo": "echo"})
        virtual.add("far").life.add("echo", Echo)
        Recorder(kernel, Mapped(Path(folder, "near.rec"), 0, 0))
        virtual.start()
        outside = virtual.outside("far")
        for _ in range(size):
            virtual.result(outside.ask(outside.to("relay"), Ping()))
        virtual.run(seconds=0.01)
        yield read(Path(folder, "near.rec"))


def replay(recording: Recording) -> None:
    outcome = Replay(recording, "relay", Relay).run()
    assert (outcome.difference, outcome.unknown) == (None, 0)


SCENES = (
    Scene("replay", 100, "asks", recorded_asks, [Row("replay", LINEAR, replay, has_flat_memory=True)]),
    scene("actors", 100, "messages, timers or children", add_actors, ACTOR_ROWS),
    scene("balancer", 20, "workers", add_pool, POOL_ROWS),
    scene("store on Raft", 50, "keys, watches or leases", partial(add_store, "raft.peer"), STORE_ROWS),
    scene("store on Paxos", 50, "keys, watches or leases", partial(add_store, "paxos.peer"), STORE_ROWS),
    scene("load of a store", 20, "clients", partial(add_store, "raft.peer"), LOAD_ROWS),
    scene("files", 30, "files in one folder", add_files, FILES_ROWS),
    scene("durable", 30, "entities, runs or steps", add_durable, DURABLE_ROWS),
)
