"""The rows of `bench files` for `zactor fs mount`: beside the mount of SeaweedFS, and beside our own client."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec

from tests.bench.costs import Disk
from tests.bench.harness import Measure, Peer, Row, Scale, Unit, unmeasured
from tests.bench.peers.filesystems import MOUNTS, NAMESPACES, missing
from tests.bench.running import launched
from tests.bench.worker import Worker, module, worker
from zactor.live.world import Book

NAME = "bench-files-mount"

MOUNT = "mount"
CACHED = "mount --cache 1s"
CLIENT = "our client"

OWN_MOUNTS = ("unshare", "--mount")


class MountRows:
    """Starts each side at its first turn. All of ours use one topology."""

    def __init__(self, stack: AsyncExitStack, disk: Disk, folder: Path) -> None:
        self._stack = stack
        self._disk = disk
        self._folder = folder
        self._workers: dict[str, Worker] = {}
        self._run: Path | None = None

    def rows(self, scale: Scale) -> list[Row]:
        """Large files, small ones, trees, and writes in place. Without FUSE the rows say what is missing."""
        stream = {"size_bytes": scale.size_bytes or ((32 if scale.quick else 512) << 20)}
        small = {"count": 100 if scale.quick else 1_000, "width": 8}
        tree = {"count": 50 if scale.quick else 1_000}
        cases: list[tuple[str, str, str, Unit, Mapping[str, int], list[str]]] = [
            (MOUNT, "write", "write", "B/s", stream, [CLIENT, *MOUNTS]),
            (MOUNT, "read", "read", "B/s", stream, [CLIENT, *MOUNTS]),
            (MOUNT, "durable 4 KiB files, 8 threads", "small", "1/s", small, [*MOUNTS]),
        ]
        for side in (MOUNT, CACHED):
            for title, case in (("tar x", "unpack"), ("git status", "status"), ("ls -lR", "list")):
                cases.append((side, f"{title}, files", case, "1/s", tree, [*MOUNTS]))
        for megabytes in (1, 5, 50) if scale.quick else (1, 50, 500):
            values = {"size_bytes": megabytes * 10**6, "count": 20 if scale.quick else 200}
            cases.append((MOUNT, f"SQLite transactions in {megabytes} MB", "transactions", "1/s", values, [*MOUNTS]))
        megabytes = 16 if scale.quick else 256
        for writes in (0, 600 if scale.quick else 10_000):
            values = {"size_bytes": megabytes << 20, "writes": writes}
            title = f"{megabytes} MiB after {writes:,} writes"
            cases.append((MOUNT, f"read of {title}", "reread", "B/s", values, [*MOUNTS]))
            cases.append((MOUNT, f"space of {title}", "space", "B", values, []))
        no_mount = _why_no_mount()
        rows = []
        for side, title, case, unit, values, peers in cases:
            ours = unmeasured if no_mount else self._measure(side, case, values)
            if not peers and not no_mount:
                rows.append(Row(f"{side}: {title}", unit, ours, once=True))
            for name in peers:
                mend = no_mount or (missing(name) if name in MOUNTS else "")
                peer = Peer(name, self._measure(name, case, values), missing=bool(mend), mend=mend)
                rows.append(Row(f"{side}: {title}", unit, ours, peer))
        return rows

    def _measure(self, side: str, case: str, values: Mapping[str, int]) -> Measure:
        async def measure() -> float:
            if side not in self._workers:
                self._workers[side] = await self._start(side)
            if case == "space":
                return await self._workers[side].amount(case, **values)
            return await self._workers[side].measure(case, **values)

        return measure

    async def _start(self, side: str) -> Worker:
        where = self._folder / str(len(self._workers))
        where.mkdir()
        if side in MOUNTS:
            command = (*NAMESPACES, *module("peers.filesystems", side, where))
            return await self._stack.enter_async_context(worker(self._disk, *command))
        if self._run is None:
            topology = launched(Path(__file__).with_name("files-mount.yaml"), NAME)
            self._run = await self._stack.enter_async_context(topology)
        book = self._run / "book.json"
        mounting = (*OWN_MOUNTS, *module("files.mounted", NAME, where, *side.split()[1:]))
        started = worker(self._disk, *(module("files.client", book) if side == CLIENT else mounting))
        ours = await self._stack.enter_async_context(started)
        processes = msgspec.json.decode(book.read_bytes(), type=Book).processes.values()
        ours.beside = tuple(each.pid for each in processes if each.pid is not None)
        return ours


def _why_no_mount() -> str:
    if not all(map(shutil.which, ("fusermount3", "git"))):
        return "apt-get install fuse3 git"
    if not Path("/dev/fuse").exists() or subprocess.run([*OWN_MOUNTS, "true"], capture_output=True).returncode:
        return "be root, where there is /dev/fuse and unshare may make namespaces"
    return ""
