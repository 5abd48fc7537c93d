"""The parts that measure for a benchmark count what they say, and fail with a cause. No benchmark runs here."""

from __future__ import annotations

import asyncio
import mmap
import os
import sys
from pathlib import Path

import pytest

from tests.bench import costs
from tests.bench.costs import Disk
from tests.bench.files.content import Check, Source, pieces
from tests.bench.raft import load
from tests.bench.raft.load import Load, measured
from tests.bench.worker import worker
from zactor.errors import UserError

pytestmark = pytest.mark.costly

SIZE = 3 << 20


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(tmp_path, "any file system", None)


def test_a_worker_that_fails_is_named(disk: Disk) -> None:
    async def start() -> None:
        async with worker(disk, sys.executable, "-c", "raise SystemExit(3)"):
            pass

    with pytest.raises(RuntimeError, match="has ended with 3"):
        asyncio.run(start())


def test_a_load_that_fails_is_named(disk: Disk) -> None:
    silent = 'print(\'{"measuring": true}\\n{"rate": 1, "p50_us": 1, "p99_us": 1}\'); raise SystemExit(3)'

    with pytest.raises(RuntimeError, match="ended with 3"):
        asyncio.run(measured(Load("put", 1, 0, 0), disk, (), sys.executable, "-c", silent))


def test_a_client_more_than_connections_shares_one() -> None:
    assert Load("put", 256, 2, 10).words() == ("put", "256", str(load.CONNECTIONS), "10000", "256", "2", "10")
    assert Load("put", 1, 2, 10).words()[1:3] == ("1", "1")


@pytest.mark.skipif(not Path("/dev/shm").is_mount(), reason="there is no /dev/shm")
def test_a_folder_in_memory_is_refused_with_the_mend() -> None:
    with pytest.raises(UserError, match=r"is in memory \(tmpfs\): set TMPDIR to a folder on a disk"):
        costs.disk_of(Path("/dev/shm"))


def test_the_cpu_of_children_that_are_gone_counts() -> None:
    async def burn() -> float:
        before_s = costs.cpu_s(os.getpid())
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", "sum(range(10_000_000))")
        await process.wait()
        return costs.cpu_s(os.getpid()) - before_s

    assert asyncio.run(burn()) > 0.02


def test_the_peak_of_a_process_is_what_it_had_once() -> None:
    costs.forget_peak(os.getpid())
    before = costs.peak_bytes(os.getpid())
    with mmap.mmap(-1, 64 << 20) as memory:  # `malloc` may give pages that the process has already
        for offset in range(0, len(memory), mmap.PAGESIZE):
            memory[offset] = 1
    peak = costs.peak_bytes(os.getpid())

    assert peak - before > 60 << 20
    costs.forget_peak(os.getpid())
    assert costs.peak_bytes(os.getpid()) < peak - (60 << 20)


def test_content_that_differs_is_noticed_whatever_its_pieces() -> None:
    right, wrong = Check(SIZE), Check(SIZE)
    source = Source(SIZE)
    while piece := source.read(100_000):
        right.take(piece)
    right.finish()
    for piece in list(pieces(SIZE))[::-1]:
        wrong.take(piece)

    with pytest.raises(RuntimeError, match="they should be"):
        wrong.finish()
