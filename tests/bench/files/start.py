"""What very many files cost the metadata server: memory, and the time of a start from a snapshot of them."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from nodes.files.clients.client import FilesClient
from nodes.raft.admin import RaftAdmin
from tests.bench.costs import memory_bytes
from tests.bench.files.namespace import path_of
from tests.bench.harness import Row, figure_of
from tests.bench.running import zactor
from tests.bench.worker import module
from zactor.clients.blocking import AsyncClient
from zactor.live.home.folders import Home
from zactor.live.world import Book

HERE = Path(__file__).parent

NAME = "bench-namespace"


class ManyFiles:
    """A snapshot of them, which whoever comes first makes, and what it costs to have it."""

    def __init__(self, folder: Path, count: int) -> None:
        self._folder = folder
        self._count = count
        self._filled_bytes: float | None = None
        self._started_bytes: float | None = None
        self._silence_s: float | None = None

    def rows(self) -> list[Row]:
        """Their memory as they came, the time of a start, and their memory after it, in this order."""
        files = f"of {self._count:,} files"
        return [
            Row(f"memory of each {files}", "B", self._fill, once=True),
            Row(f"start from a snapshot {files}", "s", self._start),
            Row(f"longest silence, snapshot {files}", "s", self._silence),
            Row(f"memory of each {files}, started", "B", self._memory_after_start),
        ]

    async def _fill(self) -> float:
        if self._filled_bytes is None:
            self._filled_bytes = await figure_of(*module("files.namespace", self._folder, self._count))
        return self._filled_bytes

    async def _start(self) -> float:
        """Seconds from `zactor up` until a file was found. Also takes the figures of the two rows after it."""
        await self._fill()
        self._started_bytes = None
        self._silence_s = None
        with tempfile.TemporaryDirectory(dir=self._folder.parent) as temporary:
            where = Path(temporary)
            async with _up(where) as book:
                empty_bytes = memory_bytes(_pid(book))
            state = where / NAME / "state" / "metadata"
            for name in [*state.glob("journal.*"), *state.glob("snapshot.*")]:
                name.unlink()
            for name in self._folder.iterdir():
                shutil.copy(name, state)
            started_ns = time.perf_counter_ns()
            async with _up(where) as book, AsyncClient(book) as client:
                files = FilesClient(client, client.ref("metadata"))
                await files.stat(path_of(self._count - 1))
                elapsed_ns = time.perf_counter_ns() - started_ns
                self._started_bytes = (memory_bytes(_pid(book)) - empty_bytes) / self._count
                self._silence_s = await self._longest_silence(client, files)
            return elapsed_ns / 1e9

    async def _longest_silence(self, client: AsyncClient, files: FilesClient) -> float:
        """Seconds between two answers while a snapshot of all files is written."""
        metadata = client.ref("metadata")
        taken = asyncio.ensure_future(RaftAdmin(client, (metadata,)).snapshot(metadata))
        longest_s = 0.0
        while not taken.done():
            began_s = time.perf_counter()
            await files.stat(path_of(0))
            longest_s = max(longest_s, time.perf_counter() - began_s)
        await taken
        return longest_s

    async def _silence(self) -> float:
        if self._silence_s is None:
            await self._start()
        figure, self._silence_s = self._silence_s, None  # each round has its own start
        assert figure is not None
        return figure

    async def _memory_after_start(self) -> float:
        if self._started_bytes is None:
            await self._start()
        figure, self._started_bytes = self._started_bytes, None
        assert figure is not None
        return figure


@asynccontextmanager
async def _up(folder: Path) -> AsyncIterator[Path]:
    """The book of a run, whose state stays when it ends."""
    await zactor(folder, "up", str(HERE / "namespace.yaml"), "-d")
    try:
        home = Home(folder / NAME, NAME)
        yield home.run_folder(home.runs()[-1]) / "book.json"
    finally:
        await zactor(folder, "down", "-t", NAME)


def _pid(book: Path) -> int:
    pid = msgspec.json.decode(book.read_bytes(), type=Book).processes["metadata"].pid
    assert pid is not None, "it is up"
    return pid
