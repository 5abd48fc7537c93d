"""`bench idle`: the CPU that the tour and a client take in each second without work, beside zactor 0.2.0."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from pathlib import Path

from tests.bench.costs import family
from tests.bench.harness import Bench, Peer, Row, Scale
from tests.bench.running import ROOT
from tests.support.older import RELEASES
from tests.support.ports import free_port
from zactor.live.home.folders import Home

BEFORE = "0.2.0"

SETTLE_S = 10.0
"""Seconds after a start, in which leaders are elected and clocks are set."""

CLIENT = """
import sys, time, zactor
from nodes.hello import Greet
with zactor.Client(sys.argv[1]) as client:
    client.ask("greeter", Greet(name="world"))
    time.sleep(1)
    before_s = time.process_time()
    time.sleep(float(sys.argv[2]))
    print(time.process_time() - before_s)
"""


class _Checkout:
    """One version of zactor. Its topology runs only while it is measured."""

    def __init__(self, source: Path, span_s: float) -> None:
        self._source = source
        self._span_s = span_s

    async def tour(self) -> float:
        """Return the microseconds of CPU in a second, of the launcher and all processes."""
        ports = ("--set", f"http_port={free_port()}", "--set", f"zeromq_port={free_port()}")
        async with self._launched("tour", *ports) as home:
            await asyncio.sleep(SETTLE_S)
            lock = home.running()
            book = json.loads((home.run_folder(lock.run) / "book.json").read_text())
            pids = family(lock.pid, *[entry["pid"] for entry in book["processes"].values()])
            before_ns = sum(map(_cpu_ns, pids))
            await asyncio.sleep(self._span_s)
            return (sum(map(_cpu_ns, pids)) - before_ns) / 1e3 / self._span_s

    async def client(self) -> float:
        """Return the microseconds of CPU in a second, of a program that has asked once and stays connected."""
        async with self._launched("quickstart") as home:
            run = home.run_folder(home.running().run)
            printed = await self._python(home, "-c", CLIENT, str(run), str(self._span_s))
            return float(printed) * 1e6 / self._span_s

    @contextlib.asynccontextmanager
    async def _launched(self, name: str, *options: str) -> AsyncIterator[Home]:
        file = f"configs/{name}.yaml"
        with tempfile.TemporaryDirectory() as temporary:
            home = Home(Path(temporary, name), name)
            try:
                await self._python(home, "-m", "zactor", "up", "-d", file, *options)
                yield home
            finally:
                if home.running() is not None:
                    await self._python(home, "-m", "zactor", "down", "-t", file)

    async def _python(self, home: Home, *words: str) -> bytes:
        environment = os.environ | {"ZACTOR_DIR": str(home.folder.parent), "PYTHONPATH": str(self._source)}
        command = (sys.executable, *words)
        return await asyncio.to_thread(subprocess.check_output, command, cwd=self._source, env=environment)


def _cpu_ns(pid: int) -> int:
    """Read the CPU clock of a process, as clock_getcpuclockid(3) numbers it. The ticks in /proc are too coarse."""
    return time.clock_gettime_ns(~pid << 3 | 2)


@contextlib.asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    span_s = 3.0 if wanted.quick else 10.0
    with tempfile.TemporaryDirectory() as temporary:
        is_missing = not _unpack(RELEASES[BEFORE], temporary)
        ours = _Checkout(ROOT, span_s)
        theirs = _Checkout(Path(temporary), span_s)
        name = f"zactor {BEFORE}"
        fix = "git fetch --unshallow"
        yield [
            Row("tour: CPU a second", "us", ours.tour, Peer(name, theirs.tour, is_missing, fix)),
            Row("client: CPU a second", "us", ours.client, Peer(name, theirs.client, is_missing, fix)),
        ]


def _unpack(commit: str, folder: str) -> bool:
    """Unpack a commit. Return False if this checkout lacks the commit."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, "zactor", "nodes", "configs"], capture_output=True)
    if archive.returncode:
        return False
    subprocess.run(["tar", "-xC", folder], input=archive.stdout, check=True)
    return True


BENCH = Bench(_open, rounds=3, rounds_quick=1)
