"""Narrow and long paths: what a bottleneck carries, whom a steady path meets, and what a seed draws."""

from __future__ import annotations

from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from nodes.hello import Greeter
from tests.support.trials import ROOT
from zactor.errors import UserError
from zactor.kernel.formats.wire import BULK, MAIL
from zactor.sim import runner
from zactor.sim.faults import swarm
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, Heap
from zactor.sim.launcher import SimLauncher
from zactor.sim.network import HANDSHAKE_TRIPS
from zactor.sim.world import Knobs, Simulation
from zactor.testing.faults import Simulated
from zactor.topology.read import load, read

TEXT = """name: t
nodes:
  a: {kind: hello.greeter, replicas: 2}
  b: {kind: hello.greeter}
  kv: {kind: raft.peer, settings: {machine: kv.store}}
sim:
  workload: kv.workload
  paths: PATHS
nemesis: [FAULTS]
"""

SECOND_OF_BYTES = 125_000
"""What 1 Mbit/s carries in a second."""


class Wires:
    """The network of `TEXT`, without actors. `arrived` has the tenth of a second in which each frame came."""

    def __init__(self, paths: str = "[]", faults: str = "") -> None:
        topology = read(TEXT.replace("PATHS", paths).replace("FAULTS", faults), Path("t.yaml"))
        self.sim = sim = Simulation(1, Knobs(), 60 * SECOND_NS)
        launcher = SimLauncher(sim, topology)
        self.nemesis = Nemesis(sim, launcher, 0)
        self.arrived: dict[str, float] = {}
        self._began_ns = sim.now_ns
        for name in (*launcher.members, "@client"):
            world: Any = sim.boot(name, 1, 1)
            world.incarnations = dict.fromkeys(launcher.members, 1)
            world.take = self._take
            world.lost_source = lambda _source: None
        self.nemesis.schedule(topology.nemesis)
        self.run(0)

    def _take(self, _source: str, frame: bytes, _blobs: object) -> None:
        self.arrived[frame.decode()] = round((self.sim.now_ns - self._began_ns) / SECOND_NS, 1)

    def send(self, name: str, source: str, target: str, seconds: float = 0, lane: int = BULK) -> None:
        blob = bytes(int(seconds * SECOND_OF_BYTES))
        self.sim.network.send(self.sim.processes[source], target, lane, name.encode(), [blob])

    def run(self, seconds: float = 20) -> dict[str, float]:
        self.sim.run_until(self.sim.now_ns + int(seconds * SECOND_NS))
        return self.arrived


NARROW = {
    "steady": {"paths": "[{between: [b, '*'], bandwidth: 1Mbit/s}]"},
    "steady, the other way round": {"paths": "[{between: ['*', b], bandwidth: 1Mbit/s}]"},
    "fault": {"faults": "{at: 0s, do: narrow, between: [b, '*'], for: 1h, bandwidth: 1Mbit/s}"},
}


@pytest.mark.parametrize("how", NARROW)
def test_all_connections_across_share_the_bandwidth_of_their_direction(how: str) -> None:
    wires = Wires(**NARROW[how])

    wires.send("first", "a/0", "b", 1)
    wires.send("second", "a/0", "b", 1)
    wires.send("of a client", "@client", "b", 1)
    wires.send("small", "a/0", "b", lane=MAIL)
    wires.send("back", "b", "a/0", 1)
    wires.send("elsewhere", "a/0", "a/1", 1)

    assert wires.run() == {"small": 0, "elsewhere": 0, "back": 1, "first": 2, "of a client": 2, "second": 3}


def test_a_frame_passes_two_bottlenecks_one_after_the_other() -> None:
    wires = Wires("[{between: [b, a], bandwidth: 1Mbit/s}, {between: [a/0, '*'], bandwidth: 500kbit/s}]")

    wires.send("both", "a/0", "b", 1)

    assert wires.run() == {"both": 3}


def test_the_end_of_a_fault_lets_the_waiting_frames_through_in_their_order() -> None:
    wires = Wires(faults="{at: 0s, do: narrow, between: [a, b], for: 1500ms, bandwidth: 1Mbit/s}")

    for name in "xyz":
        wires.send(name, "a/0", "b", 1)

    assert list(wires.run().items()) == [("x", 1), ("y", 1.5), ("z", 1.5)]


def test_a_cut_loses_the_waiting_frames_and_frees_the_link() -> None:
    wires = Wires(**NARROW["steady"])
    wires.send("lost", "a/0", "b", 5)
    wires.run(1)

    wires.sim.network.cut("a/0", "b")
    wires.send("next", "a/0", "b", 1)

    assert wires.run() == {"next": 2}


def test_a_new_connection_on_a_long_path_waits_for_its_handshakes() -> None:
    wires = Wires("[{between: [a, b], delay: 100ms}]")

    wires.send("first", "a/0", "b")
    wires.run(2)
    wires.send("later", "a/0", "b")

    assert wires.run() == {"first": round(0.1 + HANDSHAKE_TRIPS * 0.2, 1), "later": 2.1}


def test_the_healing_ends_the_faults_and_leaves_the_steady_paths() -> None:
    faults = (
        "{at: 0s, do: narrow, between: [a, b], for: 1h, bandwidth: 1kbit/s}, "
        "{at: 0s, do: far, between: [a, b], for: 1h, by: 1s}"
    )
    wires = Wires("[{between: [a, b], delay: 100ms, bandwidth: 1Mbit/s}]", faults)
    assert wires.sim.network.way("b", "a/1").distance_ns == 1100 * MILLISECOND_NS

    wires.nemesis.heal()
    wires.send("x", "b", "a/1", 1)

    assert wires.run() == {"x": 1.1}


@pytest.mark.parametrize(
    ("paths", "text"),
    [
        ("[{between: [a, b], bandwidth: fast}]", "sim.paths[0].bandwidth: expected a bandwidth above 0"),
        ("[{between: [a, b], bandwidth: 2000}]", "sim.paths[0].bandwidth: expected a bandwidth above 0"),
        ("[{between: [a, b], bandwidth: 0Mbit/s}]", "sim.paths[0].bandwidth: expected a bandwidth above 0"),
        ("[{between: [a, b], delay: -5ms}]", "sim.paths[0].delay: expected a duration"),
        ("[{between: [a, nobody], delay: 5ms}]", "sim.paths[0].between[1]: there is no node 'nobody'"),
        ("[{between: [a, {host: h}], delay: 5ms}]", "there is no host 'h'"),
        ("[{between: [a, b]}]", "expected a delay, a bandwidth or both"),
        ("{between: [a, b]}", "sim.paths: expected a list"),
    ],
)
def test_a_wrong_path_is_named_with_its_line(paths: str, text: str) -> None:
    with pytest.raises(UserError, match=r"t\.yaml:8:\d+") as raised:
        Wires(paths)

    assert text in str(raised.value)


def warnings_of(paths: str = "[]", faults: str = "") -> list[str]:
    text = TEXT.replace("PATHS", paths).replace("FAULTS", faults)
    return runner.trial_warnings(read(text, Path("t.yaml")))


@pytest.mark.parametrize("how", ["paths", "faults"])
@pytest.mark.parametrize(
    "sides", ["a/1, a", "a, a/1", "a, a", "b, b", "a, b", "'*', '*'", "'*', a", "a, '*'", "[a, b], [a/1, kv]"]
)
def test_two_sides_get_a_warning_exactly_if_no_path_lies_between_them(how: str, sides: str) -> None:
    forms = {"paths": "[{between: [%s], delay: 1s}]", "faults": "{at: 0s, do: far, between: [%s], for: 1h, by: 1s}"}
    written = {how: forms[how] % sides}
    network = Wires(**written).sim.network

    has_effect = any(network.way(*pair).distance_ns for pair in permutations(("a/0", "a/1", "b", "kv"), 2))

    is_named = ["one of its two sides has no process" in text for text in warnings_of(**written)]
    assert is_named == ([] if has_effect else [True])


@pytest.mark.parametrize(
    ("paths", "faults", "expected"),
    [
        ("[{between: ['@client-5', '*'], delay: 1s}]", "", []),
        ("[{between: ['@client-6', '*'], delay: 1s}]", "", ["sim.paths[0]: there is no client '@client-6'; the"]),
        ("[{between: [a, [b, '@clinet-0']], delay: 1s}]", "", ["clients are @client-0 to @client-5"]),
        ("[]", "{at: 1s, do: cut, between: ['@clients', a]}", ["1.000 s cut @clients <-> a: there is no client"]),
        ("[]", "{at: 1s, do: kill, node: [a, '@client-0']}", ["no effect on @client-0"]),
        ("[]\n  spare: '@client-0'\n  steady: '*'\n  away: a", "", ["sim.spare: '@client-0' has", "sim.steady: '*'"]),
        ("[{between: [[a/0, a/1], a], delay: 1s}]", "", ["sides has no process"]),
        ("[{between: [[a/0, a/1], a], delay: 1s}]\n  replicas: {a: 2..3}", "", []),
    ],
)
def test_a_name_that_means_nothing_in_any_seed_gets_a_warning(paths: str, faults: str, expected: list[str]) -> None:
    for part, text in zip(expected, warnings_of(paths, faults), strict=True):
        assert part in text


def test_a_test_that_names_no_bandwidth_is_told_how(simulated: Simulated) -> None:
    simulated.add("a", Greeter)

    with pytest.raises(UserError, match="bits_per_s=2_000_000"):
        simulated.do("narrow", "a", others=("*",))


def test_seeds_draw_such_paths_for_a_while_or_for_the_whole_run_and_keep_their_other_faults() -> None:
    spans = set()
    for seed in range(20):
        usual, more = (
            swarm.draw_faults(Heap(seed).stream("faults"), ["a", "b"], [], 20 * SECOND_NS, ["kill", "cut", *also])
            for also in ((), swarm.LASTING)
        )
        assert tuple(fault for fault in more if fault.do not in swarm.LASTING) == usual
        spans |= {(fault.do, fault.for_ns == swarm.WHOLE_RUN_NS) for fault in more if fault.do in swarm.LASTING}

    assert spans == {(kind, is_whole) for kind in swarm.LASTING for is_whole in (False, True)}


@pytest.mark.parametrize("system", ["raft", "paxos", "files", pytest.param("entities", marks=pytest.mark.platform)])
def test_our_trials_with_long_paths_keep_the_real_bounds(system: str) -> None:
    trial = load(ROOT / f"configs/trials/{system}-paths-trial.yaml").sim

    assert (bool(trial.paths), trial.bounds) == (True, {})
