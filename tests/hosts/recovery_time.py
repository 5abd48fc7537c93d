"""The time until all goes on after a host is cut off or a launcher killed: `python -m tests.hosts.recovery_time`.

A program on host `a` puts into a store again and again, and watches a node on `c`. The leader's host is cut off, then
the one of the node; then the launcher is killed, and another computer takes over. Printed are medians of some rounds.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.hosts.lab import ROOT, Lab, lab, missing
from tests.hosts.topologies import store_on

ROUNDS = 5

HOSTS = {name: f"address: 10.0.0.{number}" for number, name in enumerate("abcd", 1)}
TOPOLOGY = store_on("soon", HOSTS, "b, c, d", greeter="c")

PROGRAM = """
import asyncio, time
from nodes.kv.client import KvClient
from zactor import AsyncClient, Down

async def main():
    async with AsyncClient("soon") as client:
        kv = KvClient(client, [client.ref(name) for name in client.names("kv")], 10.0)

        async def put():
            last = time.time()
            while True:
                await kv.put(b"x", b"1")
                now = time.time()
                if now - last > 0.1:
                    print("gap", last, now, flush=True)
                last = now
                await asyncio.sleep(0.01)

        async def watch():
            async for notice in client.watch("greeter"):
                print("down" if isinstance(notice, Down) else "up", time.time(), flush=True)

        await asyncio.gather(put(), watch())

asyncio.run(main())
"""


def leader(hosts: Lab) -> str:
    """The host of the store's leader."""
    rows = [json.loads(line) for line in hosts.zactor("a", "raft", "status", "--json").stdout.splitlines()]
    return {"kv/0": "b", "kv/1": "c", "kv/2": "d"}[next(row["leader"] for row in rows if row["leader"])]


def main() -> None:
    """Measure, and print."""
    if missing():
        sys.exit(missing())
    with tempfile.TemporaryDirectory() as folder, lab(Path(folder), "a", "b", "c", "d", "e") as hosts:
        for name in "ae":
            (hosts.home(name) / "soon.yaml").write_text(TOPOLOGY)
        hosts.zactor("a", "up", "-d", "soon.yaml")
        gaps, downs = cuts(hosts)
        print(f"leader cut off: next put after {statistics.median(gaps) * 1000:.0f} ms (median of {len(gaps)})")
        print(f"host cut off: watchers told after {statistics.median(downs):.2f} s (peer_timeout is 5 s)")
        print(f"launcher killed: another goes on after {taken(hosts):.1f} s")
        hosts.zactor("e", "down")


def cuts(hosts: Lab) -> tuple[list[float], list[float]]:
    """Cut hosts off, and return how long puts paused, and how long a watcher was not told."""
    gaps, downs = [], []
    (hosts.home("a") / "program.py").write_text(PROGRAM)
    with (hosts.home("a") / "said").open("w+") as said:
        words = [*hosts.enter("a"), f"PYTHONPATH={ROOT}", sys.executable, "program.py"]
        with subprocess.Popen(words, stdout=said, stderr=said) as program:
            time.sleep(3)
            for _ in range(ROUNDS):
                gaps.append(_after(hosts, leader(hosts), said.name, "gap", 2))
                downs.append(_after(hosts, "c", said.name, "down", 1))
            program.kill()
    return gaps, downs


def _after(hosts: Lab, host: str, said: str, word: str, field: int) -> float:
    """Cut a host off; how long it took until the program said a word."""
    cut_s = time.time()
    hosts.cut(host)
    for _ in range(1000):
        time.sleep(0.02)
        lines = [line.split() for line in Path(said).read_text().splitlines()]
        found = [float(line[field]) for line in lines if line[0] == word and float(line[field]) > cut_s]
        if found:
            break
    else:
        raise AssertionError(Path(said).read_text())
    hosts.heal(host)
    time.sleep(4)
    return found[0] - cut_s


def taken(hosts: Lab) -> float:
    """Kill the launcher, and let another computer take over."""
    pid = json.loads(hosts.zactor("a", "ls", "--json").stdout)["pid"]
    hosts.run("a", "kill", "-9", str(pid))
    before_s = time.monotonic()
    hosts.zactor("e", "up", "--take", "-d", "soon.yaml")
    return time.monotonic() - before_s


if __name__ == "__main__":
    main()
