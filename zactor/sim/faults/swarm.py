"""Swarm testing: each seed draws its number of clients and replicas, its delays, and a random subset of the faults.

With all faults in every run, rare combinations would drown in the others (Groce et al. 2012, "Swarm Testing"). All
draws use integers, so they are the same on every machine.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, IntegerRng
from zactor.sim.world import MANY_PROCESSES, Knobs
from zactor.topology.trials import FAULTS, Fault, Trial

FIRST_NS = 500 * MILLISECOND_NS
"""The time of the first fault. The clients have begun by then."""

CLASSES_MIN = 4
"""The least number of fault classes. With fewer, a seed would seldom count."""

FAULTS_MAX = 400

OPERATION_NS = 5 * SECOND_NS
"""The usual time between two procedures of the operator. A procedure takes 2 to 4 seconds, with its repair."""

SIDE_MAX = 8
"""The most nodes on the smaller side of a fault, among more than `MANY_PROCESSES`. Each pair across has a path."""

LASTING = ("far", "narrow")
"""The faults that describe where a computer stands. They come seldom, and last long."""

WHOLE_RUN_NS = 86_400 * SECOND_NS
"""The duration of a fault that lasts until the healing."""

BANDWIDTHS = (1_000_000, 2_000_000, 10_000_000)
DELAYS_NS = {
    "slow": tuple(span * MILLISECOND_NS for span in (5, 50, 400)),
    "far": tuple(span * MILLISECOND_NS for span in (20, 75, 150)),
}
GAPS_NS = tuple(span * MILLISECOND_NS for span in (250, 600, 1500, 3000))
LATENCIES_NS = (50_000, 200_000, 1_000_000, 5_000_000, 15_000_000)
SYNCS_NS = (200_000, 1_000_000, 5_000_000, 20_000_000)
TURNS_NS = (2_000, 20_000, 200_000)


class Sizes(NamedTuple):
    """The number of clients, the replicas by node, and the copies and shards by node."""

    clients: int
    replicas: dict[str, int]
    sharding: dict[str, dict[str, int]]


def fewest_clients(trial: Trial) -> int:
    """Return the lowest number of clients that a run of a trial has."""
    return max(2, trial.clients - 1)


def most_clients(trial: Trial) -> int:
    """Return the highest number of clients that a run of a trial has."""
    return trial.clients + 2


def draw_sizes(stream: random.Random, trial: Trial) -> Sizes:
    """Draw the numbers that a trial leaves open."""
    rng = IntegerRng(stream)
    clients = rng.between(fewest_clients(trial), most_clients(trial))
    replicas = {name: rng.between(*bounds) for name, bounds in trial.replicas.items()}
    sharding = {}
    for name, choices in trial.sharding.items():
        sharding[name] = {key: rng.pick(each) for key, each in choices.items()}
    return Sizes(clients, replicas, sharding)


def draw_knobs(stream: random.Random) -> Knobs:
    """Draw the delays of network, disks and processes."""
    rng = IntegerRng(stream)
    latency_ns = rng.pick(LATENCIES_NS)
    return Knobs(
        latency_ns=latency_ns,
        jitter_ns=rng.pick((1, latency_ns >> 1, 2 * latency_ns)),
        turn_ns=rng.pick(TURNS_NS),
        sync_ns=rng.pick(SYNCS_NS),
        boot_ns=rng.pick((20, 100, 400)) * MILLISECOND_NS,
    )


class Clocks(NamedTuple):
    """The nodes whose clocks may be wrong, and their largest drift in millionths."""

    nodes: list[str]
    ppm: int = 500


def draw_clocks(stream: random.Random, clocks: Clocks) -> tuple[Fault, ...]:
    """Draw faults at time 0 that give each of these clocks an offset and a drift."""
    rng = IntegerRng(stream)
    return tuple(
        draw_fault(rng, kind, 0, [node], [], clocks._replace(nodes=[node]))
        for node in clocks.nodes
        for kind in ("step", "drift")
    )


def draw_faults(
    stream: random.Random,
    nodes: list[str],
    clients: list[str],
    span_ns: int,
    kinds: list[str],
    more_ns: int = 0,
    clocks: Clocks | None = None,
) -> tuple[Fault, ...]:
    """Draw a schedule for `span_ns`, from a random subset of `kinds`, on the nodes and the paths between processes.

    For a further `more_ns`, faults are rare. With too many faults no operation succeeds; with too few, nothing is
    tested. The subset may have too few kinds that act, as when no node has a disk. So the other kinds come once each
    near the end of `more_ns`, which a run reaches only if it does not count yet.
    """
    rng = IntegerRng(stream)
    lasting = [kind for kind in LASTING if kind in kinds]
    kinds = [kind for kind in kinds if kind not in LASTING]
    count = rng.between(min(CLASSES_MIN, len(kinds)), len(kinds))
    chosen = rng.some(sorted(kinds), count)
    gap_ns = max(rng.pick(GAPS_NS), 2 * span_ns // FAULTS_MAX)  # a long span has faults up to its end
    faults: list[Fault] = []
    at_ns = FIRST_NS
    while chosen and len(faults) < FAULTS_MAX:
        at_ns += rng.waiting(gap_ns if at_ns < span_ns else max(GAPS_NS))
        if at_ns >= span_ns + more_ns:
            break
        faults.append(draw_fault(rng, rng.pick(chosen), at_ns, nodes, clients, clocks or Clocks(nodes)))
    for kind in lasting:
        faults += _draw_lasting(rng, kind, nodes, span_ns)
    for kind in sorted(set(kinds) - set(chosen)) if more_ns else ():
        at_ns = span_ns + more_ns - rng.between(more_ns // 8, more_ns // 4)
        faults.append(draw_fault(rng, kind, at_ns, nodes, clients, clocks or Clocks(nodes)))
    return tuple(sorted(faults, key=lambda fault: fault.at_ns))


def _draw_lasting(rng: IntegerRng, kind: str, nodes: list[str], span_ns: int) -> list[Fault]:
    """Put one node behind a narrow or a long path: never, for the whole run, or once or twice for a while."""
    count = rng.below(4)
    if count == 3:
        spans = [(0, WHOLE_RUN_NS)]
    else:
        part_ns = span_ns // max(1, count)
        spans = [
            (index * part_ns + rng.below(part_ns // 4 + 1), rng.between(part_ns // 4, 3 * part_ns // 4))
            for index in range(count)
        ]
    return [_between(rng, kind, at_ns, for_ns, [rng.pick(nodes)], []) for at_ns, for_ns in spans]


def draw_stop(stream: random.Random, nodes: list[str], span_ns: int) -> tuple[Fault, ...]:
    """In half of the seeds, draw a fault that stops one of `nodes` until the clients have succeeded without that
    node.
    """
    rng = IntegerRng(stream)
    if not rng.bits(1):
        return ()
    return (Fault(at_ns=rng.between(FIRST_NS, span_ns), do="stop", nodes=(rng.pick(nodes),)),)


def draw_operations(
    stream: random.Random, operators: Mapping[str, Sequence[str]], span_ns: int, every_ns: int = OPERATION_NS
) -> tuple[Fault, ...]:
    """Draw a schedule of the operator's procedures for `span_ns`. `operators` has the allowed procedures by node."""
    rng = IntegerRng(stream)
    known = [(kind, node) for node, kinds in operators.items() for kind in kinds]
    chosen = rng.some(known, rng.between(min(2, len(known)), len(known))) if known else []
    faults = []
    for begin_ns in range(0, span_ns if chosen else 0, max(every_ns, 2 * FIRST_NS)):
        kind, node = rng.pick(chosen)
        faults.append(
            Fault(at_ns=begin_ns + rng.between(FIRST_NS, max(every_ns // 2, FIRST_NS)), do=kind, nodes=(node,))
        )
    return tuple(faults)


def draw_fault(rng: IntegerRng, kind: str, at_ns: int, nodes: list[str], clients: list[str], clocks: Clocks) -> Fault:
    """Draw a fault of a kind that hits some of `nodes`. The other end of a path may also be one of `clients`."""
    about = FAULTS[kind]
    for_ns = rng.pick((100, 400, 1500, 4000)) * MILLISECOND_NS if "for" in about.needs else 0
    for_ns += rng.below(for_ns + 1)
    if about.aim == "between":
        return _between(rng, kind, at_ns, for_ns, nodes, clients)
    if kind == "blink":
        victims = rng.some(nodes, rng.between(1, len(nodes)))
    else:
        victims = [rng.pick(clocks.nodes if kind in ("step", "wrong_clock", "drift") else nodes)]
    return Fault(
        at_ns=at_ns,
        do=kind,
        nodes=tuple(victims),
        for_ns=for_ns,
        writing="writing" in about.takes and rng.percent(60),
        times=rng.between(1, 3) if "times" in about.takes else 1,
        by_ns=rng.between(-2 * SECOND_NS, 2 * SECOND_NS) if kind in ("step", "wrong_clock") else 0,
        ppm=rng.between(-clocks.ppm, clocks.ppm) if kind == "drift" else 0,
    )


def _between(rng: IntegerRng, kind: str, at_ns: int, for_ns: int, nodes: list[str], clients: list[str]) -> Fault:
    side_max = SIDE_MAX if len(nodes) > MANY_PROCESSES else max(1, len(nodes) // 2)
    side = rng.some(nodes, rng.between(1, side_max))
    rest = [name for name in nodes + clients if name not in side]
    other = "*" if rng.bits(1) else rng.pick(rest or ["*"])
    return Fault(
        at_ns=at_ns,
        do=kind,
        nodes=tuple(side),
        others=(other,),
        for_ns=for_ns,
        one_way="one_way" in FAULTS[kind].takes and rng.percent(40),
        by_ns=rng.pick(DELAYS_NS[kind]) if kind in DELAYS_NS else 0,
        bits_per_s=rng.pick(BANDWIDTHS) if kind == "narrow" else 0,
        rate=rng.pick((2, 10, 30)) if "rate" in FAULTS[kind].needs else 0,
    )
