"""Kills the real processes of `configs/trials/entities-trial.yaml` under load.

    python -m tests.stateful.entities.kills [COUNT]

It is a trial of `zactor chaos` with nothing but `kill -9`, and with clients that rest little. The judges are those of
the simulation: each key is linearizable, money is conserved, and payments, timers and transfers happen exactly once.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from zactor.live.home.folders import Home
from zactor.logs.reading.runlog import RunLog
from zactor.topology.model import Topology
from zactor.topology.read import read
from zactor.topology.trials import Fault
from zactor.trials.chaos import ChaosTrial, on_a_copy

TRIAL = Path(__file__).parents[3] / "configs" / "trials" / "entities-trial.yaml"

GAP_NS = 900_000_000
"""The mean time between two kills. A process is hit once in a round of all, so it has mostly come back by then."""

EVENTS = ("became_leader", "answered_again", "told_again", "snapshot_taken", "snapshot_installed")


def kills(topology: Topology, count: int) -> Iterator[Fault]:
    """Yield so many kills, in rounds of all processes. A fifth of them come together with the one before."""
    rng, at_ns = random.Random(count), 5 * GAP_NS
    names = [process.instances[0].name for process in topology.processes]
    rounds = (name for _ in itertools.count() for name in rng.sample(names, len(names)))
    for name in itertools.islice(rounds, count):
        at_ns += 0 if rng.random() < 0.2 else rng.randrange(5 * GAP_NS // 2)
        yield Fault(at_ns=at_ns, do="kill", nodes=(name,))


def kill_under_load(count: int, folder: Path) -> str:
    """Return a line about what happened. Raises AssertionError for what was lost or done twice."""
    text = TRIAL.read_text().replace("50ms..500ms, limit: 100 in 60s", "1ms..1ms, limit: 1000 in 1s")
    topology = read(text, TRIAL)
    faults = tuple(kills(topology, count + count // 16 + 1))  # one that finds no process does not count
    trial = replace(topology.sim, for_ns=faults[-1].at_ns + GAP_NS, clients=4, settings={"every_s": 0.5})
    topology = replace(topology, nemesis=faults, sim=trial)
    with on_a_copy(Home(folder / topology.name, topology.name), str(TRIAL)) as (home, run):
        found = asyncio.run(ChaosTrial(topology, home, run, lambda _line: None).run())
        with RunLog(home.run_folder(run)) as log:
            events = Counter(event["event"] for event in log.read())
    assert found.verdict == "ok", f"{found.verdict}: {found.because}"
    assert found.faults["kill"] >= count, f"only {found.faults['kill']} kills found a process"
    seen = ", ".join(f"{events[name]} {name}" for name in EVENTS)
    done = f"{found.faults['kill']} kills, during {found.in_flight} operations"
    return f"{done}; {found.operations} answers are linearizable, and the books balance; in the log: {seen}"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:  # a crash may still be noted
        print(kill_under_load(int(sys.argv[1]) if sys.argv[1:] else 300, Path(temporary)))
