"""The balancer is never worse than a plain queue, and keeps its four promises under each policy."""

from __future__ import annotations

from random import Random

import pytest

from nodes.balancer.core import BalancerSettings
from nodes.balancer.policies import BY_NAME
from tests.nodes.balancer.drawn import KINDS, MS_NS, START_NS, Call, Drawn, Fault, Run, compare, draw
from tests.nodes.balancer.test_core import World

pytestmark = pytest.mark.costly

SECOND_NS = 1000 * MS_NS
EACH_POLICY = pytest.mark.parametrize("policy", BY_NAME)
KNOWN_MISSES = {"killers": {59, 109, 195}}  # see the balancer's DESIGN.md


def calls(rate, seconds, work_ms, timeout_ms, since=0, **fields):
    rng = Random(work_ms)
    times = [START_NS + int((since + rng.uniform(0, seconds)) * SECOND_NS) for _ in range(int(rate * seconds))]
    return [Call(at_ns, work_ms * MS_NS, timeout_ms * MS_NS, **fields) for at_ns in times]


@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(200), marks=pytest.mark.extra)], ids=["few", "all"])
@pytest.mark.parametrize("kind", KINDS)
def test_it_answers_as_much_as_a_plain_queue(kind, seeds):
    total, ratios, _ = compare(kind, seeds)

    assert total >= 0.98
    assert {seed for seed, ratio in ratios.items() if ratio < 0.9} == KNOWN_MISSES.get(kind, set()) & {*seeds}


@EACH_POLICY
def test_of_drawn_jobs_only_those_fail_that_kill_their_workers(policy):
    workloads = [each for seed in range(12) if (each := draw("killers", seed, 300)).are_jobs]
    runs = [Run(each, policy) for each in workloads]

    assert all(call.is_killer for run in runs for call in run.failed)
    assert 0 < sum(run.deaths for run in runs) <= sum((3 + len(run.servers)) * len(run.failed) for run in runs)


@pytest.mark.parametrize("way", ["slow", "error", "refusal", "silence", "restart"])
@EACH_POLICY
def test_no_worker_stays_idle_while_requests_are_lost(policy, way):
    needing_both = calls(15, 15, 100, 2000, since=20)
    faults = {"w1": Fault(way, 0, START_NS + 20 * SECOND_NS, 15)}

    run = Run(Drawn(calls(4, 20, 100, 5000) + needing_both, 2, faults), policy)

    assert run.idle_ns < SECOND_NS / 2
    assert len(set(run.answered) & set(needing_both)) > 0.9 * len(needing_both)


@pytest.mark.parametrize("policy", [name for name, kind in BY_NAME.items() if not kind.has_keys])
def test_quick_requests_behind_slow_ones_are_answered_after_a_burst(policy):
    before = calls(0.8, 60, 3000, 5000) + calls(100, 0.3, 3000, 5000, since=60)
    slow = [Call(START_NS + at * SECOND_NS, 3 * SECOND_NS, 5 * SECOND_NS) for at in (67, 72, 77) for _ in range(4)]
    quick = [each._replace(at_ns=each.at_ns + MS_NS, work_ns=MS_NS) for each in 3 * slow]

    run = Run(Drawn(before + slow + quick, 4, {}, settings=BalancerSettings(target_ns=30 * SECOND_NS)), policy)

    assert len([each for each in run.answered if each in quick]) >= 0.75 * len(quick)


@pytest.mark.parametrize(("policy", "places"), [*((each, 2) for each in BY_NAME), ("late_binding", 1)])
def test_urgent_requests_are_answered_while_slow_ones_overload_the_pool(policy, places):
    urgent = calls(5, 20, 5, 600, priority=1)

    run = Run(Drawn(urgent + calls(12, 20, 500, 800), 4 // places, {}, places), policy)

    assert len([each for each in run.answered if each.priority]) >= 0.97 * len(urgent)


@pytest.mark.parametrize("policy", ["weighted_round_robin", "weighted_random"])
def test_a_canary_keeps_its_share_while_the_pool_recovers_from_a_storm(policy):
    last = calls(6, 15, 100, 500, since=15, tries=3)
    storm = calls(6, 15, 100, 500, tries=3) + calls(30, 2, 100, 500, since=5, tries=3)

    run = Run(Drawn(storm + last, 2, {}), policy, {"w0": 19, "w1": 1})

    assert run.got["w1"] < 0.15 * run.got.total()
    assert len([each for each in run.answered if each.at_ns > START_NS + 15 * SECOND_NS]) > 0.9 * len(last)


@EACH_POLICY
def test_correct_refusals_say_nothing_against_a_worker(policy):
    bad = calls(20, 15, 2, 9000, is_bad=True) + calls(2000, 0.05, 1, 9000, since=8, is_bad=True)
    workload = Drawn(calls(5, 25, 400, 9000) + bad, 4, {})

    run = Run(workload, policy)

    assert not [event for event, _ in run.noted if event in ("worker_failing", "worker_ejected")]
    assert len(run.answered) >= 0.99 * len(workload.calls)


@pytest.mark.parametrize("policy", ["ring", "maglev"])
def test_a_bad_key_says_nothing_against_its_worker(policy):
    world = World(policy)
    rng = Random(1)
    owners = {}
    for key in [rng.getrandbits(64) for _ in range(60)]:
        request = world.admit(key=key)
        world.act(1)
        world.answer(request)
        owners[request.worker.name] = key

    for _ in range(40):
        bad, good = world.admit(key=owners["w0"]), world.admit(key=owners["w1"])
        world.act(1)
        world.balancer.refused(bad, bad.worker, world.now_ns)
        world.answer(good)

    assert world.balancer.workers.failing == []


@pytest.mark.parametrize("way", ["error", "restart", "refusal"])
@EACH_POLICY
def test_a_worker_that_alone_fails_everything_is_found_out(policy, way):
    run = Run(Drawn(calls(20, 10, 10, 5000), 3, {"w0": Fault(way)}), policy)

    assert run.noted["worker_failing", "w0"] if way == "refusal" else run.got["w0"] <= 12


@EACH_POLICY
def test_a_worker_that_refuses_attracts_nothing_after_a_loss(policy):
    lost = calls(1000, 0.01, 100, 50)

    run = Run(Drawn(lost + calls(16, 20, 100, 5000), 3, {"w0": Fault("refusal")}), policy)

    assert run.got["w0"] < 0.42 * 330


@pytest.mark.parametrize("state", ["is_draining", "is_stuck", "ejected_until_ns"])
def test_a_request_that_has_failed_at_each_usable_worker_ends_at_once(state):
    world = World()
    unusable = world.balancer.workers.all["w0"]
    setattr(unusable, state, 9 * SECOND_NS)
    world.balancer.pool._on_health_changed(unusable)
    request = world.admit(is_idempotent=True)

    for _ in range(2):
        world.act()
        world.fail(request)
    world.act()

    assert world.ends[request.number] == ["ActorFailed"]
