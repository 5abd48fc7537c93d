"""The benchmarks that `bin/bench NAME` runs, and how long each takes."""

from __future__ import annotations

from typing import NamedTuple

from tests.bench.balancer import rows as balancer
from tests.bench.clocks import rows as clocks
from tests.bench.durable import rows as durable
from tests.bench.entities import rows as entities
from tests.bench.files import rows as files
from tests.bench.gateway import rows as gateway
from tests.bench.growth import rows as growth
from tests.bench.harness import Bench
from tests.bench.idle import rows as idle
from tests.bench.kernel import rows as kernel
from tests.bench.logs import rows as logs
from tests.bench.machines import rows as machines
from tests.bench.paxos import rows as paxos
from tests.bench.pool import rows as pool
from tests.bench.ptp import rows as ptp
from tests.bench.raft import rows as raft
from tests.bench.remote import rows as remote
from tests.bench.s3 import rows as s3
from tests.bench.sim import rows as sim
from tests.bench.starts import rows as starts
from tests.bench.trace import rows as trace
from tests.bench.view import rows as view


class NamedBench(NamedTuple):
    """A benchmark with its usual minutes and those of `--quick`, on two slow cores and with all its peers.

    The minutes are its set-up, plus its rounds times the seconds of its cases. Change them with the cases.
    """

    bench: Bench
    minutes: float
    minutes_quick: float


BENCHES = {
    "balancer": NamedBench(balancer.BENCH, 13, 1),
    "durable": NamedBench(durable.BENCH, 3, 1),
    "entities": NamedBench(entities.BENCH, 27, 5),
    "files": NamedBench(files.BENCH, 40, 1.5),
    "gateway": NamedBench(gateway.BENCH, 9, 2),
    "growth": NamedBench(growth.BENCH, 15, 4),
    "idle": NamedBench(idle.BENCH, 4.5, 1),
    "kernel": NamedBench(kernel.BENCH, 11, 1.5),
    "logs": NamedBench(logs.BENCH, 2, 1),
    "machines": NamedBench(machines.BENCH, 4, 0.5),
    "paxos": NamedBench(paxos.BENCH, 21, 2),
    "pool": NamedBench(pool.BENCH, 7, 1),
    "ptp": NamedBench(ptp.BENCH, 5, 1.5),
    "raft": NamedBench(raft.BENCH, 24, 2.5),
    "remote": NamedBench(remote.BENCH, 5.5, 1),
    "s3": NamedBench(s3.BENCH, 5, 1),
    "sim": NamedBench(sim.BENCH, 25, 2),
    "starts": NamedBench(starts.BENCH, 4, 1),
    "time": NamedBench(clocks.BENCH, 6, 1.5),
    "trace": NamedBench(trace.BENCH, 10, 1.5),
    "view": NamedBench(view.BENCH, 8, 1.5),
}
