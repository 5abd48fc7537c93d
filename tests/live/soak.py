"""Runs the tour, the shop and jobs with limits and feeds under kills. Checks that memory, files and disk stay level.

    python -m tests.live.soak [MINUTES]        # an hour

A kill would hide a leak, so some processes are never killed. The customers use the same keys again and again, and a
finished checkout is soon erased: what the application stores does not grow either. It ends with 1 if an answer is
wrong, or if a figure of the last quarter of the time is above that of the second quarter.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import random
import re
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import httpx

from nodes.files import AsyncFiles
from tests.docs.pages import ROOT
from tests.live import soak_jobs
from tests.live.running import Launched, private_runtime, tried
from tests.live.soak_jobs import JOURNAL_BYTES, PATIENCE_S
from tests.support.ports import free_port

MIB = 1 << 20
CUSTOMERS = 4
ORDERS_OF_EACH = 100
PAUSE_S = 1.0
KILL_EVERY_S = 15.0
KILLED = {
    "jobs": ("jobs/0", "crm"),
    "shop": ("carts/0", "stock/0", "checkouts/0", "orders/0", "checkouts/1"),
    "tour": ("store/0", "kv/0", "acceptor/0", "proposer/0", "tally"),
}

ROOM = {"memory": 4 * MIB, "open files": 16, "files": 8, "state": 4 * MIB}
"""By how much a figure may rise, beside a tenth of itself. A journal alone goes up and down by some MiB, and a
recording holds an open file for each of its 16 segments.
"""

RING_BYTES = 64 * MIB
"""The limit of the log and of the recording of a process. They grow until they reach it."""

Figures = Counter[tuple[str, str]]


def own_bytes(pid: int) -> int:
    """Return the memory of a process without the files that it maps, such as its recording."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) << 10


def figures_of(launched: Launched) -> Figures:
    """Measure the processes that are never killed, and the folders of all."""
    found: Figures = Counter()
    processes = {name: each.pid for name, each in launched.book().processes.items()}
    for name, pid in (processes | {"launcher": launched.process.pid}).items():
        if name not in KILLED[launched.name]:
            found["memory", f"{launched.name} {name}"] = own_bytes(pid)
            found["open files", f"{launched.name} {name}"] = len(os.listdir(f"/proc/{pid}/fd"))
    for folder, _, names in os.walk(launched.home.folder):
        is_of_a_run = Path(folder).is_relative_to(launched.run_folder())
        for name in names:
            with suppress(FileNotFoundError):
                found["logs" if is_of_a_run else "state", launched.name] += Path(folder, name).stat().st_blocks * 512
                found["files", launched.name] += not is_of_a_run
    assert found["logs", launched.name] <= 2 * RING_BYTES * (len(processes) + 1)
    return found


@asynccontextmanager
async def gateway(port: int, done: Counter[str]) -> AsyncIterator[Callable[..., Awaitable[object]]]:
    """Yield a function that asks by HTTP. No request is repeated, since no gateway or worker is killed."""
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=PATIENCE_S, trust_env=False) as api:

        async def post(path: str, **fields: object) -> object:
            answer = await api.post(f"/v1/{path}", json=fields)
            assert answer.is_success, (path, answer.text)
            done["requests"] += 1
            return json.loads(answer.content or b"null")

        yield post


async def customer(port: int, name: int, done: Counter[str]) -> None:
    async with gateway(port, done) as post:
        for number in itertools.count():
            order, item = f"{name}-{number % ORDERS_OF_EACH}", f"item-{name}"
            assert await post(f"stock:{item}/Restock", count=1) == 1
            assert await post(f"carts:{name}-{number}/Add", item=item) == 1
            await post(f"carts:{name}-{number}/Buy", order=order)
            await post(f"checkouts:{order}/Approve")
            assert await post(f"checkouts:{order}/Place", items=[item]) == f"free-{order}"
            done["orders"] += 1
            await asyncio.sleep(PAUSE_S)


async def reporter(tour: Launched, port: int, done: Counter[str]) -> None:
    """Publish, read and remove articles, and come again with new connections."""
    while True:
        async with gateway(port, done) as post, AsyncFiles(tour.file) as files:
            for _ in range(20):
                text = random.randbytes(10_000).hex()
                number = await post("newspaper/Publish", section="news", text=text)
                assert await post("newspaper/Read", section="news") == text
                await files.remove(f"/news/{number}.txt")
                done["articles"] += 1
                await asyncio.sleep(PAUSE_S / 2)


async def killer(topologies: list[Launched], done: Counter[str]) -> None:
    for launched, name in itertools.cycle((each, name) for each in topologies for name in KILLED[each.name]):
        await asyncio.sleep(KILL_EVERY_S)
        killed = await asyncio.to_thread(tried, "kill", name, "-t", str(launched.file), folder=launched.folder)
        done["kills"] += killed.returncode == 0


async def measure(shop: Launched, tour: Launched, jobs: Launched, ports: list[int], minutes: float) -> list[Figures]:
    """Return the highest figures of each quarter of the time."""
    done: Counter[str] = Counter()
    quarters: list[Figures] = []
    work = [reporter(tour, ports[1], done), killer([jobs, shop, tour], done), soak_jobs.board_reader(jobs.file, done)]
    work += [soak_jobs.author(jobs.file, name, done) for name in range(CUSTOMERS)]
    work += [customer(ports[0], name, done) for name in range(CUSTOMERS)]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each) for each in work]
        for _ in range(4):
            highest, until_s = Counter(), time.monotonic() + minutes * 15
            while time.monotonic() < until_s:
                await asyncio.sleep(min(15, minutes))
                highest |= figures_of(shop) + figures_of(tour) + figures_of(jobs)
            quarters.append(highest)
            print(", ".join(f"{count} {what}" for what, count in sorted(done.items())), flush=True)
        for task in tasks:
            task.cancel()
    return quarters


def stays_level(quarters: list[Figures]) -> bool:
    """Print each figure by quarters. Return whether none has risen."""
    is_level = True
    for what, whose in sorted(quarters[-1]):
        values = [each[what, whose] for each in quarters]
        has_risen = what in ROOM and values[3] > 1.1 * values[1] + ROOM[what]
        shown = " ".join(f"{value:8}" if "files" in what else f"{value / MIB:6.1f} M" for value in values)
        print(f"{what:11}{whose:24}{shown}{'  RISES' * has_risen}")
        is_level &= not has_risen
    return is_level


def soak(folder: Path, minutes: float) -> bool:
    ports = [free_port() for _ in range(3)]
    shutil.copytree(ROOT / "configs", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns(".zactor"))
    source = folder / "shop/shop.py"
    source.write_text(re.sub(r"keyed=True|\(Workflow", rf"\g<0>, snapshot_bytes={JOURNAL_BYTES}", source.read_text()))
    topology = folder / "shop/shop.yaml"

    def launched(file: Path, *changes: str) -> Launched:
        return Launched(file.parent, file.read_text(), *(f"--set={change}" for change in changes))

    with (
        launched(topology, f"port={ports[0]}", "replicas=3", "copies=3", "checkouts.retention=20s") as shop,
        launched(folder / "tour.yaml", f"http_port={ports[1]}", f"zeromq_port={ports[2]}") as tour,
        Launched(folder / "jobs", soak_jobs.TOPOLOGY) as jobs,
    ):
        return stays_level(asyncio.run(measure(shop.ready(), tour.ready(), jobs.ready(), ports, minutes)))


if __name__ == "__main__":
    with private_runtime(), tempfile.TemporaryDirectory() as temporary:
        sys.exit(not soak(Path(temporary), float(sys.argv[1]) if sys.argv[1:] else 60))
