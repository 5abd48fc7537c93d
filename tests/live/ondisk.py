"""Trials of a store on a disk of its own: `python -m tests.live.ondisk power` takes its power away, `full` fills it.

The disk is an ext4 file system in a file, mounted in a namespace of its own; that takes root and `mkfs.ext4`. A power
failure is the file system's shutdown without its journal (`EXT4_IOC_SHUTDOWN`): what was not synced is gone. The
processes of the topology live in a process namespace that ends at the same moment, as they would with their computer.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import fcntl
import json
import os
import random
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from nodes.kv.client import KvClient
from tests.live.running import command, eventually, kind, zactor
from zactor.clients.blocking import AsyncClient
from zactor.errors import ZactorError

NAME = "kept"
TOPOLOGY = f"""\
name: {NAME}
nodes:
  kv: {{kind: raft.peer, replicas: 3, links: {{peers: kv}}, settings: {{machine: kv.store}}, record: off}}
  diary: {{kind: {kind("Diary")}, record: off, restart: {{backoff: 1ms..1ms, limit: 2 in 60s}}}}
"""

DISK_BYTES = 1 << 30
SHUTDOWN, WITHOUT_JOURNAL = 0x8004587D, 2  # EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH of linux/fs/ext4/ext4.h

FIRST_MINUTE_S = 60.0
"""When the kernel has written everything back by itself, a power failure finds nothing that a sync has missed."""


class Disk:
    """An ext4 file system in a file, mounted at `path`."""

    def __init__(self, folder: Path) -> None:
        self._image = folder / "disk.img"
        self.path = folder / "disk"
        self.path.mkdir()
        with self._image.open("wb") as image:
            image.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", str(self._image)], check=True)

    @contextlib.contextmanager
    def mounted(self) -> Iterator[Path]:
        """Use it; nothing may be open there at the end."""
        subprocess.run(["mount", "-o", "loop", str(self._image), str(self.path)], check=True)
        try:
            yield self.path
        finally:
            subprocess.run(["umount", str(self.path)], check=True)
            # The processes had a mount of their own, which goes with the last of them.
            eventually(lambda: not subprocess.run(["losetup", "-j", self._image], capture_output=True).stdout)

    def lose_power(self) -> None:
        """Keep what was synced, and write nothing from now on."""
        handle = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(handle, SHUTDOWN, struct.pack("I", WITHOUT_JOURNAL))
        os.close(handle)

    def fill(self) -> Path:
        """Leave no room, not for a byte. Returns the file that takes it."""
        path = self.path / "filling"
        with path.open("wb", buffering=0) as file:
            for size in (1 << 20, 1 << 10, 1):
                with contextlib.suppress(OSError):
                    while True:
                        file.write(bytes(size))
        return path


@contextlib.contextmanager
def computer(said: Path) -> Iterator[subprocess.Popen[bytes]]:
    """`zactor up` in a process namespace; whatever runs there ends with the block."""
    file = said.with_name("kept.yaml")
    file.write_text(TOPOLOGY)
    with said.open("wb") as output:
        up = subprocess.Popen(
            ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child", *command("up", str(file))],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
    try:
        yield up
    finally:
        up.kill()
        up.wait()


def wait_until_ready(up: subprocess.Popen[bytes], said: Path) -> None:
    """Raises AssertionError with what it said when it does not come up."""
    eventually(lambda: b"\nready: " in said.read_bytes() or up.poll() is not None, 60.0)
    assert b"\nready: " in said.read_bytes(), said.read_text()


async def put_until(end_s: float) -> int:
    """Put numbered keys one after the other until then. Returns how many were answered."""
    async with AsyncClient(NAME) as client:
        store = KvClient(client, [client.ref(name) for name in client.names("kv")])
        count = 0
        while time.monotonic() < end_s:
            await store.put(b"%06d" % count, b"%d" % count)
            count += 1
        return count


async def missing(count: int) -> list[int]:
    """The answered puts that are not there any more."""
    async with AsyncClient(NAME) as client:
        store = KvClient(client, [client.ref(name) for name in client.names("kv")])
        return [number for number in range(count) if await store.get(b"%06d" % number) is None]


def power(folder: Path, after_s: float) -> str:
    """One trial: a new store loses power so long after it was ready. Returns what it came to."""
    disk, said = Disk(folder), folder / "said"
    with disk.mounted(), computer(said) as up:
        wait_until_ready(up, said)
        count = asyncio.run(put_until(time.monotonic() + after_s))
        disk.lose_power()
    with disk.mounted(), computer(said) as up:
        wait_until_ready(up, said)
        lost = asyncio.run(missing(count))
    assert not lost, f"{len(lost)} of {count} answered puts are lost: {lost[:10]}"
    return f"{count} answered puts, all are there"


def full(folder: Path) -> str:
    """Each process of a store is killed while its disk is full. Returns what it came to."""
    disk, said = Disk(folder), folder / "said"
    with disk.mounted(), computer(folder / "said") as up:
        wait_until_ready(up, said)
        count = asyncio.run(put_until(time.monotonic() + 1.0))
        filling = disk.fill()
        zactor("kill", "*", folder=folder)
        eventually(lambda: "process diary waiting: " in said.read_text(), 60.0)
        filling.unlink()
        began_s = time.monotonic()

        def answers() -> bool:
            try:
                return asyncio.run(missing(count)) == []
            except (ZactorError, TimeoutError):
                return False

        eventually(answers, 60.0)
        eventually(lambda: json.loads(zactor("ps", "-n", "diary", "--json", folder=folder).stdout)["state"] == "ready")
    return f"{count} answered puts, all are there {time.monotonic() - began_s:.1f} s after there was room again"


def main() -> None:
    """Run the trials, in a mount namespace of their own."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trial", choices=("power", "full"))
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    wanted = parser.parse_args()
    if os.environ.get("ZACTOR_TEST_MOUNTS") != "own":
        os.environ["ZACTOR_TEST_MOUNTS"] = "own"
        os.execvp("unshare", ["unshare", "--mount", sys.executable, "-m", "tests.live.ondisk", *sys.argv[1:]])
    moments = random.Random(wanted.seed)
    print(f"seed {wanted.seed}")
    for _ in range(wanted.times):
        with tempfile.TemporaryDirectory(prefix="zd", dir="/tmp") as name:
            folder = Path(name)
            os.environ["XDG_RUNTIME_DIR"] = name
            os.environ["ZACTOR_DIR"] = str(folder / "disk")
            if wanted.trial == "full":
                print(full(folder), flush=True)
            else:
                after_s = moments.uniform(0.0, FIRST_MINUTE_S)
                print(f"after {after_s:4.1f} s: {power(folder, after_s)}", flush=True)


if __name__ == "__main__":
    main()
