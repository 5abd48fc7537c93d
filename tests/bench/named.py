"""The benchmarks that `bin/bench NAME` runs, what each measures, and how long it takes."""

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
    measures: str


BENCHES = {
    "balancer": NamedBench(balancer.BENCH, 13, 1, "the load balancer beside zmq.proxy"),
    "durable": NamedBench(durable.BENCH, 3, 1, "durable actors beside DBOS on PostgreSQL"),
    "entities": NamedBench(
        entities.BENCH, 27, 5, "entities, copies and workflows beside Restate, DBOS and Temporal's development server"
    ),
    "files": NamedBench(
        files.BENCH, 40, 1.5, "the file system beside plain disks and sockets, SeaweedFS, MooseFS and GlusterFS"
    ),
    "gateway": NamedBench(
        gateway.BENCH,
        9,
        2,
        "gateways and streams beside FastAPI: alone, with PostgreSQL and with Redis; bursts of large answers",
    ),
    "growth": NamedBench(growth.BENCH, 15, 4, "whether the CPU time of each command, call and judge is flat or linear"),
    "idle": NamedBench(idle.BENCH, 4.5, 1, "the CPU of an idle tour and of an idle client, beside version 0.2.0"),
    "kernel": NamedBench(kernel.BENCH, 11, 1.5, "tell, ask, publish, spawn and memory, with and without recordings"),
    "logs": NamedBench(logs.BENCH, 2, 1, "what recording costs"),
    "machines": NamedBench(
        machines.BENCH, 4, 0.5, "a typed machine beside the same machine on bytes, and the digests of a large state"
    ),
    "paxos": NamedBench(paxos.BENCH, 21, 2, "the key-value store on Paxos beside Raft and etcd"),
    "pool": NamedBench(pool.BENCH, 7, 1, "worker pools and map beside ProcessPoolExecutor"),
    "ptp": NamedBench(ptp.BENCH, 5, 1.5, "PTP beside ptp4l"),
    "raft": NamedBench(raft.BENCH, 24, 2.5, "the key-value store on Raft beside etcd and PySyncObj"),
    "remote": NamedBench(remote.BENCH, 5.5, 1, "what encryption and distance cost between computers"),
    "s3": NamedBench(s3.BENCH, 5, 1, "the S3 gateway beside SeaweedFS and moto"),
    "sim": NamedBench(sim.BENCH, 25, 2, "the simulator and the judges"),
    "starts": NamedBench(starts.BENCH, 4, 1, "how soon processes are ready"),
    "time": NamedBench(clocks.BENCH, 6, 1.5, "NTP beside chrony"),
    "trace": NamedBench(
        trace.BENCH,
        10,
        1.5,
        "zactor trace and zactor why on a long run of the tour, and on a request with very many messages",
    ),
    "view": NamedBench(view.BENCH, 8, 1.5, "the run viewer with a million messages, and what it costs a topology"),
}
