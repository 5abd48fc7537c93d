"""`bench sim --only hunt`: which bugs of `tests/protocols` the command `zactor sim` finds, with its default settings.

A row has the seconds of CPU until a seed fails, and `-` if none has failed within the budget. Each round begins at
another seed. The correct protocols run as long, once: each of their failures is a false alarm.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from tests.bench.costs import cpu_s
from tests.bench.harness import Measure, Row
from tests.bench.running import started
from tests.protocols.bugs import BUGS, CORRECT, Case

BUDGET_S = 60.0
QUICK_BUDGET_S = 3.0

ROUND_SEEDS = 100_000
"""The seeds of one round: more than any budget reaches."""

LOOK_S = 0.1
"""Real seconds between two readings of the CPU time. One seed may be a long search."""

NO_FINDS = ("mistake", "unexplained", "kernel", "escape")
"""A violation of these rules shows an exception, or a fault of zactor, and not the planted bug."""


class Hunt(NamedTuple):
    """The end of one hunt: the JSON of the first seed that has failed, if any, and the CPU until then."""

    failure: dict[str, Any] | None
    cpu_s: float

    @property
    def is_find(self) -> bool:
        """Whether a judge or an invariant has seen a violation."""
        failure = self.failure
        return failure is not None and failure["verdict"] == "violation" and failure["rule"] not in NO_FINDS


async def hunt(case: Case, folder: Path, first_seed: int, budget_s: float) -> Hunt:
    """Run seeds until one fails, or the budget of CPU is spent. Raises RuntimeError if the command ends before."""
    seeds = f"{first_seed}..{first_seed + ROUND_SEEDS - 1}"
    process = await started(folder, "sim", str(case.write(folder)), "--seeds", seeds, "--json", "--record", "off")
    assert process.stdout is not None
    assert process.stderr is not None
    failing = asyncio.ensure_future(_first_failure(process.stdout))
    errors = asyncio.ensure_future(process.stderr.read())
    spent_s = 0.0
    try:
        while not failing.done() and spent_s < budget_s:
            await asyncio.wait([failing], timeout=LOOK_S)
            spent_s = max(spent_s, cpu_s(process.pid))
        has_ended = failing.done()
    finally:
        if process.returncode is None:
            process.kill()
        await asyncio.gather(failing, errors)
        await process.communicate()
    if has_ended and failing.result() is None:
        raise RuntimeError(f"zactor sim ended with {process.returncode} for {case}: {errors.result().decode()}")
    return Hunt(failing.result() if has_ended else None, spent_s)


async def _first_failure(output: asyncio.StreamReader) -> dict[str, Any] | None:
    async for line in output:
        if line.endswith(b"\n") and (result := json.loads(line))["verdict"] in ("violation", "stuck"):
            return dict(result)
    return None


class Hunts:
    """The hunts of one benchmark. The row of a bug and the score share one hunt in each round."""

    def __init__(self, folder: Path, budget_s: float) -> None:
        self._folder = folder
        self._budget_s = budget_s
        self._done: dict[tuple[Case, int], Hunt] = {}

    def rows(self) -> list[Row]:
        """Return a row for each bug, the score, and the false alarms."""
        rows = [Row(f"hunt {each.topology}: {each.bug}", "s", _by_round(partial(self._time, each))) for each in BUGS]
        score = f"hunt: bugs found in {self._budget_s:g} s of CPU each, of {len(BUGS)}"
        alarms = f"hunt: false alarms, of {len(CORRECT)} correct topologies"
        return [*rows, Row(score, "count", _by_round(self._score)), Row(alarms, "count", self._alarms, once=True)]

    async def _time(self, case: Case, round_index: int) -> float:
        found = await self._hunt(case, round_index)
        return found.cpu_s if found.is_find else math.inf

    async def _score(self, round_index: int) -> float:
        return sum([(await self._hunt(case, round_index)).is_find for case in BUGS])

    async def _alarms(self) -> float:
        return sum([(await self._hunt(case, 0)).failure is not None for case in CORRECT])

    async def _hunt(self, case: Case, round_index: int) -> Hunt:
        if (case, round_index) not in self._done:
            found = await hunt(case, self._folder, 1 + round_index * ROUND_SEEDS, self._budget_s)
            self._done[case, round_index] = found
            if (failure := found.failure) is not None:
                because = failure["because"].partition("\n")[0]
                sys.stderr.write(f"bench: {case.topology}: {case.bug}: seed {failure['seed']}: {because}\n")
        return self._done[case, round_index]


def _by_round(measure: Callable[[int], Awaitable[float]]) -> Measure:
    """Return a measure that passes the index of its round."""
    rounds = itertools.count()
    return lambda: measure(next(rounds))
