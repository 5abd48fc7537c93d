"""Trials of a topology: `sim` says what the simulator runs and judges, and `nemesis` schedules faults.

The table of faults is here, with the targets of each fault, and its required and optional keys.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from zactor.supervision import SECOND_NS
from zactor.units import format_bandwidth

Aim = Literal["node", "between"]

PLACES = ("host", "zone")
"""Targets of faults besides nodes. `host: b` has the name `host:b` in a `Fault`."""


class FaultType(msgspec.Struct, frozen=True):
    """The form of a fault in a file: whether it hits nodes or the paths between them, and its keys.

    `needs` has the required keys, and `takes` the optional keys.
    """

    aim: Aim
    needs: tuple[str, ...] = ()
    takes: tuple[str, ...] = ()


FAULTS: dict[str, FaultType] = {
    # processes
    "kill": FaultType("node", (), ("writing",)),
    "power": FaultType("node", (), ("writing",)),
    "blink": FaultType("node"),
    "pause": FaultType("node", ("for",)),
    "busy": FaultType("node", ("for",)),
    "stop": FaultType("node", (), ("for",)),
    "fail_restore": FaultType("node", (), ("times",)),
    # the network
    "partition": FaultType("between", ("for",), ("one_way",)),
    "refuse": FaultType("between", ("for", "messages"), ("one_way",)),
    "cut": FaultType("between"),
    "slow": FaultType("between", ("for", "by"), ("one_way",)),
    "far": FaultType("between", ("for", "by"), ("one_way",)),
    "narrow": FaultType("between", ("for", "bandwidth"), ("one_way",)),
    "lose": FaultType("between", ("for", "rate"), ("one_way",)),
    "double": FaultType("between", ("for", "rate"), ("one_way",)),
    "reorder": FaultType("between", ("for", "rate"), ("one_way",)),
    # disks
    "slow_disk": FaultType("node", ("for",), ("times",)),
    "stall_disk": FaultType("node", ("for",)),
    "full_disk": FaultType("node", ("for",)),
    "fail_sync": FaultType("node", (), ("times",)),
    "misdirect": FaultType("node", (), ("times",)),
    "rot": FaultType("node", (), ("times",)),
    # clocks
    "step": FaultType("node", ("by",)),
    "wrong_clock": FaultType("node", ("for", "by")),
    "drift": FaultType("node", ("ppm",)),
}
"""The faults by name. `partition` delays messages, `cut` breaks connections, and `refuse` breaks them at some kinds of
messages. `lose`, `double` and `reorder` do to frames what ZeroMQ never does. With `writing` a process ends during its
next sync. `blink` is `power` for all at once. `stop` ends a process until a time is over, or until the clients have
succeeded without it. `far` is a delay that handshakes have, too, and `narrow` a bandwidth that all its paths share."""

ON_REQUEST = frozenset({"busy", "fail_restore", "far", "narrow", "stall_disk", "wrong_clock"})
"""Faults that are drawn only where a trial or a test names them, so that the seeds of other trials keep their runs."""

OPERATIONS: dict[str, FaultType] = {
    "lose_folder": FaultType("node"),
    "old_folder": FaultType("node"),
    "cut_journal": FaultType("node"),
    "flip_copies": FaultType("node"),
    "lose_host": FaultType("node"),
    "split": FaultType("node"),
    "remove": FaultType("node"),
    "replicas": FaultType("node", (), ("to",)),
    "recover": FaultType("node"),
    "restore": FaultType("node"),
    "discard": FaultType("node"),
}
"""The faults that operators cause, by name; see `zactor.sim.faults.procedures`.

An operation picks one of the instances that it names, and waits for the operation before. Operations are drawn only
where a trial names them.
"""

DAMAGE = frozenset({"rot"})
"""Faults that destroy durable data: no protocol survives them without another copy."""


class Fault(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One scheduled fault, which begins `at_ns` after all nodes were ready.

    `nodes` and `others` have names of instances, `*`, or places such as `host:b`. A fault of a place hits all its
    processes at once. `rate` is in percent; `by_ns` may be negative for a clock. `to` is a number of replicas; with 0
    the number is drawn.

    Only the simulator's search sets these three fields: With `in_flight`, a partition also holds the frames that are
    on their way, and with `then_cut` it ends with a `cut`, which loses all that it has held. With `at_once`, an ended
    process starts again without a pause, as after `zactor restart`.
    """

    at_ns: int
    do: str
    nodes: tuple[str, ...]
    others: tuple[str, ...] = ()
    for_ns: int = 0
    one_way: bool = False
    writing: bool = False
    messages: tuple[str, ...] = ()
    rate: int = 0
    by_ns: int = 0
    times: int = 1
    ppm: int = 0
    to: int = 0
    in_flight: bool = False
    then_cut: bool = False
    at_once: bool = False
    bits_per_s: int = 0

    def __str__(self) -> str:
        words = [f"{self.at_ns / SECOND_NS:.3f} s", self.do, " ".join(self.nodes)]
        if self.others:
            words += ["->" if self.one_way else "<->", " ".join(self.others)]
        if self.writing:
            words.append("while writing")
        if self.at_once:
            words.append("and start at once")
        if self.for_ns:
            words.append(f"for {self.for_ns / SECOND_NS:.3f} s")
        if self.then_cut:
            words.append("and cut")
        if self.by_ns:
            words.append(f"by {self.by_ns / SECOND_NS:.3f} s")
        if self.rate:
            words.append(f"{self.rate} %")
        if self.bits_per_s:
            words.append(f"to {format_bandwidth(self.bits_per_s)}")
        if self.ppm:
            words.append(f"{self.ppm} ppm")
        if self.to:
            words.append(f"to {self.to}")
        if self.times > 1:
            words.append(f"{self.times} times")
        return " ".join([*words, *self.messages])


def fault_without_time(text: str) -> str:
    """Return the text of a `Fault` without the time at its beginning."""
    return text.partition(" s ")[2]


class SteadyPath(msgspec.Struct, frozen=True, kw_only=True):
    """A link between two sides, named as in a `Fault`, with a delay and a bandwidth for each direction. 0 is none."""

    nodes: tuple[str, ...]
    others: tuple[str, ...]
    delay_ns: int = 0
    bits_per_s: int = 0


class DownLimit(msgspec.Struct, frozen=True):
    """How many replicas of a node may be down at once. One whose attribute `recovering` is true counts as down."""

    at_most: int
    recovering: str = ""


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a simulation: clients of `workload` run under faults for `for_ns`, and go on without faults.

    - `judges`: judges of histories, and invariants.
    - `settles`: invariants that must hold only at the end, when all faults are undone and the clients have gone.
    - `settles_at_rest`: whether they must also come to hold if no client sends anything after the healing.
    - `strict`: whether a short run may have faults from its first moment, and clients that join late.
    - `unexplained`: whether each trouble in the account of a run fails it, or only an exception: see `zactor.account`.
    - `allow`: the names of the troubles that are meant.
    - `down`: the limit on the replicas that are down or recovering, by node.
    - `sometimes`: log events that a campaign of some size must see.
    - `replicas`: the range from which the number of a node's replicas is drawn.
    - `damage`: how many instances may lose durable data, in all or by node. None is no limit.
    - `without`: faults that are never drawn, such as disk faults where no node has a disk.
    - `also`: the faults of `ON_REQUEST` that are drawn.
    - `links`: the workload's links. A role that is not named is linked to the nodes that handle its messages.
    - `steady`: nodes whose clocks are right and get no faults. All other clocks begin with an offset and a drift.
    - `spare`: nodes that no fault is aimed at, nor at their computers. Other nodes can still be cut off from them.
    - `ppm`: the largest drift of a clock.
    - `away`: nodes of which one instance may stay away. Clients must succeed without that instance.
    - `operators`: the `OPERATIONS` that are drawn for a node, one in each `operators_every_ns`.
    - `sharding`: the lists from which a node's `copies` and `shards` are drawn.
    - `paths`: long and narrow links. They are no faults, and so stay after the healing.
    - `bounds`: the lists from which tiny values are drawn for internal bounds of zactor, by their full names.
    - `libraries`: the modules and packages that get virtual clocks and random numbers, as if they were installed.
    - `real_folders`: the folders whose real files the actors may use, relative to the topology's folder.
    """

    workload: str
    judges: tuple[str, ...] = ()
    settles: tuple[str, ...] = ()
    sometimes: tuple[str, ...] = ()
    clients: int = 4
    settings: dict[str, Any] = {}
    for_ns: int = 20 * SECOND_NS
    heal_ns: int = 60 * SECOND_NS
    replicas: dict[str, tuple[int, int]] = {}
    damage: int | dict[str, int] | None = 0
    without: tuple[str, ...] = ()
    also: tuple[str, ...] = ()
    links: dict[str, tuple[str, ...]] = {}
    steady: tuple[str, ...] = ()
    spare: tuple[str, ...] = ()
    ppm: int = 500
    away: tuple[str, ...] = ()
    operators: dict[str, tuple[str, ...]] = {}
    operators_every_ns: int = 5 * SECOND_NS
    sharding: dict[str, dict[str, tuple[int, ...]]] = {}
    paths: tuple[SteadyPath, ...] = ()
    bounds: dict[str, tuple[int, ...]] = {}
    settles_at_rest: bool = False
    strict: bool = True
    down: dict[str, DownLimit] = {}
    unexplained: Literal["report", "fail"] = "fail"
    allow: tuple[str, ...] = ()
    libraries: tuple[str, ...] = ()
    real_folders: tuple[str, ...] = ()
