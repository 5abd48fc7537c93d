"""Puts during the deploys of a subclass of `kv.store`: `python -m tests.bench.raft.deploys`."""

from __future__ import annotations

import asyncio
import itertools
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from nodes.kv import KvClient
from tests.bench.running import ROOT
from zactor import AsyncClient, Failure
from zactor.live.home.folders import Home

CONFIGS = ("raft-kv", "paxos-kv", "paxos-roles")
CLIENTS = 16
DEPLOYS = 5
PAUSE_S = 0.005
CALM_S = 1.0

STORE = 'from zactor.topology.plugins.registry import machine\n\nclass Store(machine("kv.store")):\n    EDITION = {}\n'


def zactor(folder: Path, *words: str) -> None:
    """Run a command, which must succeed."""
    subprocess.run([ROOT / "bin" / "zactor", *words], cwd=folder, check=True, stdout=subprocess.DEVNULL)


async def measured(folder: Path, name: str) -> str:
    """Deploy several times while clients put, and describe the puts."""
    times_s: list[float] = []
    failures: list[Failure] = []

    async def put_until(deploys: asyncio.Task[None], store: KvClient, number: int) -> None:
        for count in itertools.takewhile(lambda _: not deploys.done(), itertools.count()):
            began_s = time.monotonic()
            try:
                await store.put(b"%d-%d" % (number, count % 500), bytes(100))
            except Failure as failure:
                failures.append(failure)
            times_s.append(time.monotonic() - began_s)
            await asyncio.sleep(PAUSE_S)

    async def deploy() -> None:
        for edition in range(1, DEPLOYS + 1):
            await asyncio.sleep(CALM_S)
            (folder / "store.py").write_text(STORE.format(edition))
            await asyncio.to_thread(zactor, folder, "up", "--code")

    async with AsyncClient(Home(folder / ".zactor" / name, name)) as client:
        peers = [client.ref(each) for each in client.names("kv")]
        await KvClient(client, peers).put(b"first", b"")  # the first election is no part of a deploy
        deploys = asyncio.create_task(deploy())
        await asyncio.gather(deploys, *(put_until(deploys, KvClient(client, peers), each) for each in range(CLIENTS)))
    took = f"median {statistics.median(times_s) * 1e3:.1f} ms, slowest {max(times_s) * 1e3:.0f} ms"
    return f"{name}: {DEPLOYS} deploys, {len(times_s)} puts, {len(failures)} failed, {took}"


def main() -> None:
    """Measure each kind of group."""
    for name in CONFIGS:
        with tempfile.TemporaryDirectory(prefix="bench-") as temporary:
            folder = Path(temporary)
            text = (ROOT / "configs" / f"{name}.yaml").read_text()
            (folder / "topology.yaml").write_text(text.replace("machine: kv.store", 'machine: "./store.py:Store"'))
            (folder / "store.py").write_text(STORE.format(0))
            zactor(folder, "up", "-d")
            try:
                print(asyncio.run(measured(folder, name)))
            finally:
                zactor(folder, "down")


if __name__ == "__main__":
    main()
