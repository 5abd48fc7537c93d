"""A simulated stage that counts the work of all its processes, and of the test's client.

The counts must move only when zactor does more or less. So the seed and all delays are fixed, and Python calls are only
those of functions in `zactor/` and `nodes/`: the simulator, the stage, libraries and Python's own modules are left out.
A tap is set, as the recorder is in a real process, but it writes nothing.
"""

from __future__ import annotations

import cProfile
import importlib
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import msgspec

import zactor
from zactor.kernel.observers import put_tap
from zactor.testing import Simulated

ROOT = Path(zactor.__file__).parents[1]

COUNTS_CALLS = sys.version_info[:2] == (3, 11)
"""Calls are counted on one version of Python. From 3.12 on, for example, a comprehension is no call."""

SEED = 1

SYNC_NS = 500_000
SLOW_SYNC_NS = 70_000_000
"""A sync takes once to twice this time. zactor calls a save slow from 100 ms on, so this disk is slow by turns."""


class Case(NamedTuple):
    """One way to run a subject. `times` multiplies its size."""

    name: str
    times: int
    has_slow_disk: bool = False


USUAL = Case("usual", 1)
TEN_TIMES = Case("ten times", 10)
SLOW_DISK = Case("slow disk", 1, has_slow_disk=True)


class Counted(NamedTuple):
    """The counts of one operation by their names, and its calls by function."""

    counts: dict[str, float]
    functions: dict[str, float]


class CountingStage(Simulated):
    """A stage whose `counting` blocks fill `rows`."""

    def __init__(self, case: Case, seed: int = SEED) -> None:
        knobs = msgspec.structs.replace(
            Simulated(seed).sim.knobs,
            latency_ns=100_000,
            jitter_ns=0,
            turn_ns=20_000,
            disk_ns=20_000,
            sync_ns=SLOW_SYNC_NS if case.has_slow_disk else SYNC_NS,
            boot_ns=1_000_000,
        )
        super().__init__(seed, knobs=knobs)
        self.case = case
        self.rows: dict[str, Counted] = {}
        self._totals: Counter[str] = Counter()
        self._kernels: list[Any] = []  # also those of processes that have ended
        self._disks: list[Any] = []
        trace = self.sim.trace
        trace.mail = trace.value = trace.log = _ignore  # the hash of a run would call zactor's codec
        for world in self.sim.processes.values():
            self._count_in(world.kernel)

    def fill(self, kernel: Any, process: Any) -> None:
        """Give a new kernel its actors, and count its work."""
        super().fill(kernel, process)
        self._count_in(kernel)

    @contextmanager
    def counting(self, row: str, operations: float = 1) -> Iterator[None]:
        """Count all that happens within the block, heartbeats included, and divide it by the number of operations."""
        before = self._read_totals()
        with _counting_calls(self.sim) if COUNTS_CALLS else nullcontext(Counter()) as functions:
            yield
        counts = self._read_totals()
        counts.subtract(before)
        if COUNTS_CALLS:
            counts["calls"] = functions.total()
        self.rows[row] = Counted(_divided(counts, operations), _divided(functions, operations))

    def count_idle(self, seconds: int) -> None:
        """Let what has begun come to its end, and count the mean of some idle seconds."""
        self.run(1.0)
        with self.counting("idle second", seconds):
            self.run(seconds)

    def _read_totals(self) -> Counter[str]:
        totals = Counter({name: self._totals[name] for name in ("frames", "bytes", "written", "syncs")})
        totals["messages"] = sum(kernel.sent for kernel in self._kernels)
        totals["timers"] = sum(kernel.waits.order for kernel in self._kernels)
        return totals

    def _count_in(self, kernel: Any) -> None:
        put_tap(kernel, _SilentTap())
        self._kernels.append(kernel)
        send = kernel.world.send

        def send_counted(process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
            self._totals["frames"] += 1
            self._totals["bytes"] += len(frame) + sum(map(len, blobs))
            return send(process, lane, frame, blobs)

        kernel.world.send = send_counted
        disk = self.sim.machines[kernel.process]
        if disk not in self._disks:
            self._count_on(disk)

    def _count_on(self, disk: Any) -> None:
        self._disks.append(disk)
        perform = disk.perform
        settle = disk.settle

        def perform_counted(operation: Any) -> Any:
            self._totals["written"] += len(getattr(operation, "data", b""))
            return perform(operation)

        def settle_counted(*values: Any) -> Any:
            self._totals["syncs"] += 1
            return settle(*values)

        disk.perform = perform_counted
        disk.settle = settle_counted


class Subject(NamedTuple):
    """A part of zactor that is counted. `run` adds its nodes to a stage and works with them; `size` is for readers."""

    name: str
    size: str
    run: Callable[[CountingStage], None]
    cases: tuple[Case, ...] = (USUAL, TEN_TIMES, SLOW_DISK)


def warm_up(subject: Subject) -> None:
    """Start a subject without counting, so that no case pays for the caches that a first use fills."""
    with suppress(_Started):
        subject.run(_FirstRowOnly(USUAL))


class _Started(Exception):
    pass


class _FirstRowOnly(CountingStage):
    @contextmanager
    def counting(self, row: str, operations: float = 1) -> Iterator[None]:
        yield
        raise _Started


class _SilentTap:
    """A tap that notes nothing. The stage's own tap calls zactor to describe each message."""

    is_new_turn = True

    def settled(self, _cell: Any, count: int) -> int:
        return count

    def reading(self, _cell: Any, value: Any) -> Any:
        return value

    def __getattr__(self, name: str) -> Callable[..., None]:
        setattr(self, name, _ignore)
        return _ignore


def _ignore(*_values: Any) -> None:
    pass


@contextmanager
def _counting_calls(sim: Any) -> Iterator[Counter[str]]:
    """Count the calls of zactor's functions. The counter is filled at the end of the block.

    Only calls within events count: between events, the stage calls zactor to check its conditions. Imports do not
    count, since a module may or may not have been imported before.
    """
    profile = cProfile.Profile(int, 1.0)  # no time is needed, and `int()` is cheaper than a clock
    step = sim.step
    load = importlib._bootstrap._find_and_load

    def step_counted() -> None:
        profile.enable(subcalls=False, builtins=False)
        try:
            step()
        finally:
            profile.disable()

    def load_uncounted(*values: Any) -> Any:
        if sys.getprofile() is not profile:
            return load(*values)
        profile.disable()
        try:
            return load(*values)
        finally:
            profile.enable(subcalls=False, builtins=False)

    calls: Counter[str] = Counter()
    with patch.object(sim, "step", step_counted), patch.object(importlib._bootstrap, "_find_and_load", load_uncounted):
        yield calls
    for entry in profile.getstats():
        file = entry.code.co_filename.removeprefix(f"{ROOT}/")
        if file.startswith(("zactor/", "nodes/")) and {"sim", "testing"}.isdisjoint(file.split("/")):
            calls[f"{file}:{entry.code.co_qualname}"] += entry.callcount


def _divided(counts: Counter[str], operations: float) -> dict[str, float]:
    return {name: count / operations for name, count in counts.items()}
