"""Processes of a host share its disk, its clock and its power; faults are done to hosts and zones, too."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from tests.sim import stage
from zactor.sim import runner
from zactor.sim.world import Knobs, Simulation
from zactor.topology.hosts import off_hosts
from zactor.topology.model import Topology
from zactor.topology.read import read
from zactor.trials.chaos import schedule_of

pytestmark = pytest.mark.costly

HOSTS = """\
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2, zone: r}
  c: {address: 10.0.0.3, zone: r}
"""
TEXT = """\
name: copies
nodes:
  copy: {kind: './stage.py:Copy', replicas: 4, restart: {backoff: 1ms..1ms, limit: 20 in 60s}ON}
peer_timeout: 1s
sim: {workload: './stage.py:Counting', links: {copies: [copy/0, copy/1]}, judges: [linearizable], SIM}
nemesis: [FAULTS]
"""


def topology(faults: str, on: str = "a, a, b, c", sim: str = "clients: 2") -> Topology:
    """Four copies on these hosts, if there are any."""
    text = TEXT.replace("ON", f", hosts: [{on}]" if on else "").replace("FAULTS", faults).replace("SIM", sim)
    return read((HOSTS if on else "") + text, Path(__file__).parent / "copies.yaml")


def ends(fault: str, on: str = "a, a, b, c") -> list[int]:
    """Which copies were started again after a fault."""
    trial = topology(f"{{at: 1s, {fault}}}", on, "clients: 2, for: 4s")
    starts: Counter[str] = Counter()
    runner.run(trial, stage.plan(trial), booted=lambda _kernel, nodes: starts.update([nodes[0].name]))
    return [index for index in range(4) if starts[f"copy/{index}"] > 1]


def test_processes_of_a_host_share_a_disk_and_a_clock() -> None:
    sim = Simulation(1, Knobs(), 10**9)
    for number, (process, host) in enumerate({"x": "a", "y": "a", "z": "b", "alone": ""}.items(), 1):
        sim.boot(process, number, 1, host)

    assert sim.machines["x"] is sim.machines["y"]
    assert sim.clocks["x"] is sim.clocks["y"]
    assert len({id(each) for each in sim.machines.values()}) == len({id(each) for each in sim.clocks.values()}) == 3
    assert [sim.neighbours(name) for name in ("y", "z", "alone")] == [("x", "y"), ("z",), ("alone",)]


@pytest.mark.parametrize(
    ("fault", "ended"),
    [
        ("do: power, node: copy/0", [0, 1]),
        ("do: power, node: copy/0, writing: true", []),  # no copy waits for its disk
        ("do: power, host: a", [0, 1]),
        ("do: power, zone: r", [2, 3]),
        ("do: blink, node: [copy/0, copy/3]", [0, 1, 3]),
        ("do: kill, node: copy/0", [0]),
        ("do: kill, host: a", [0, 1]),
        ("do: stop, zone: r, for: 1s", [2, 3]),
    ],
)
def test_power_is_that_of_a_host_and_a_process_is_killed_alone(fault: str, ended: list[int]) -> None:
    assert ends(fault) == ended


def test_without_hosts_each_process_has_a_power_of_its_own() -> None:
    assert ends("do: power, node: copy/0", on="") == [0]


ONE_BY_ONE = ", ".join(
    [f"{{at: {at}s, do: power, node: copy/{at % 2}}}" for at in range(2, 18, 3)]
    + ["{at: 10s, do: kill, node: copy/2}", "{at: 12s, do: cut, between: ['*', copy]}"]
)


def test_what_two_copies_outlive_one_after_the_other_is_lost_when_both_are_on_one_host() -> None:
    apart, without, together = (stage.run(topology(ONE_BY_ONE, on)) for on in ("a, b, c, c", "", "a, a, b, c"))

    assert (apart.verdict, without.verdict) == ("ok", "ok")
    assert (together.verdict, together.rule) == ("violation", "linearizable")


def test_a_host_that_is_cut_off_is_lost_to_all_others() -> None:
    trial = topology("{at: 1s, do: partition, host: a, for: 3s}", sim="clients: 2, for: 6s")
    _, logs = stage.run_with_logs(trial)

    assert {(log[2][:7], log[4]["peer"]) for log in logs if log[3] == "peer_lost"} == {
        ("@client", "copy/0"),
        ("@client", "copy/1"),
    }
    assert trial.nemesis == topology("{at: 1s, do: partition, between: [host: a, '*'], for: 3s}").nemesis


def test_real_processes_are_all_here_and_a_host_stands_for_its_nodes() -> None:
    (fault,) = schedule_of(topology("{at: 1s, do: partition, between: [host: a, zone: r], for: 3s}"))

    assert (fault.nodes, fault.others) == (("copy/0", "copy/1"), ("copy/2", "copy/3"))
    assert off_hosts(topology("")).processes == topology("", on="").processes


def test_seeds_draw_faults_of_hosts_and_zones_and_let_one_host_go_for_good() -> None:
    trial = topology("", sim="clients: 2, away: copy")
    plans = [stage.plan(trial, seed) for seed in range(40)]
    drawn = {name for plan in plans for fault in plan.faults for name in fault.nodes if ":" in name}
    gone = {fault.nodes for plan in plans for fault in plan.faults if fault.do == "stop"}

    assert drawn == {"host:a", "host:b", "host:c", "zone:r"}
    assert gone == {("host:a",), ("host:b",), ("host:c",)}


def test_a_host_with_a_steady_clock_has_it_for_all_its_processes() -> None:
    trial = topology("", sim="clients: 2, steady: copy/0")
    faults = [fault for seed in range(20) for fault in stage.plan(trial, seed).faults]
    wrong = {name for fault in faults if fault.do == "step" for name in fault.nodes}

    assert wrong == {"copy/2", "copy/3"}


def test_power_that_waits_for_a_write_also_ends_a_process_that_has_restarted_meanwhile() -> None:
    text = """\
name: neighbours
nodes:
  register: {kind: './stage.py:Register', hosts: [a], restart: &often {backoff: 1ms..1ms, limit: 20 in 60s}}
  copy: {kind: './stage.py:Copy', hosts: [a], restart: *often}
sim: {workload: './stage.py:Client', links: {register: register}, judges: [linearizable], for: 6s}
nemesis:
  - {at: 1s, do: pause, node: register, for: 2s}
  - {at: 1500ms, do: power, host: a, writing: true}
  - {at: 2s, do: kill, node: copy}
"""
    trial = read(HOSTS + text, Path(__file__).parent / "neighbours.yaml")
    starts: Counter[str] = Counter()

    runner.run(trial, stage.plan(trial), booted=lambda _kernel, nodes: starts.update([nodes[0].name]))

    assert (starts["register"], starts["copy"]) == (2, 3)
