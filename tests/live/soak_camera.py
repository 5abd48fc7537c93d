"""A camera publishes 4K frames to four processes that keep slices, fork, pause and are killed.

Half of the six subscribers write into their frames by C code. Two of those share a process with one that only reads.

Run as `python -m tests.live.soak_camera MINUTES [FRAMES_PER_SECOND]`. It fails unless all that anybody holds keeps its
checksum, and memory and descriptors are level.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from tests.kernel.large import mapped_blocks
from tests.live.camera import CheckAll, Misbehave
from tests.live.running import Launched, private_runtime
from zactor import Failure
from zactor.live.net.block_pool import POOL_BYTES

ACTORS = Path(__file__).with_name("camera.py")
VIEWERS = [f"{node}/{index}" for node in ("viewer", "writer") for index in range(3)]

PEER_TIMEOUT_S = 5
STEP_S = 4.0
DEEDS = [("fork", 6.0), ("pause", 1.0), ("fork", 6.0), ("pause", PEER_TIMEOUT_S + 2.0), ("fork", 6.0), ("kill", 0.0)]

MIB = 1 << 20


class Sample(NamedTuple):
    """What all processes hold together. A block counts once, however many have mapped it."""

    private_mib: int
    shared_mib: int
    descriptors: int


def sample_of(pids: list[int]) -> Sample:
    """Return what these processes hold now."""
    private_kib = 0
    descriptors = 0
    blocks = {}
    for pid in pids:
        folder = Path(f"/proc/{pid}")
        with contextlib.suppress(OSError):  # it was just killed
            status = (folder / "status").read_text().splitlines()
            private_kib += sum(int(line.split()[1]) for line in status if line.startswith("RssAnon"))
            descriptors += len(list((folder / "fd").iterdir()))
            blocks |= mapped_blocks(pid)
    return Sample(private_kib >> 10, sum(blocks.values()) // MIB, descriptors)


async def _disturb(launched: Launched, seconds: float) -> tuple[list[Sample], Counter[str]]:
    rng = random.Random(1)
    samples = []
    deeds: Counter[str] = Counter()
    until_s = time.monotonic() + seconds
    async with launched.client() as client:
        while time.monotonic() < until_s:
            await asyncio.sleep(STEP_S)
            samples.append(sample_of(launched.pids()))
            how, for_s = DEEDS[len(samples) % len(DEEDS)]
            with contextlib.suppress(Failure):  # that viewer is still away
                await client.send(rng.choice(VIEWERS), Misbehave(how=how, seconds=for_s))
                deeds[how] += 1
        await asyncio.sleep(PEER_TIMEOUT_S + 2 * STEP_S)  # all are back, and hold something again
        for viewer in VIEWERS:
            await client.ask(viewer, CheckAll(), 60)
    return samples, deeds


def soak(folder: Path, seconds: float, rate: float) -> str:
    """Run the topology in a folder, and return a report. Raises AssertionError."""
    findings = folder / "findings"
    topology = f"""
name: camera
peer_timeout: {PEER_TIMEOUT_S}s
nodes:
  camera: {{kind: '{ACTORS}:Camera', settings: {{rate: {rate}}}}}
  viewer:
    kind: '{ACTORS}:Viewer'
    replicas: 3
    subscribe: camera
    settings: {{findings: '{findings}'}}
    restart: {{backoff: 100ms..1s, limit: 100 in 60s}}
  writer:
    kind: '{ACTORS}:Viewer'
    replicas: 3
    subscribe: camera
    settings: {{findings: '{findings}', writes: true}}
    restart: {{backoff: 100ms..1s, limit: 100 in 60s}}
processes:
  together: {{nodes: [viewer/0, writer/0, writer/1]}}
"""
    with Launched(folder, topology).ready() as launched:
        samples, deeds = asyncio.run(_disturb(launched, seconds))
    counts = Counter(findings.read_text().splitlines())
    third = len(samples) // 3
    peaks = [Sample(*map(max, zip(*samples[start : start + third], strict=True))) for start in (0, third, 2 * third)]
    lines = [f"{count:6} {what}" for what, count in sorted((counts + deeds).items())]
    report = "\n".join([*lines, *(f"the most in a third: {peak}" for peak in peaks)])
    assert not any("WRONG" in what for what in counts), report
    writes = ("write into a frame by shared", "write into a frame by copy")
    wanted = ("frame by shared", "slice in a child", "slice at the end", *writes)
    assert all(counts[f"{what} right"] for what in wanted), report
    early = Sample(*map(max, zip(*peaks[:2], strict=True)))
    assert peaks[2].private_mib <= 1.25 * early.private_mib + 100, report
    assert peaks[2].shared_mib <= 1.25 * max(early.shared_mib, POOL_BYTES // MIB), report
    assert peaks[2].descriptors <= early.descriptors + 20, report
    return report


if __name__ == "__main__":
    with private_runtime(), tempfile.TemporaryDirectory() as temporary:
        print(soak(Path(temporary), 60 * float(sys.argv[1]), float(sys.argv[2]) if sys.argv[2:] else 2.0))
