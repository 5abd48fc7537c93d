"""Real processes: clients live through `down --delete-state` and `up`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from nodes.kv import Condition, KvClient, Lock, Put, connect
from nodes.kv.operations import Compacted
from tests.live.conftest import runtime
from tests.live.running import eventually_in_loop, tried, zactor
from zactor import Failure

__all__ = ["runtime"]

pytestmark = [pytest.mark.live, pytest.mark.costly, pytest.mark.extra]

CLIENTS = 8
ROUNDS = 10
TOPOLOGY = """name: anew
nodes:
  kv:
    kind: %s.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 1s}
"""


@pytest.fixture(params=["raft", "paxos"])
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "topology.yaml").write_text(TOPOLOGY % request.param)
    yield tmp_path
    tried("down", "-t", "topology.yaml", folder=tmp_path)


class Evidence:
    """What the clients were told, each with the origin of the store that told it."""

    def __init__(self) -> None:
        self.puts: list[tuple[int, int | None, bytes, int]] = []  # client, origin, key, revision
        self.watched: list[tuple[int | None, bytes, int]] = []
        self.conditions: list[tuple[int | None, Condition]] = []
        self.refused = 0
        self.compacted = 0

    async def put(self, kv: KvClient, number: int) -> None:
        for each in count():
            key = b"put/%d/%d" % (number, each)
            with suppress(Failure):
                written = await kv.put(key, b"")
                self.puts.append((number, kv.origin, key, written.revision))
            await asyncio.sleep(0.2)

    async def lock(self, kv: KvClient, number: int) -> None:
        """Take a lock in each store, and keep it. Try the conditions of all former holders again and again."""
        held_in = None
        while True:
            with suppress(Failure):
                await kv.get(b"any")
                if held_in != kv.origin:
                    lease = await kv.hold(600)
                    origin = kv.origin
                    lock = Lock(b"lock/%d" % (number % 4), lease)
                    if await lock.acquire(wait_s=0):
                        self.conditions.append((origin, lock.condition))
                    held_in = origin
                for origin, condition in self.conditions[number % 4 :: 4]:
                    if origin != kv.origin:
                        assert not (await kv.transaction((condition,), (Put(b"stale", b""),))).succeeded
                        self.refused += 1
            await asyncio.sleep(0.5)

    async def watch(self, kv: KvClient, _number: int) -> None:
        while True:
            origin = None
            try:
                async for changes in kv.watch(b"put/", b"put0", start=1):
                    origin = origin or kv.origin
                    self.watched += [(origin, item.key, item.modified) for item in changes.items]
            except Compacted:
                self.compacted += 1
            except Failure:
                await asyncio.sleep(0.2)

    async def check(self, origins: set[int | None]) -> None:
        """Wait until all clients have used the present store, and compare it with what they were told."""
        async with connect("anew", give_up_s=60) as kv:
            await kv.get(b"any")
            assert kv.origin not in origins
            origins.add(kv.origin)
            await eventually_in_loop(lambda: len({n for n, at, _, _ in self.puts if at == kv.origin}) == CLIENTS)
            await eventually_in_loop(lambda: sum(at == kv.origin for at, _ in self.conditions) == 4)
            await asyncio.sleep(1.0)
            told = {(key, revision) for _, at, key, revision in self.puts if at == kv.origin}
            seen = {(key, revision) for at, key, revision in self.watched if at == kv.origin}
            _, items = await kv.copy()
            assert told | seen <= {(item.key, item.modified) for item in items}
            assert await kv.get(b"stale") is None


async def rounds(folder: Path) -> Evidence:
    evidence = Evidence()

    async def client(number: int) -> None:
        async with connect("anew", give_up_s=60) as kv:
            await asyncio.gather(*(work(kv, number) for work in (evidence.put, evidence.lock, evidence.watch)))

    async def call(*words: str) -> None:
        await asyncio.to_thread(zactor, *words, folder=folder, timeout_s=120)

    origins: set[int | None] = set()
    await call("up", "-d", "topology.yaml", "--timeout", "100s")
    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(client(number)) for number in range(CLIENTS)]
        await evidence.check(origins)
        for _ in range(ROUNDS):
            await call("down", "--delete-state", "--yes")
            await call("up", "-d", "topology.yaml", "--timeout", "100s")
            await evidence.check(origins)
        for each in clients:
            each.cancel()
    return evidence


def test_eight_clients_live_through_ten_stores(folder: Path) -> None:
    evidence = asyncio.run(rounds(folder))

    assert evidence.refused > ROUNDS
    assert evidence.compacted >= CLIENTS * (ROUNDS - 1)
    print(len(evidence.puts), "puts,", evidence.refused, "former conditions,", evidence.compacted, "former watches")
