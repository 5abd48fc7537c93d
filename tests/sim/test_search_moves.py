"""Each move of an adversary follows from its own chance, and keeps to its limits."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.sim.test_light_runs import SOURCE, light_runs, seen_by_actors
from zactor.sim import runner
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS
from zactor.sim.light.run import LightRun, light_runner
from zactor.sim.search.short_runs import run_short
from zactor.sim.search.tactics import Tactics
from zactor.sim.search.weather import Weather
from zactor.sim.world import Knobs
from zactor.topology.read import load
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly

QUIET = Tactics(SECOND_NS, span_ns=SECOND_NS, events=60, latency_ns=MILLISECOND_NS, early_clients=2)
CALM = Weather(SECOND_NS // 4, span_ns=SECOND_NS // 2, lose_chance=0, answer_delay_ns=0, early_chance=100)


@pytest.fixture(scope="module")
def trial(tmp_path_factory):
    folder = tmp_path_factory.mktemp("moves")
    (folder / "moved_kinds.py").write_text(SOURCE)

    def make(sim="", kind="Mirror", workload="Setter"):
        (folder / "moves.yaml").write_text(
            f"name: moves\nnodes: {{node: {{kind: ./moved_kinds.py:{kind}, replicas: 3}}}}\n"
            f"sim: {{workload: ./moved_kinds.py:{workload}, judges: [], {sim}}}\n"
        )
        return load(folder / "moves.yaml")

    return make


@pytest.fixture
def plans_with(trial, monkeypatch):
    def plans(**tactics):
        monkeypatch.setattr("zactor.sim.search.light_runs.draw_tactics", lambda *_, **__: QUIET._replace(**tactics))
        return [short.plan for short, _ in light_runs(trial(), 5)[1:]]  # the first run only watches

    return plans


@pytest.mark.parametrize(("shape", "senders", "receivers"), [("mute", 1, 2), ("deaf", 2, 1)])
def test_a_split_holds_the_paths_of_its_shape(plans_with, shape, senders, receivers):
    plans = plans_with(split_chance=100, cue_chance=100, shapes=(shape,), patience_ns=SECOND_NS)

    splits = {(each.do, len(each.nodes), len(each.others), each.one_way) for plan in plans for each in plan.faults}

    assert splits == {("partition", senders, receivers, True)}


def test_faults_of_nodes_come_without_splits_and_up_to_their_limit(plans_with):
    assert max(len(plan.faults) for plan in plans_with(other_chance=100, node_faults_max=1)) == 1


def test_a_protocol_that_answers_soon_gets_no_time_to_warm_up_and_no_unwanted_slow_syncs(plans_with):
    plans = plans_with(events=10_000, span_ns=SECOND_NS // 4, sync_chance=0)

    assert {(plan.for_ns, plan.knobs.sync_ns) for plan in plans} == {(SECOND_NS // 4, 0)}


@pytest.mark.parametrize(("chance", "victims"), [(100, {"node/1", "node/2"}), (1, set())])
def test_a_storm_cuts_nodes_off_by_its_chance_but_no_spared_node(trial, monkeypatch, chance, victims):
    weather = CALM._replace(partition_chance=chance)
    monkeypatch.setattr("zactor.sim.search.short_runs.draw_weather", lambda _: weather)
    topology = trial("spare: node/0")

    faults = [fault for number in (1, 2, 3) for fault in run_short(topology, 1, number, 500).plan.faults]

    assert {node for fault in faults for node in fault.nodes} == victims


def instant_plan(topology, *faults):
    knobs = Knobs(latency_ns=MILLISECOND_NS, jitter_ns=MILLISECOND_NS, is_instant=True)
    return replace(runner.plan_of(topology, 1), knobs=knobs, clients=(), faults=faults, for_ns=SECOND_NS)


def test_only_a_plan_of_a_light_run_is_shrunk_by_light_runs(trial):
    topology = trial()
    plans = (instant_plan(topology), runner.plan_of(topology, 1))

    assert [light_runner(topology, plan) is not None for plan in plans] == [True, False]


def test_a_paused_process_takes_a_new_connection_when_it_goes_on(trial):
    topology = trial(kind="Keeper", workload="Sender")
    pause = Fault(at_ns=100 * MILLISECOND_NS, do="pause", nodes=("node/0",), for_ns=600 * MILLISECOND_NS)
    plan = instant_plan(topology, pause, Fault(at_ns=150 * MILLISECOND_NS, do="kill", nodes=("node/1",), at_once=True))
    light, ordinary = [], []

    with runner.collector_off():
        LightRun(runner.TrialClasses(topology), plan, 10_000, listen=light.append).run()
    runner.run(topology, plan, ordinary.append)

    assert seen_by_actors(light, 3 * SECOND_NS) == seen_by_actors(ordinary, 3 * SECOND_NS) != []
