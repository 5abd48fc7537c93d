"""A save has everything that was answered before, of all nodes at one moment, and comes back elsewhere."""

from __future__ import annotations

import asyncio
import io
import itertools
import json
import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import AsyncFiles
from nodes.files.messages import NotFound
from nodes.kv.client import KvClient
from tests.live.running import Launched, eventually, eventually_in_loop, kind, tried, word, zactor
from zactor.clients.blocking import AsyncClient, Client
from zactor.launchers.control import IsThere, with_image
from zactor.live.state.cow_snapshot import IMAGES, Image

pytestmark = [pytest.mark.live, pytest.mark.extra]

CHAIN = f"""\
name: chain
nodes:
  first: {{kind: {kind("Notebook")}}}
  second: {{kind: {kind("Notebook")}}}
  third: {{kind: {kind("Notebook")}}}
"""
NAMES = ("first", "second", "third")
SAVES = 12

STORE = """\
name: group
nodes:
  kv: {kind: KIND.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store, snapshot_bytes: 64KiB}}
"""
WRITERS = 8
PUTS = 500

FILE_SYSTEM = """\
name: files
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {chunk_size: 1MiB, survey_every: 200ms}}
  store: {kind: files.server, replicas: 3, settings: {capacity: 1GiB}}
"""
SIZES = (100, 30_000, 300_000, 3_000_000)
FILES = 30


@asynccontextmanager
async def going_on(*works: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    """Do some work again and again, until the block ends. None of it may fail."""

    async def repeat(work: Callable[[], Awaitable[None]]) -> None:
        while not is_over:
            await work()

    is_over = False
    tasks = [asyncio.create_task(repeat(work)) for work in works]
    try:
        yield
    finally:
        is_over = True
        await asyncio.gather(*tasks)


async def save(launched: Launched, where: str) -> Path:
    """Save, while the loop goes on."""
    await asyncio.to_thread(zactor, "save", where, folder=launched.folder)
    return launched.folder / where


def test_all_nodes_are_saved_as_they_are_at_one_moment(tmp_path: Path) -> None:
    """Each number comes to the first notebook, then to the second, then to the third: so none is ahead of another."""
    known = 0

    async def write(client: AsyncClient) -> None:
        nonlocal known
        for name in NAMES:
            await client.ask(name, word("Note")(number=known + 1))
        known += 1

    async def main(launched: Launched) -> None:
        async with launched.client() as client:
            await write(client)
            async with going_on(lambda: write(client)):
                for turn in range(SAVES):
                    answered = known
                    state = await save(launched, f"save-{turn}") / "state"
                    first, second, third = (int((state / name / "last").read_bytes()) for name in NAMES)
                    assert first >= second >= third >= first - 1
                    assert third >= answered

    with Launched(tmp_path, CHAIN) as launched:
        asyncio.run(main(launched.ready()))


def tell(launched: Launched, number: int) -> None:
    """Let all notebooks keep a number."""
    with Client(launched.file) as client:
        for name in NAMES:
            client.ask(name, word("Note")(number=number))


def test_a_save_that_is_given_up_leaves_nothing_behind(tmp_path: Path) -> None:
    def work(_number: int, _is_there: IsThere) -> None:
        tell(launched, 2)
        assert list(launched.home.state.rglob(IMAGES))
        raise KeyboardInterrupt

    with Launched(tmp_path, CHAIN) as launched:
        tell(launched.ready(), 1)
        with pytest.raises(KeyboardInterrupt):
            with_image(launched.home, work)
        eventually(lambda: not any(IMAGES in names for _, names, _ in os.walk(launched.home.state)))
        eventually(lambda: tried("save", "saved", folder=tmp_path).returncode == 0)


def test_an_image_stays_what_it_is_when_its_nodes_are_killed_stopped_and_started(tmp_path: Path) -> None:
    def work(number: int, is_there: IsThere) -> None:
        tell(launched, 2)
        for verb, name in (("kill", "first"), ("restart", "second"), ("stop", "third"), ("start", "third")):
            zactor(verb, name, folder=tmp_path)
            if verb != "stop":
                tell(launched, 3)
        found = {path: b"".join(pieces) for path, pieces in Image(launched.home.state, number).files()}
        assert [found[f"{name}/last"] for name in NAMES] == [b"00000001"] * 3
        assert is_there(0.0)

    with Launched(tmp_path, CHAIN) as launched:
        tell(launched.ready(), 1)
        with_image(launched.home, work)
        assert [(launched.home.state / name / "last").read_bytes() for name in NAMES] == [b"00000003"] * 3
        assert not list(launched.home.state.rglob(IMAGES))


def restored(folder: Path, topology: str) -> Launched:
    """The same topology in another place, with what was saved."""
    elsewhere = folder / "elsewhere"
    elsewhere.mkdir()
    (elsewhere / "t.yaml").write_text(topology)
    zactor("restore", "../saved", "-t", "t.yaml", folder=elsewhere)
    return Launched(elsewhere, topology)


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_every_put_that_was_answered_before_a_save_is_there_when_it_is_restored(tmp_path: Path, algorithm: str) -> None:
    answered: dict[bytes, bytes] = {}
    numbers = itertools.count()

    async def put(store: KvClient) -> None:
        key = b"%06d" % next(numbers)
        await store.put(key, key * 50)
        answered[key] = key * 50

    def store_of(client: AsyncClient) -> KvClient:
        return KvClient(client, [client.ref(f"kv/{number}") for number in range(3)])

    async def write(launched: Launched) -> dict[bytes, bytes]:
        async with launched.client() as client:
            async with going_on(*[partial(put, store_of(client))] * WRITERS):
                await eventually_in_loop(lambda: len(answered) >= PUTS)
                before = dict(answered)
                await save(launched, "saved")
                assert len(answered) > len(before)
            return before

    async def read(launched: Launched) -> dict[bytes, bytes]:
        async with launched.client() as client:
            return {item.key: item.value for item in (await store_of(client).range(b"0", b"a")).items}

    def agree(launched: Launched) -> bool:
        done = tried(algorithm, "status", "--json", folder=launched.folder)
        return (
            len({(each.get("applied"), each.get("digest")) for each in map(json.loads, done.stdout.splitlines())}) == 1
        )

    topology = STORE.replace("KIND", algorithm)
    with Launched(tmp_path, topology) as launched:
        expected = asyncio.run(write(launched.ready()))
    with restored(tmp_path, topology) as launched:
        found = asyncio.run(read(launched.ready()))
        assert expected.items() <= found.items()
        zactor("kv", "put", "more", "and more", folder=launched.folder)
        eventually(lambda: agree(launched))


def test_files_that_were_put_before_a_save_are_whole_when_it_is_restored(tmp_path: Path) -> None:
    rng = random.Random(1)
    numbers = itertools.count()
    stays: dict[str, bytes] = {}
    changes: dict[str, list[bytes | None]] = {f"/changes-{number}": [None] for number in range(4)}

    async def put(files: FilesClient) -> None:
        path, content = f"/stays-{next(numbers)}", rng.randbytes(rng.choice(SIZES))
        await files.put(io.BytesIO(content), path)
        stays[path] = content

    async def change(files: FilesClient, path: str) -> None:
        content = rng.randbytes(rng.choice(SIZES)) if rng.random() < 0.7 else None
        changes[path].append(content)
        if content is not None:
            await files.put(io.BytesIO(content), path)
        elif changes[path][-2] is not None:
            await files.remove(path)

    async def write(launched: Launched) -> dict[str, bytes]:
        async with AsyncFiles(launched.file) as files:
            works = [partial(put, files), *(partial(change, files, path) for path in changes)]
            async with going_on(*works):
                await eventually_in_loop(lambda: len(stays) >= FILES)
                before = dict(stays)
                await save(launched, "saved")
                await eventually_in_loop(lambda: len(stays) > len(before))
            return before

    async def read(launched: Launched, path: str) -> bytes | None:
        async with AsyncFiles(launched.file) as files:
            content = io.BytesIO()
            try:
                await files.get(path, content)
            except NotFound:
                return None
            return content.getvalue()

    with Launched(tmp_path, FILE_SYSTEM) as launched:
        expected = asyncio.run(write(launched.ready()))
    with restored(tmp_path, FILE_SYSTEM) as launched:
        launched.ready()
        assert {path: asyncio.run(read(launched, path)) for path in expected} == expected
        for path, contents in changes.items():
            assert asyncio.run(read(launched, path)) in contents
        assert "no problem" in zactor("fs", "fsck", "--verify", folder=launched.folder).stdout
