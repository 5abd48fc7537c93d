"""`bench growth`: the CPU time of each row in `tests/growth`, at a size and at ten times that size.

The test of growth counts steps of Python, so only this benchmark sees a cost that grows within a call of C. A row that
does not hold fails.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.bench.harness import Bench, Peer, Row, Scale
from tests.growth.measuring import Costs, Scene
from tests.growth.table import SCENES

TIMES = 10
"""The sizes of the test are multiplied by this, so that the times stand out from the noise."""


async def _measured(scene: Scene, times: int) -> list[Costs]:
    """Measure a scene in a process of its own, since its commands run event loops."""
    words = ("-m", "tests.growth", "--cpu", "--json", f"--times={times}", scene.name)
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)  # so the scene stops its topology
            await process.wait()
    return [Costs(*json.loads(line)) for line in output.splitlines()]


def _rows_of(scene: Scene, times: int) -> list[Row]:
    measured: list[Costs] = []

    def row_of(index: int) -> Row:
        row = scene.rows[index]

        async def tenfold() -> float:
            if not measured:
                measured.extend(await _measured(scene, times))
            if excesses := measured[index].excesses(row):
                raise RuntimeError(f"it is not {row.growth}: {excesses[0]}")
            return measured[index].tenfold["cpu_s"]

        async def usual() -> float:
            return measured[index].usual["cpu_s"]

        case = f"{scene.name}, {10 * scene.size_at(times):,}: {row.name} ({row.growth})"
        return Row(case, "s", tenfold, once=True, variant=Peer("a tenth of the size", usual))

    return [row_of(index) for index in range(len(scene.rows))]


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    scenes = [scene for scene in SCENES if not scene.lacks()]
    yield [row for scene in scenes for row in _rows_of(scene, 1 if wanted.quick else TIMES)]


BENCH = Bench(_open, rounds=1, rounds_quick=1)
