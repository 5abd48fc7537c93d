"""Rows and scenes, their costs at three sizes, and the rule by which a row holds."""

from __future__ import annotations

import gc
import sys
import threading
import time
import tracemalloc
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Literal, NamedTuple
from unittest.mock import patch

Growth = Literal["flat", "linear"]
FLAT: Growth = "flat"
LINEAR: Growth = "linear"

Work = Callable[[Any], object]
Cost = dict[str, float]
Meter = Callable[[Callable[[], object]], Cost]

NOISE = {"steps": 2_000, "bytes": 100_000, "cpu_s": 0.05}
"""The difference of two costs that means nothing, by their unit."""

FLAT_FACTOR = 1.5
"""At ten times the size, any row may cost so many times as much."""

LINEAR_FACTOR = {"steps": 15, "bytes": 15, "cpu_s": 30}
"""A linear row may add so many times its cost. A sort needs 13, and a square 100. Times vary by a factor of two."""


class Row(NamedTuple):
    """A piece of `work` in a scene. `before` prepares the work, and is not measured."""

    name: str
    growth: Growth
    work: Work
    before: Work = lambda _world: None
    command: str = ""
    """The command line without `zactor`, if the work is a command."""
    has_flat_memory: bool = False
    """Whether the memory of a linear row is flat."""
    apart: Callable[[Any, Meter], Cost] | None = None
    """Measures a command in another process, in the place of `work`."""


class Scene(NamedTuple):
    """A world with `size` of some `things`, and the rows that work in it, one after the other."""

    name: str
    size: int
    things: str
    open: Callable[[int], AbstractContextManager[Any]]
    rows: Sequence[Row]
    lacks: Callable[[], str] = lambda: ""
    """Says what this computer lacks for the scene, if anything."""
    times_max: int = sys.maxsize
    """The size is multiplied by no more than this, since the things have a limit, or need processes."""

    def size_at(self, times: int) -> int:
        """Return the size, multiplied by `times` as far as the scene allows."""
        return self.size * min(times, self.times_max)


class Costs(NamedTuple):
    """The costs of a row at a tenth of its size, at its size, and at ten times its size."""

    tenth: Cost
    usual: Cost
    tenfold: Cost

    def limit(self, row: Row, unit: str) -> float:
        """Return the most that ten times the size may cost."""
        usual = self.usual[unit]
        # The steps of a start would hide the growth of the rest. A peak is no sum, and a time is too noisy for this.
        fixed = min(self.tenth[unit], 0.9 * usual) if unit == "steps" else 0
        is_flat = row.growth == FLAT or (unit == "bytes" and row.has_flat_memory)
        return FLAT_FACTOR * usual + NOISE[unit] + (0 if is_flat else LINEAR_FACTOR[unit] * (usual - fixed))

    def excesses(self, row: Row) -> list[str]:
        """Return a text for each unit in which the row does not hold."""
        units = [unit for unit in self.usual if self.tenfold[unit] > self.limit(row, unit)]
        return [f"{unit}: {', '.join(f'{cost[unit]:,.6g}' for cost in self)}" for unit in units]


def counted(work: Callable[[], object]) -> Cost:
    """Count the calls and lines of Python in this thread and in new ones, and the peak of allocated memory."""
    hundreds = 0
    rest = 0  # Python allocates no small number, and each allocation is slow while memory is traced

    def count(_frame: object, _event: str, _value: object) -> Any:
        nonlocal hundreds, rest
        rest += 1
        if rest >= 100:
            hundreds += 1
            rest = 0
        return count

    former = sys.gettrace()
    settrace = sys.settrace
    gc.collect()
    with patch.object(sys, "settrace", lambda function: function and settrace(function)):  # a replay ends its debugger
        threading.settrace(count)
        tracemalloc.start()
        settrace(count)
        try:
            work()
        finally:
            settrace(former)
            threading.settrace(former)
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
    return {"steps": 100 * hundreds + rest, "bytes": peak}


def timed(work: Callable[[], object]) -> Cost:
    """Measure the CPU time of this process."""
    gc.collect()
    before = time.process_time()
    work()
    return {"cpu_s": time.process_time() - before}


def measure(scene: Scene, meter: Meter, times: int = 1) -> list[Costs]:
    """Return the costs of each row of a scene, whose size is multiplied by `times`."""

    def costs_at(size: int, meter: Meter) -> list[Cost]:
        costs = []
        with scene.open(size) as world:
            for row in scene.rows:
                row.before(world)
                costs.append(row.apart(world, meter) if row.apart else meter(lambda row=row: row.work(world)))
        return costs

    size = scene.size_at(times)
    costs_at(size // 10, timed)  # so that no size pays for imports and caches
    costs = list(map(Costs, *(costs_at(each, meter) for each in (size // 10, size, 10 * size))))
    if any(map(Costs.excesses, costs, scene.rows)):
        # A table of the interpreter may have doubled within a row. A true excess comes again.
        for first, second in zip(costs, costs_at(10 * size, meter), strict=True):
            first.tenfold.update({unit: min(cost, second[unit]) for unit, cost in first.tenfold.items()})
    return costs
