"""The CPU time of digests, for a store with many keys and a namespace with many files.

python -m tests.bench.raft.digests [COUNT]

Each machine is filled, and then changed at random places. The worst case has as many changes as may wait for a digest.
"""

from __future__ import annotations

import gc
import random
import sys
import time
from collections.abc import Callable
from statistics import median

from nodes.files import operations as files
from nodes.files.metaserver import tables
from nodes.files.metaserver.namespace import Namespace
from nodes.kv import items
from nodes.kv import operations as kv
from nodes.kv.store import Store
from tests.bench.files import namespace
from zactor.message import encode
from zactor.replication.requests.sessions import Sessions
from zactor.replication.statemachine import Entry, StateMachine

ROUNDS = 5


def cpu_ms(work: Callable[[], object]) -> float:
    """Return the CPU time of a call."""
    began = time.process_time()
    work()
    return (time.process_time() - began) * 1e3


def report(name: str, machine: StateMachine, change: Callable[[int], None], worst: int) -> None:
    """Print what a digest takes after no change, after 1,000 changes, and after `worst` changes."""
    gc.collect()
    for count in (0, 1_000, worst):
        times = []
        for _ in range(ROUNDS):
            machine.digest()
            change(count)
            times.append(cpu_ms(machine.digest))
        print(f"{name}, {count} changed: median {median(times):.3f} ms, longest {max(times):.3f} ms")


def of_store(count: int, rng: random.Random) -> None:
    """Measure a store whose values have 100 bytes."""
    store = Store()

    def put(numbers: list[int]) -> None:
        bodies = [encode(kv.Put(b"key-%07d" % number, b"v" * 100)) for number in numbers]
        store.apply([Entry(index, 1, 1, body) for index, body in enumerate(bodies, store.revision + 1)])

    for first in range(0, count, 1_000):
        put(list(range(first, first + 1_000)))
    report(f"{count} keys", store, lambda some: put(rng.sample(range(count), some)), items.UNWEIGHED_MAX)


def of_namespace(count: int, rng: random.Random) -> None:
    """Measure a namespace in which each change is in another folder. Changes of files are weighed at once."""
    machine = Namespace()
    log = namespace.Log(Sessions(machine))
    namespace.fill(log, count)
    for number in range(tables.UNWEIGHED_MAX):
        log.submit([files.MakeFolder(f"/empty-{number}")])

    def change(some: int) -> None:
        for number in rng.sample(range(tables.UNWEIGHED_MAX), some):
            log.submit([files.SetMode(f"/empty-{number}", 0o700)])

    report(f"{count} files", machine, change, tables.UNWEIGHED_MAX - 1)
    loaded = machine.tables
    keys_ms = cpu_ms(lambda: tables._sum_of_weights(dict.keys(loaded.entries), dict.values(loaded.entries)))
    leaves_ms = cpu_ms(lambda: tables._sum_of_weights(loaded.leaves.values(), loaded.leaves))
    print(f"{count} files, weighed when a snapshot is loaded: {keys_ms + leaves_ms:.0f} ms")


if __name__ == "__main__":
    for measure in (of_store, of_namespace):
        measure(int(sys.argv[1]) if sys.argv[1:] else 10**6, random.Random(1))
