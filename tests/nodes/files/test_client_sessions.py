"""`Files` and `AsyncFiles` find their metadata server, keep their session, and pass each call on whole."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from typing import Any, Self

import pytest

from nodes.files import operations as op
from nodes.files.clients import connect, fsspec_fs
from nodes.files.clients.connect import KIND, AsyncFiles, Files, GatheringClient
from nodes.files.clients.metadata import RENEW_S
from nodes.files.messages import SMALL_SIZE_MAX
from tests.nodes.files.mount.mounts import SharingCluster
from tests.nodes.files.timed import TimedCluster, changes_in, timed
from tests.replication.callers import AskSoon
from zactor.clients import blocking
from zactor.errors import Failure, Refused, UserError
from zactor.live.home.folders import Home
from zactor.message import Ref
from zactor.replication.messages import EndSession, Query, Renew, Submit
from zactor.topology.model import Instance

TWO = {"a/0": KIND, "a/1": KIND, "b": KIND, "own": "./own.py:Metadata"}
NEW = {"mode": 0o600, "parents": True, "mtime_ns": 7}


class Running(Home):
    """The home of a topology in memory, and also its address book. `nodes` has the kind of each replica."""

    run = "1"

    def __init__(self, name: str) -> None:
        super().__init__(Path("/no/such/folder"), name)
        self.cluster = SharingCluster()
        self.nodes = {"store/0": "files.server", "metadata": KIND}
        self.clients: list[MemoryClient] = []  # the open ones
        self.asked: list[str] = []  # the metadata servers
        self.found_by: list[tuple[str | None, Path | None]] = []

    def read_run(self, _run: str) -> Any:
        return self

    @property
    def instances(self) -> list[Instance]:
        return [Instance(name, name.partition("/")[0], kind, "", {}, {}, None) for name, kind in self.nodes.items()]

    def sent(self, kind: Any) -> list[Any]:
        """Return the messages or the changes of a type that were sent so far."""
        everything = (each for _, message in self.cluster.asked for each in (message, *changes_in(message)))
        return [each for each in everything if isinstance(each, kind)]


class MemoryClient(AskSoon, blocking.AsyncClient):
    """A client of a `Running`. All metadata servers have the same file system."""

    book: Any = None

    async def __aenter__(self) -> Self:
        self.book = self._topology
        self.book.clients.append(self)
        self.sleep, self.now_ns, self.ref = self.book.cluster.sleep, self.book.cluster.now_ns, Ref
        return self

    async def close(self) -> None:
        self.book.clients.remove(self)

    def ask(self, target: Ref[Any], message: Any, timeout_s: float = 5.0) -> Any:
        if not target.name.startswith("store"):
            self.book.asked.append(target.name)
            target = Ref("metadata")
        return self.book.cluster.ask(target, message, timeout_s)

    def change_book(self, nodes: dict[str, str]) -> None:
        self.book.nodes = nodes
        self._new_book.set()
        self._new_book.clear()


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Iterator[Running]:
    """The topology that every name and file means, except the name `other`."""
    disk, other = Running("disk"), Running("other")

    def find_running(topology: str | None, folder: Path | None, _hint: str) -> tuple[Home, None]:
        home = other if topology == "other" else disk
        home.found_by.append((topology, folder))
        return home, None

    for module in (connect, fsspec_fs):
        monkeypatch.setattr(module, "find_running", find_running)
    for module in (connect, blocking):
        monkeypatch.setattr(module, "AsyncClient", MemoryClient)
    yield disk
    fsspec_fs.disconnect()
    fsspec_fs.ZactorFileSystem.clear_instance_cache()


def test_a_topology_is_given_by_its_name_its_file_or_its_home_and_a_client_may_be_closed_twice(disk):
    for topology in ("disk", Path("t.yaml"), disk, None):
        with Files(topology) as files:
            assert (files.topology, len(disk.clients)) == ("disk", 1)
            files.close()

    assert (disk.found_by, disk.clients) == ([("disk", None), ("t.yaml", None), (None, None)], [])


@pytest.mark.parametrize(("node", "asked"), [("a", "a/"), ("a/0", "a/0"), ("a/1", "a/1"), ("own", "own")])
def test_a_client_asks_the_node_or_the_replica_that_it_was_given_at_its_level(disk, node, asked):
    disk.nodes = TWO
    with Files(node=node, level="bounded", bound_s=2.0) as files:
        files.stat("/")

    assert {name[: len(asked)] for name in disk.asked} == {asked}
    assert {(each.level, each.bound_ns) for each in disk.sent(Query)} == {("bounded", 2 * 10**9)}


@pytest.mark.parametrize(
    ("nodes", "node", "words"),
    [
        ({"a": "kv"}, None, "no node of kind files.metadata"),
        (TWO, None, "system: a, b; choose"),
        (TWO, "c", "called 'c'"),
    ],
)
def test_without_exactly_one_metadata_server_no_connection_stays_open(disk, nodes, node, words):
    disk.nodes = nodes
    with pytest.raises(UserError, match=words):
        Files(node=node)
    with pytest.raises(UserError, match=words):
        asyncio.run(AsyncFiles(node=node).__aenter__())

    assert disk.clients == []


@timed
async def test_a_session_is_renewed_through_failures_and_follows_the_replicas_until_it_is_closed(disk):
    def refuse(_server: str, message: Any) -> None:
        if isinstance(message, Renew):
            raise Refused("not now")

    disk.nodes = {"m/0": KIND}
    disk.cluster.before = refuse
    async with AsyncFiles(level="bounded", bound_s=3.0) as files:
        await files.mkdir("/d")
        await asyncio.sleep(3.5 * RENEW_S)
        for nodes, asked in (({"store/0": ""}, "m/0"), ({"m/1": KIND}, "m/1")):
            disk.clients[0].change_book(nodes)
            await asyncio.sleep(0.01)
            await files.stat("/d")
            assert (disk.asked[-1], disk.sent(Query)[-1].bound_ns) == (asked, 3 * 10**9)
    async with AsyncFiles(), connect.files_of(disk.clients[0]) as files:
        await files.remove("/d")
    await asyncio.sleep(0.01)

    assert (len(disk.sent(Renew)), len(disk.sent(EndSession)), disk.clients) == (3, 2, [])
    assert asyncio.all_tasks() == {asyncio.current_task()}


def test_a_blocking_call_does_what_the_same_call_of_the_async_client_does(disk, monkeypatch):
    def outcomes(files: Files, call: Any) -> list[Any]:
        shown: list[int] = []
        sink = BytesIO()
        old = files.put(b"old", "/old")
        calls = [
            ("put", (b"abc", "/d/a"), {"attributes": {"k": b"v"}, "progress": shown.append, **NEW}),
            ("append", (b"de", "/e/a"), {"progress": shown.append, **NEW}),
            ("create", ("/c/a",), {"attributes": {"k": b"v"}, **NEW}),
            ("compose", (["/d/a", "/e/a"], "/f/a"), {"attributes": {"k": b"v"}, **NEW}),
            *((verb, (b"x", "/old"), {"size": 1 << 50}) for verb in ("put", "append")),
            *((verb, (b"x", "/old"), {"expected": old.inode + 1}) for verb in ("put", "append")),
            ("put", (b"x", "/old"), {"replace": False}),
            *(("compose", (["/c/a"], "/old"), how) for how in ({"replace": False}, {"expected": old.inode + 1})),
            *(("create", ("/old",), how) for how in ({}, {"replace": True, "expected": old.inode + 1})),
            ("get", ("/f/a", sink), {"offset": 1, "progress": shown.append}),
            ("read", ("/f/a", 1, 2), {}),
            ("mkdir", ("/m/n", True, 0o700), {}),
            ("symlink", ("/link", "old"), {}),
            ("chmod", ("/old", 0o640), {}),
            ("set_time", ("/old", 9), {}),
            ("stat", ("/link", False), {}),
            *(("rename", ("/f/a", "/c/a", replaces), {}) for replaces in (False, True)),
            ("remove", ("/link",), {}),
            ("change", ([op.Create("/n")],), {}),
            ("held", (files.content("/old").chunks[0],), {}),
            *((verb, (), {}) for verb in ("usage", "space", "snapshots")),
        ]
        found = []
        for verb, arguments, options in calls:
            try:
                found.append(call(verb, *arguments, **options))
            except Failure as error:
                found.append(repr(error))
        return [*found, shown, sink.getvalue(), list(files.walk("/"))]

    monkeypatch.setattr(connect, "RENEW_S", 1e6)  # a renewal would move the clock of one file system
    with Files("disk") as plain, Files("other") as beside:

        def call_async(verb: str, *arguments: Any, **options: Any) -> Any:
            async def work(client: Any) -> Any:
                return await getattr(client, verb)(*arguments, **options)

            return beside.run(work)

        found = outcomes(plain, lambda verb, *arguments, **options: getattr(plain, verb)(*arguments, **options))
        assert found == outcomes(beside, call_async)
    assert len(disk.sent(EndSession)) == 1


@timed
async def test_only_a_small_append_outlives_its_caller_and_its_end_is_never_logged(caplog):
    cluster = TimedCluster()
    cluster.slow({Submit: 1.0})
    files = GatheringClient(cluster, Ref("metadata"))

    for path, size in (("/small", SMALL_SIZE_MAX), ("/large", SMALL_SIZE_MAX + 1), ("/no/folder", 1)):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(files.append(bytes(size), path), 0.5)
    await asyncio.sleep(9)
    assert [each.name async for each in files.list("/")] == ["small"]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(files.append(b"1", "/unfinished"), 0.5)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()  # as at the end of a program
    await asyncio.sleep(1)
    gc.collect(1)

    assert caplog.messages == []


def test_a_listing_is_fetched_in_batches_as_it_is_read(disk, monkeypatch):
    monkeypatch.setattr(connect, "LIST_AT_ONCE", 2)
    with Files() as files:
        for name in "abcd":
            files.mkdir(f"/{name}")
        walk = files.walk("/")
        assert next(walk)[0] == "/"
        files.create("/Late")  # the first batch has the listing of the root already
        files.create("/c/late")

        assert [path for path, _ in walk] == ["/a", "/b", "/c", "/c/late", "/d"]
        assert [each.name for each in files.list("/", after="a")] == ["b", "c", "d"]
