"""Shrinking cuts faults, clients, operations and time, and never makes a run longer."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.sim import stage
from tests.trials import tanks
from zactor.sim import runner
from zactor.sim.results.shrink import shrink

pytestmark = pytest.mark.costly

NOISE = ", ".join(f"{{at: {at}s, do: pause, node: tank, for: 200ms}}" for at in (1, 2, 3, 9, 30))


def shrunk(topology, seed=1, **options):
    plan = runner.plan_of(topology, seed)
    result = runner.run(topology, plan)
    found = shrink(topology, plan, result, **options)
    assert runner.run(topology, found.plan) == found.result
    assert (found.result.verdict, found.result.rule) == (result.verdict, result.rule)
    return result, found


def rusty(faults):
    return tanks.topology(more="settings: {rusts: true}", faults=faults)


@pytest.mark.extra
def test_the_time_before_the_needed_fault_is_cut_with_its_operations():
    result, found = shrunk(rusty(NOISE + ", {at: 6s, do: kill, node: tank}"))

    assert [fault.do for fault in found.plan.faults] == ["kill"]
    assert len(found.plan.clients) == 1
    assert found.result.operations < 5 < 100 < result.operations
    assert found.result.simulated_s < result.simulated_s - 5


@pytest.mark.extra
def test_no_accepted_run_is_longer_than_the_one_before():
    """Without the first kill, the second one causes the same failure, but later."""
    spans_s = []

    result, found = shrunk(
        rusty("{at: 1s, do: kill, node: tank}, {at: 1200ms, do: stop, node: tank, for: 9s}, " + NOISE),
        on_run=lambda best: spans_s.append(best.result.simulated_s),
    )

    assert [result.simulated_s, *spans_s] == sorted([result.simulated_s, *spans_s], reverse=True)
    assert len(spans_s) == found.runs


@pytest.mark.extra
@pytest.mark.platform
def test_a_bug_that_shows_later_with_fewer_clients_keeps_its_clients():
    result, found = shrunk(tanks.topology(node="Barrel", given="most: 60"))

    assert len(found.plan.clients) > 1
    assert found.result.simulated_s <= result.simulated_s


@pytest.mark.extra
def test_the_end_and_the_last_operations_of_a_judged_run_are_cut():
    trial = stage.topology(register="careless: true", faults="{at: 1s, do: power, node: register}", span="6s")
    seed = next(seed for seed in range(20) if stage.run(trial, seed).evidence)

    result, found = shrunk(trial, seed)

    assert found.result.simulated_s < result.simulated_s / 2
    assert found.result.operations < result.operations / 10
    assert found.plan.operations


def test_shrinking_keeps_to_its_number_of_runs():
    _, found = shrunk(rusty(NOISE + ", {at: 6s, do: kill, node: tank}"), runs_max=3)

    assert found.runs == 3


@pytest.mark.parametrize("settles", ["[]", "['./stage.py:nobody_writes']"])
def test_clients_that_leave_make_no_correct_system_fail(settles):
    trial = stage.topology(span="2s", settles=settles)
    plan = stage.plan(trial)
    plan = replace(plan, faults=tuple(each for each in plan.faults if each.at_ns < plan.for_ns))

    result = runner.run(trial, replace(plan, operations=dict.fromkeys(plan.clients, 4)))

    assert (result.verdict, result.operations) == ("idle", 4 * len(plan.clients))


def test_a_run_is_given_up_at_its_limit():
    trial = stage.topology()

    result = runner.run(trial, stage.plan(trial), limit_s=1.5)

    assert (result.verdict, result.simulated_s) == ("unknown", 1.5)


def test_a_passing_fault_is_shortened_as_far_as_the_failure_allows():
    """The tank overflows after its restart, however short the stop was."""
    _, found = shrunk(rusty("{at: 100ms, do: stop, node: tank, for: 3s}"))

    [stop] = found.plan.faults
    assert stop.for_ns < 300_000_000
