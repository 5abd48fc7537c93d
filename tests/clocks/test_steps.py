"""The clocks of NTP and PTP alike: a step is logged and has a limit, and a clock without a source names the cause."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from nodes.ntp.client import NtpClient
from nodes.ntp.server import NtpServer
from nodes.ptp.actor import PtpClock
from tests.support.trials import ROOT, verdict_of
from zactor.clocks.status import Status
from zactor.clocks.steps import Step
from zactor.errors import UserError
from zactor.kernel.queries.inspection import early_warnings, inspect
from zactor.live.monitoring.health import LOOKS_MIN, HealthCheck
from zactor.sim.heap import SECOND_NS, WALL_NS
from zactor.sim.runner import plan_of, run
from zactor.testing import Simulated
from zactor.topology.costs import without_effect
from zactor.topology.read import load, read

pytestmark = pytest.mark.costly

PROTOCOLS = pytest.mark.parametrize("protocol", ["ntp", "ptp", "ptp with pi"])

TRIAL = ROOT / "configs" / "trials" / "clock-slips-trial.yaml"


def add_pair(stage: Simulated, protocol: str, **given: Any) -> None:
    """Add a `source` of the time, and a `clock` that follows it."""
    if protocol == "ntp":
        stage.add("source", NtpServer)
        stage.add("clock", NtpClient, servers=["source"], steers=True, poll_max="1s", **given)
        return
    servo = "pi" if protocol.endswith("pi") else "estimator"
    stage.add("source", PtpClock, peers=["clock"], announce=-1)
    stage.add("clock", PtpClock, peers=["source"], announce=-1, slave_only=True, steers=True, servo=servo, **given)


def set_source(stage: Simulated, by_s: int) -> None:
    stage.sim.clocks["source"].offset_ns = by_s * SECOND_NS
    stage.run(15.0)


def ahead_s(stage: Simulated) -> float:
    return round((stage.kernel("clock").clock.time_ns() - WALL_NS - stage.now_ns) / 1e9, 1)


def warning(stage: Simulated) -> str:
    return early_warnings(stage.kernel("clock").cells["clock"]).get("clock_without_source", "")


def state_in_ps(stage: Simulated, health: HealthCheck) -> str:
    for _ in range(LOOKS_MIN):
        health.look(["clock"], [])
    assert not health.degradation("clock"), "its pod stays ready, and a save counts on it"
    return str(inspect(stage.kernel("clock"))["actors"][0]["state"])


@PROTOCOLS
@pytest.mark.parametrize(("by_s", "given"), [(-5, {}), (3_600, {"step_max": "2h"})])
def test_a_step_within_the_limit_is_made_and_logged(
    simulated: Simulated, protocol: str, by_s: int, given: dict[str, str]
) -> None:
    add_pair(simulated, protocol, **given)
    simulated.run(15.0)

    set_source(simulated, by_s)

    assert ahead_s(simulated) == by_s
    assert [round(each["by_ms"] / 1e3) for each in simulated.logged("clock_stepped", "clock")] == [by_s]
    assert len(simulated.logged("machine_clock_jumped", "source")) == 1
    assert not warning(simulated)


@PROTOCOLS
@pytest.mark.parametrize(("by_s", "given"), [(-3_600, {}), (5, {"step_max": "2s"})])
def test_a_larger_step_is_refused_until_the_source_is_right_again(
    simulated: Simulated, tmp_path: Path, protocol: str, by_s: int, given: dict[str, str]
) -> None:
    add_pair(simulated, protocol, **given)
    simulated.run(15.0)
    health = HealthCheck(simulated.kernel("clock"), tmp_path)

    set_source(simulated, by_s)

    status = simulated.ask("clock", Status())
    assert (ahead_s(simulated), status.status, state_in_ps(simulated, health)) == (0, "holdover", "degraded")
    assert simulated.kernel("clock").clock.now().status == "holdover"
    assert f"and step_max is {given.get('step_max', '1000s')}; restart this node" in status.problem
    assert [each["seconds"] for each in simulated.logged("clock_panic")] == [by_s]
    assert warning(simulated).startswith("the time of source has moved by ")
    set_source(simulated, 0)
    assert (simulated.ask("clock", Status()).status, state_in_ps(simulated, health)) == ("synced", "ready")
    assert not simulated.logged("clock_stepped", "clock")


@PROTOCOLS
@pytest.mark.parametrize("was_away", [False, True])
def test_an_answer_that_contradicts_a_clock_does_not_make_it_synced(
    simulated: Simulated, protocol: str, was_away: bool
) -> None:
    add_pair(simulated, protocol)
    simulated.run(15.0)
    clock = simulated.kernel("clock").clock
    if was_away:
        simulated.partition("source", "clock", for_s=20.0)
        simulated.run(19.0)

    simulated.sim.clocks["source"].offset_ns = 3 * SECOND_NS
    simulated.until(lambda: simulated.actor("clock").is_contradicted, within=20.0)

    assert (clock.now().status, simulated.ask("clock", Status()).status) == ("holdover", "holdover")
    assert warning(simulated) == "source contradicts its own earlier answers"
    simulated.until(lambda: clock.now().status == "synced")
    assert ahead_s(simulated) == 3


@PROTOCOLS
def test_after_one_wrong_answer_a_clock_goes_on_without_a_step(simulated: Simulated, protocol: str) -> None:
    add_pair(simulated, protocol)
    simulated.run(15.0)
    simulated.sim.clocks["source"].offset_ns = 3 * SECOND_NS
    simulated.until(lambda: simulated.actor("clock").is_contradicted)

    set_source(simulated, 0)

    assert (simulated.kernel("clock").clock.now().status, warning(simulated)) == ("synced", "")
    assert not simulated.logged("clock_stepped", "clock")


def test_a_server_that_contradicts_itself_leaves_the_majority_to_the_others(simulated: Simulated) -> None:
    for name in ("source", "b", "c"):
        simulated.add(name, NtpServer)
    simulated.add("clock", NtpClient, servers=["source", "b", "c"], steers=True, poll_max="1s")
    simulated.run(5.0)

    simulated.sim.clocks["source"].offset_ns = 3 * SECOND_NS
    simulated.run(2.0)

    status = simulated.ask("clock", Status())
    assert (status.status, status.sources[0].state) == ("synced", "inconsistent")


@PROTOCOLS
def test_a_restart_takes_any_time_and_logs_the_step_from_that_of_the_machine(
    simulated: Simulated, protocol: str
) -> None:
    add_pair(simulated, protocol)
    simulated.run(15.0)
    set_source(simulated, -3_600)

    simulated.kill("clock")
    simulated.run(15.0)

    assert ahead_s(simulated) == -3_600
    assert [round(each["by_ms"] / 1e3) for each in simulated.logged("clock_set", "clock")] == [-3_600]


@pytest.mark.parametrize(
    ("protocol", "said"), [("ntp", "source does not answer"), ("ptp", "no master announces itself")]
)
def test_a_clock_whose_source_is_gone_says_so(simulated: Simulated, protocol: str, said: str) -> None:
    add_pair(simulated, protocol)
    simulated.run(15.0)

    simulated.kill("source", stay=True)
    simulated.run(15.0)

    assert warning(simulated) == said
    assert said in simulated.actor("clock").status()


@pytest.mark.parametrize(
    ("servers", "said"),
    [
        ({"a": {"dispersion": "2s"}}, "a may itself be wrong by more than 1.5s"),
        ({"a": {}, "b": {"offset": "1h"}}, "a contradicts b; b contradicts a"),
    ],
)
def test_an_ntp_client_says_why_it_refuses_its_servers(
    simulated: Simulated, servers: dict[str, dict[str, str]], said: str
) -> None:
    for name, settings in servers.items():
        simulated.add(name, NtpServer, **settings)
    simulated.add("clock", NtpClient, servers=list(servers))

    simulated.run(5.0)

    assert warning(simulated) == said


def test_a_ptp_clock_does_not_warn_of_an_election_and_names_another_domain(simulated: Simulated) -> None:
    simulated.add("source", PtpClock, peers=["clock"])
    simulated.add("clock", PtpClock, peers=["source"], slave_only=True, domain=3)

    simulated.run(5.0)
    assert not warning(simulated)
    simulated.run(5.0)
    assert warning(simulated) == "no master announces itself; it ignores messages: another domain (7.1)"


def test_a_ptp_slave_names_a_master_that_does_not_get_its_requests(simulated: Simulated) -> None:
    simulated.add("source", PtpClock, interface="lan")
    simulated.add("clock", PtpClock, interface="lan", slave_only=True)
    simulated.run(15.0)

    simulated.partition("clock", "source", one_way=True)
    simulated.run(15.0)

    assert "announces itself, but no exchange with it ends" in warning(simulated)


# --- check
def checked(nodes: str, more: str = "") -> str:
    """Return all that `check` says of these nodes."""
    try:
        topology = read(f"name: t\nnodes: {{{nodes}}}\n{more}", Path("t.yaml"))
    except UserError as error:
        return f"error: {error}"
    return "\n".join([*topology.notices, *without_effect(topology)])


def ptp(name: str, peers: str, settings: str = "") -> str:
    return f"{name}: {{kind: ptp.clock, links: {{peers: {peers}}}, settings: {{{settings}}}}},"


def client(settings: str) -> str:
    return f"c: {{kind: ntp.client, settings: {{{settings}}}}}"


@pytest.mark.parametrize(
    ("nodes", "said"),
    [
        (client("hosts: [a.example], agree: 2"), "agree: expected a number from 1 to 1"),
        (client("hosts: [a.example], agree: -1"), "agree: expected a number from 1 to 1"),
        (client("hosts: [a.example], step_max: 0"), "step_max: expected a duration above 0"),
        (client("hosts: ['a.example iburst']"), "hosts: expected a server such as pool.example.org"),
        (client("hosts: [a.example, 'A.example:123']"), "lists a.example 2 times"),
        (client("hosts: [a.example], poll: 1s"), "its poll has no effect on a.example"),
        (client("hosts: [localhost], poll: 1ms"), "`poll` is outside of the supported range"),
        (client("hosts: [a.example], poll_max: 30s"), "its poll_max has no effect"),
        (client("hosts: [a.example], stamps: zeromq"), "has no effect on its hosts"),
        ("s: {kind: ntp.server, settings: {rate: 0}}", "rate: expected"),
        ("s: {kind: ntp.server, settings: {dispersion: 2s}}", "clients refuse its time"),
        ("a: {kind: ptp.clock, settings: {slave_only: true}}", "never gets the time"),
        (ptp("a", "b") + ptp("b", "a", "slave_only: true, priority1: 1"), "b: its priority1 has no effect"),
        (ptp("a", "b", "clock_class: 6, servo: pi") + ptp("b", "a"), "a: its servo has no effect"),
        (ptp("a", "b") + ptp("b", "a", "domain: 1"), "none of its peers has its domain 1"),
        (ptp("a", "b", "slave_only: true") + ptp("b", "a", "slave_only: true"), "are slave_only"),
        (ptp("a", "b") + ptp("b", "a") + ptp("c", "a"), "c: its peer a does not link back to this clock"),
        (ptp("a", "b", "step_max: 0") + ptp("b", "a"), "step_max: expected a duration above 0"),
    ],
)
def test_check_names_a_setting_that_is_senseless_or_has_no_effect(nodes: str, said: str) -> None:
    assert said in checked(nodes)


def test_check_names_two_nodes_that_steer_one_clock() -> None:
    nodes = "s: {kind: ntp.server}," + client("hosts: [localhost], steers: true")

    assert "c and clock/c steer the same clock in process c" in checked(nodes, "clock: {source: s}")


@pytest.mark.parametrize("name", ["ntp.yaml", "ptp.yaml", "time-lesson.yaml", "trials/ptp-trial.yaml"])
def test_check_has_nothing_against_the_shipped_clocks(name: str) -> None:
    topology = load(ROOT / "configs" / name)

    assert [*topology.notices, *without_effect(topology)] == []


def test_the_key_clock_gives_its_limit_to_each_process(simulated: Simulated, tmp_path: Path) -> None:
    file = tmp_path / "t.yaml"
    file.write_text("name: t\nclock: {source: s, step_max: 2s}\nnodes: {s: {kind: ntp.server}}\n")
    simulated.add_topology(file)

    assert simulated.actor("clock/s").step_max == 2 * SECOND_NS
    assert "clock.step_max: expected" in checked("s: {kind: ntp.server}", "clock: {source: s, step_max: soon}")


# --- the trial
@pytest.mark.extra
def test_a_seed_finds_nothing_wrong() -> None:
    assert verdict_of(TRIAL) == ("ok", "")


SLIPS = """
include: {trial}
name: slips
sim: {{for: 9s}}
nemesis:
  - {{at: 3s, do: step, node: [time, master], by: 500ms}}
  - {{at: 6s, do: step, node: [time, master], by: -1h}}
"""


@pytest.mark.extra
@pytest.mark.parametrize(("mistake", "said"), [("", ""), ("refusal", "beyond its step_max")])
def test_the_trial_finds_a_clock_that_ignores_its_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mistake: str, said: str
) -> None:
    if mistake:
        monkeypatch.setattr(Step, mistake, lambda *_: "")
    topology = read(SLIPS.format(trial=TRIAL), tmp_path / "slips.yaml")

    result = run(topology, plan_of(topology, 1))

    assert (result.verdict == "violation") == bool(mistake)
    assert said in result.because
    assert result.marks["clock_stepped"]
