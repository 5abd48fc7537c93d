"""Changes of all kinds through one client that lives long. A command of its own.

    python -m tests.nodes.files.lifetime              # 100,000 changes, which takes some minutes
    python -m tests.nodes.files.lifetime 5000

A tenth of the puts does not say its size. A change that fails ends it. Then the old system and a fresh one take turns:
so whatever else the machine does, it does to both. It prints what a change costs each process of both, and ends with 1
if one of the old system takes a quarter more than its fresh twin.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from io import BytesIO
from itertools import count
from pathlib import Path

import zactor
from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import AsyncFiles
from tests.live.running import private_runtime

CHUNK_SIZE = 384 << 10

TOPOLOGY = f"""\
nodes:
  metadata: {{kind: files.metadata, links: {{servers: store}}, settings: {{chunk_size: {CHUNK_SIZE >> 10}KiB}}}}
  store: {{kind: files.server, replicas: 2}}
"""

SMALL, LONG = 100, CHUNK_SIZE * 3 // 4
"""Bytes of a put that says its size, and of one that does not: it asks for a second chunk, which never comes."""

AT_ONCE = 16
TURNS = 30
TURN_CHANGES = 110


async def changes(files: FilesClient, top: str = "") -> AsyncIterator[None]:
    """Make one change after the other, for ever. What a round of eleven has made is gone at its end."""
    if top:
        await files.mkdir(top)
    for number in count():
        folder = f"{top}/{number}"
        content = number.to_bytes(4, "big") * ((SMALL if number % 5 else LONG) // 4)
        await files.mkdir(folder)
        yield
        if number % 5:
            await files.put(BytesIO(content), f"{folder}/a", size=len(content))
        else:
            await files.put(_pieces(content), f"{folder}/a")
        yield
        await files.create(f"{folder}/b")
        yield
        await files.chmod(f"{folder}/b", 0o600)
        yield
        await files.symlink(f"{folder}/link", "b")
        yield
        await files.rename(f"{folder}/a", f"{folder}/b")
        yield
        await files.put(BytesIO(content[:SMALL]), f"{folder}/a", size=SMALL)
        yield
        assert await files.read(f"{folder}/link") == content
        for path in ("/link", "/a", "/b", ""):
            await files.remove(folder + path)
            yield


async def _pieces(content: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(content), 100_000):
        yield content[start : start + 100_000]


class System:
    """A file system with processes of its own, and one client here."""

    def __init__(self, files: FilesClient, pids: dict[str, int]) -> None:
        self._files = files
        self._pids = pids | {"client": os.getpid()}
        self._changes = changes(files, "/in-turns")
        self.costs_ns: dict[str, list[float]] = defaultdict(list)  # of a change, by process, for each turn

    @classmethod
    async def start(cls, stack: AsyncExitStack, folder: Path, name: str) -> System:
        """Start one, which ends with `stack`."""
        file = folder / f"{name}.yaml"
        file.write_text(f"name: {name}\n{TOPOLOGY}")
        run = await stack.enter_async_context(zactor.launch(file))
        files = await stack.enter_async_context(AsyncFiles(file))
        return cls(files, {node: each.pid or 0 for node, each in run.book.processes.items()})

    async def grow_old(self, total: int) -> None:
        """Make `total` changes, several at once."""

        async def work(number: int) -> None:
            each = changes(self._files, f"/{number}")
            for _ in range(total // AT_ONCE):
                await anext(each)

        await asyncio.gather(*map(work, range(AT_ONCE)))

    async def take_turn(self) -> None:
        """Make some changes, one after the other, and note their cost."""
        before = {name: _cpu_ns(pid) for name, pid in self._pids.items()}
        for _ in range(TURN_CHANGES):
            await anext(self._changes)
        for name, pid in self._pids.items():
            self.costs_ns[name].append((_cpu_ns(pid) - before[name]) / TURN_CHANGES)


def _cpu_ns(pid: int) -> int:
    """The CPU time of all threads of a process, from the scheduler."""
    tasks = Path(f"/proc/{pid}/task")
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks.iterdir())


async def live(folder: Path, total: int) -> bool:
    """Make `total` changes with real processes. Returns whether a change then costs no more than in a fresh system."""
    async with AsyncExitStack() as stack:
        old = await System.start(stack, folder, "old")
        began_s = time.monotonic()
        await old.grow_old(total)
        print(f"{total} changes, {AT_ONCE} at once: {total / (time.monotonic() - began_s):.0f}/s", flush=True)
        fresh = await System.start(stack, folder, "fresh")
        for turn in range(TURNS):
            for system in (old, fresh) if turn % 2 else (fresh, old):
                await system.take_turn()
    ratios = []
    for name, costs_ns in old.costs_ns.items():
        was_ns, is_ns = statistics.median(fresh.costs_ns[name]), statistics.median(costs_ns)
        ratios.append(is_ns / was_ns)
        print(f"{name:10} {is_ns / 1e6:.3f} ms a change, fresh {was_ns / 1e6:.3f} ms: {ratios[-1]:.2f}")
    return max(ratios) < 1.25


def main(words: list[str]) -> int:
    """Run with the number of changes from the command line, or 100,000. Returns the exit code."""
    with private_runtime(), tempfile.TemporaryDirectory() as name:
        return 0 if asyncio.run(live(Path(name), int(words[0]) if words else 100_000)) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
