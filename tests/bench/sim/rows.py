"""`bench sim`: how fast the simulator, shrinking and the judges are, and which bugs the simulator finds.

The simulator runs a chatter of nodes, beside engines that run the same one.
Histories are made up by a stream of random numbers, of a register for each key that keeps its promises. Some answers
are lost: such a write may have happened at any time since.
"""

from __future__ import annotations

import functools
import itertools
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from tests.bench.harness import Bench, Measure, Peer, Row, Scale, figure_of
from tests.bench.peers import newer
from tests.bench.sim.chatter import NODES, SPAN_S, chatter
from tests.bench.sim.hunts import BUDGET_S, QUICK_BUDGET_S, Hunts
from tests.judges.generators import SERVICES, simulate
from tests.judges.stores import SNAPSHOT, STRICT, history_of, run_store
from tests.sim import stage
from zactor.judges.history import Operation
from zactor.judges.linearizability import LINEARIZABLE, STEPS_MAX, judge_order
from zactor.judges.models import BUILT_IN
from zactor.judges.transactions.isolation import judge_isolation
from zactor.sim import runner
from zactor.sim.faults import swarm
from zactor.sim.heap import Heap
from zactor.sim.results.shrink import shrink
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.topology.model import Topology
from zactor.topology.trials import Fault

SEED = 1

LOOPS = Path(__file__).parents[1] / "peers" / "loops.py"

FAULTS_MIN, FAULTS_LEFT_MAX = 200, 15

SEEDS_MAX = 100
"""The seeds in which the planted mistake must show. About one in six shows it."""

SURVIVED = (
    "kill power blink pause partition cut slow lose double reorder slow_disk full_disk fail_sync misdirect step drift"
)
"""The faults after which a careful register goes on. `stop` is none: clients would wait for ever for the only one."""


def _history(*, clients: int, lost: float) -> list[Operation]:
    rng = random.Random(SEED)
    return simulate(rng, SERVICES["register"], clients=clients, count=1_000, keys="xyz", lost=lost)


def _judging(operations: Sequence[Operation], allowed: tuple[str, ...]) -> Measure:
    async def measure() -> float:
        """Seconds for a verdict. Raises RuntimeError for one that is not allowed."""
        started_ns = time.perf_counter_ns()
        verdict = judge_order(operations, BUILT_IN["register"], LINEARIZABLE)
        elapsed_ns = time.perf_counter_ns() - started_ns
        if verdict.word not in allowed:
            raise RuntimeError(f"the verdict on a good history was {verdict.word}: {verdict.because}")
        return elapsed_ns / 1e9

    return measure


def judging(*, quick: bool = False) -> list[Row]:
    """Rows that need nothing that runs."""
    easy = _judging(_history(clients=10, lost=0), ("ok",))
    hard_history = _history(clients=30, lost=0.1)
    said = judge_order(hard_history, BUILT_IN["register"], LINEARIZABLE).word
    sys.stderr.write(f"bench: the verdict with 30 clients and lost answers is {said}\n")
    hard = _judging(hard_history, ("ok", "unknown"))
    counts = (1_000,) if quick else (10_000, 100_000)
    return [
        Row("judge 1000 operations of 10 clients on 3 keys", "s", easy),
        Row("judge 1000 operations of 30 clients, 10 % of answers lost", "s", hard),
        *(_judging_transactions(count, level) for level in (STRICT, SNAPSHOT) for count in counts),
    ]


def _judging_transactions(count: int, level: str) -> Row:
    """Judge for strict serializability the history of a store that keeps `level`."""
    expected = "ok" if level == STRICT else "violation"
    history = functools.cache(lambda: history_of(run_store(random.Random(SEED), level, count, clients=10)).operations())

    async def measure() -> float:
        """Seconds for a verdict. Raises RuntimeError for a wrong one."""
        operations = history()
        started_ns = time.perf_counter_ns()
        verdict = judge_isolation(operations, STRICT, STEPS_MAX)
        elapsed_ns = time.perf_counter_ns() - started_ns
        if verdict.word != expected:
            raise RuntimeError(f"the verdict on a store with {level} was {verdict.word}: {verdict.because}")
        return elapsed_ns / 1e9

    return Row(f"judge {count} transactions, {expected}", "s", measure)


def simulating(*, quick: bool) -> list[Row]:
    """The chatter: with faults, and without them beside its peers."""
    seeds = 2 if quick else 6
    seconds = seeds * SPAN_S
    case = f"chatter of {NODES} nodes, events"
    bare = Peer("bare asyncio in virtual time", _loop(sys.executable, "bare", seconds))
    python = newer.python()
    peer = Peer("simloom", _loop(python, "simloom", seconds), missing=python is None, mend=newer.MEND)
    calm = _chattering(seeds, with_faults=False)
    return [
        Row(f"{case}, with faults", "1/s", _chattering(seeds, with_faults=True)),
        Row(case, "1/s", calm, peer),
        Row(case, "1/s", calm, bare),
    ]


def _chattering(seeds: int, *, with_faults: bool) -> Measure:
    async def measure() -> float:
        return chatter(seeds, with_faults=with_faults)

    return measure


def _loop(python: object, engine: str, seconds: int) -> Measure:
    async def measure() -> float:
        return await figure_of(str(python), str(LOOPS), engine, str(seconds))

    return measure


def shrinking() -> Row:
    """A register that forgets what a power failure takes from it, under so many faults that nobody would look."""
    topology, plan, result = planted_failure()

    async def measure() -> float:
        """Seconds until the smallest failure is found. Raises RuntimeError when it is not small."""
        started_ns = time.perf_counter_ns()
        found = shrink(topology, plan, result)
        elapsed_ns = time.perf_counter_ns() - started_ns
        if found.result.verdict != "violation" or len(found.plan.faults) > FAULTS_LEFT_MAX:
            raise RuntimeError(f"{found.result.verdict} with {len(found.plan.faults)} faults left")
        return elapsed_ns / 1e9

    return Row(f"shrink {len(plan.faults)} faults to at most {FAULTS_LEFT_MAX}", "s", measure)


def planted_failure() -> tuple[Topology, SeedPlan, SeedResult]:
    """The first seed in which the careless register is noticed. Raises RuntimeError if there is none."""
    topology = stage.topology(faults="", register="careless: true", limit=str(FAULTS_MIN))
    for seed in range(SEED, SEED + SEEDS_MAX):
        plan = runner.plan_of(topology, seed)
        plan = msgspec.structs.replace(plan, faults=_many_faults(plan))
        result = runner.run(topology, plan)
        if result.verdict == "violation":
            return topology, plan, result
    raise RuntimeError(f"{SEEDS_MAX} seeds do not find the planted mistake; the last one is {result.verdict}")


def _many_faults(plan: SeedPlan) -> tuple[Fault, ...]:
    """Several schedules at once, of everything that the register could survive if it were careful."""
    kinds = SURVIVED.split()
    clients = [f"@client-{number}" for number in plan.clients]
    faults: list[Fault] = []
    for number in itertools.count(SEED):
        faults += swarm.draw_faults(Heap(number).stream("faults"), ["register"], clients, plan.for_ns, kinds)
        if len(faults) >= FAULTS_MIN:
            return tuple(sorted(faults, key=lambda fault: fault.at_ns))
    raise AssertionError("it counts for ever")


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    if wanted.group != "hunt":
        yield [*simulating(quick=wanted.quick), shrinking(), *judging(quick=wanted.quick)]
        return
    with tempfile.TemporaryDirectory() as folder:
        yield Hunts(Path(folder), QUICK_BUDGET_S if wanted.quick else BUDGET_S).rows()


BENCH = Bench(_open, groups=("speed", "hunt"))
