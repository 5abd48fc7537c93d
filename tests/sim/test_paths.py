"""The simulated network and disks keep the order and the losses that real ones have. Without kernels or actors."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.virtual_runs import built, node
from zactor.kernel.formats.wire import MAIL
from zactor.sim.faults.nemesis import FaultBudget
from zactor.sim.heap import SECOND_NS
from zactor.sim.world import INLINE_BYTES, Knobs, Simulation
from zactor.topology.trials import Fault
from zactor.world import Append, Read, Sync, Write

END = "end"


class Pair:
    """Two processes. `arrived` has the numbers of the frames that `far` got, and the ends of its connections."""

    def __init__(self, seed: int = 1) -> None:
        self.sim = Simulation(seed, Knobs(), 5 * SECOND_NS)
        self.network = self.sim.network
        self.near, self.far = self.sim.boot("near", 1, 1), self.sim.boot("far", 2, 1)
        self.near.incarnations = {"far": 1}
        self.arrived: list[Any] = []
        self.far.take = lambda _source, frame, _blobs: self.arrived.append(frame[0])
        self.far.lost_source = lambda _source: self.arrived.append(END)

    def send(self, *numbers: int) -> None:
        for number in numbers:
            self.network.send(self.near, "far", MAIL, bytes([number]), [])

    def fault(self, **faults: int) -> None:
        way = self.network.way("near", "far")
        for name, value in faults.items():
            setattr(way, name, value)
        way.judge()

    def after(self, seconds: int = 1) -> list[Any]:
        self.sim.run_until(self.sim.now_ns + seconds * SECOND_NS)
        return self.arrived


@pytest.mark.parametrize("how", ["disconnect", "death"])
def test_frames_keep_their_order_when_a_path_gets_quicker_and_the_end_comes_last(how: str) -> None:
    pair = Pair()
    pair.send(*range(20))
    pair.fault(extra_ns=SECOND_NS // 2)
    pair.send(*range(20, 40))
    pair.fault(extra_ns=0)
    pair.send(*range(40, 60))

    pair.near.disconnect("far") if how == "disconnect" else pair.sim.end(pair.near)

    assert pair.after() == [*range(60), END]


def test_frames_wait_until_the_last_of_two_partitions_has_ended() -> None:
    pair = Pair()
    for number in (1, 2):
        pair.network.shut("near", "far")
        pair.send(number)

    pair.network.open("near", "far")
    assert pair.after() == []
    pair.network.open("near", "far")
    pair.send(3)
    assert pair.after() == [1, 2, 3]


def test_only_an_unbroken_silence_of_the_peer_timeout_ends_a_connection_and_loses_its_frames() -> None:
    pair = Pair()
    for number, seconds in ((1, 3), (2, 4), (3, 5)):
        pair.network.shut("near", "far")
        pair.send(number)
        pair.after(seconds)
        pair.network.heal()
        pair.after()

    assert pair.arrived == [1, 2, END]


def test_a_death_behind_a_partition_is_noticed_only_afterwards_and_its_last_frames_never_come() -> None:
    pair = Pair()
    pair.network.shut("near", "far")
    pair.send(1)
    pair.sim.end(pair.near)
    assert pair.after() == []

    pair.network.heal()

    assert pair.after() == [END]


def test_a_cut_loses_the_frames_in_flight_and_later_frames_arrive() -> None:
    pair = Pair()
    pair.send(1)

    assert (pair.network.cut("near", "far"), pair.network.cut("far", "near")) == (True, False)
    pair.send(2)

    assert pair.after() == [END, 2]


@pytest.mark.parametrize(("fault", "arrived"), [("loses", [END, 2]), ("doubles", [1, 1, 2])])
def test_a_healed_path_is_plain_again_and_a_loss_is_always_noticed(fault: str, arrived: list[Any]) -> None:
    pair = Pair()
    pair.fault(**{fault: 100})
    pair.send(1)

    pair.network.heal()
    pair.send(2)

    assert pair.after() == arrived


def test_no_frame_reaches_an_incarnation_that_its_sender_does_not_know() -> None:
    pair = Pair()
    pair.near.incarnations = {"far": 7}

    pair.send(1)

    assert pair.after() == []


# --- disks
def completed(pair: Pair, *operations: Any) -> list[tuple[int, Any]]:
    """Begin operations on the disk of `far`. Return the list to which their numbers and results are added."""
    found: list[tuple[int, Any]] = []
    pair.far.kernel = SimpleNamespace(cells={}, complete=lambda token, value, _error: found.append((token, value)))
    for token, operation in enumerate(operations):
        pair.far.begin(token, operation)
    return found


@pytest.mark.parametrize("seed", range(2))
def test_the_operations_of_a_folder_take_effect_and_complete_in_their_order(seed: int) -> None:
    pair = Pair(seed)
    sizes = [1, 1, 1, 1, INLINE_BYTES + 1, 1]

    found = completed(pair, *(Append("n", "f", bytes(size)) for size in sizes))
    assert pair.far.read_cached(Read("n", "f", 0, -1)) is None
    pair.after()

    assert found == [(token, sum(sizes[:token])) for token in range(len(sizes))]


@pytest.mark.parametrize("trouble", ["", "stall", "death"])
def test_a_sync_covers_the_writes_before_it_and_only_once_it_has_completed(trouble: str) -> None:
    pair = Pair()
    machine = pair.sim.machines["far"]
    found = completed(pair, Append("n", "f", bytes(INLINE_BYTES + 1)), Sync("n", ("f",)), Append("n", "f", b"later"))
    if trouble:
        machine.stall()
        assert not any(pair.far.write_synced(Write("n", "g", 0, b"x")) for _ in range(20))
        pair.after()
        assert (len(found), machine.files["n", "f"].durable) == (2, b"")
    if trouble == "death":
        pair.sim.end(pair.far)

    machine.end_stall()
    pair.after()

    assert (len(found), len(machine.files["n", "f"].durable)) == (
        (2, 0) if trouble == "death" else (3, INLINE_BYTES + 1)
    )


# --- the budget of faults
def budget(damage: Any) -> FaultBudget:
    """Return the budget for `kv/0` to `kv/2` on three hosts. `web` shares the first host."""
    topology = built(node("kv", 3, hosts=("a", "b", "c")), node("web", hosts=("a",)))
    sim = Simulation(1, Knobs(), 0)
    for process in topology.processes:
        sim.boot(process.name, process.number, 1, process.host)
    members = {process.name: SimpleNamespace(process=process) for process in topology.processes}
    return FaultBudget(sim, SimpleNamespace(topology=topology, members=members), damage)


@pytest.mark.parametrize(
    ("damage", "stopped", "allowed"),
    [
        (None, "", "kv/1 kv/0 web kv/2"),
        (0, "", ""),
        (1, "", "kv/1"),
        (2, "", "kv/1 kv/0 web"),
        (2, "kv/2", "kv/1 kv/2"),
        ({"kv": 2}, "", "kv/1 kv/2"),
        ({"kv": 2, "web": 1}, "", "kv/1 kv/0 web"),
    ],
)
def test_damage_is_counted_by_computers_and_a_stopped_one_counts(damage: Any, stopped: str, allowed: str) -> None:
    found = budget(damage)
    rot = Fault(at_ns=0, do="rot", nodes=())

    hit = [name for name in ("kv/1", "kv/0", "web", "kv/2") if found.grant(rot, (name,), set(stopped.split()))]

    assert hit == allowed.split()


def test_no_process_stops_for_good_while_another_is_damaged() -> None:
    found = budget(1)
    found.grant(Fault(at_ns=0, do="rot", nodes=()), ("kv/0",), set())

    assert [found.grant(Fault(at_ns=0, do="stop", nodes=()), (name,), set()) for name in ("kv/0", "kv/1")] == [
        True,
        False,
    ]
