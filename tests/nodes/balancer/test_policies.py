"""Each shipped policy picks the worker that its rule names."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from nodes.balancer.core import Places
from nodes.balancer.workers import PoolWorker, Request
from tests.nodes.balancer.test_core import MS_NS, World

HASHING = pytest.mark.parametrize("policy", ["ring", "maglev"])


def world_of(policy: str, *weights: float) -> World:
    world = World(policy, workers=0)
    for number, weight in enumerate(weights):
        world.balancer.join(f"w{number}", weight, places=Places(1_000))
    return world


def pick(world: World, key: int = 0, *, is_answered: bool = True) -> str:
    request = world.admit(key=key)
    world.act(1)
    if is_answered:
        world.answer(request)
    return world.worker(request).name


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ("round_robin", (20, 20)),
        ("weighted_round_robin", (10, 30)),
        ("least_request", (10, 30)),
        ("power_of_two", (20, 20)),
    ],
)
def test_open_requests_are_shared_evenly_or_by_weight(policy: str, expected: tuple[int, int]) -> None:
    world = world_of(policy, 1, 3)

    picks = Counter(pick(world, is_answered=False) for _ in range(40))

    assert (picks["w0"], picks["w1"]) == expected


def test_a_late_worker_takes_its_turns_and_makes_up_for_none() -> None:
    world = world_of("round_robin", 1)
    for _ in range(20):
        pick(world)

    world.balancer.join("late", places=Places(1_000))

    assert Counter(pick(world) for _ in range(10)) == {"w0": 5, "late": 5}


def test_the_worker_that_was_idle_longest_is_next() -> None:
    world = world_of("least_recently_used", 1, 1, 1)

    picks = [pick(world) for _ in range(6)]

    assert (len(set(picks)), picks[:3]) == (3, picks[3:])


@HASHING
def test_a_key_keeps_its_worker_also_when_another_worker_goes(policy: str) -> None:
    world = world_of(policy, 1, 1, 1)
    chance = Random(1)
    keys = [chance.getrandbits(64) for _ in range(60)]
    before = {key: pick(world, key) for key in keys}

    world.balancer.gone("w2")

    after = {key: pick(world, key) for key in keys}
    assert (set(before.values()), set(after.values())) == ({"w0", "w1", "w2"}, {"w0", "w1"})
    assert sum(before[key] not in ("w2", after[key]) for key in keys) <= 1


@HASHING
def test_a_hot_key_gives_its_worker_at_most_a_quarter_more_than_the_average(policy: str) -> None:
    world = world_of(policy, 1, 1)
    for _ in range(20):
        pick(world)

    picks = Counter(pick(world, is_answered=False) for _ in range(40))

    assert sorted(picks.values()) == [15, 25]


def test_random_picks_follow_the_weights_whichever_worker_joined_last() -> None:
    world = world_of("weighted_random", 3, 1)

    assert 130 < Counter(pick(world) for _ in range(200))["w0"] < 170


def test_one_slow_answer_keeps_requests_from_its_worker_despite_fast_answers_before() -> None:
    world = world_of("peak_ewma", 1, 1)

    def answer_after(took_ns: int) -> str:
        request = world.admit()
        world.act(1)
        world.now_ns += took_ns
        world.answer(request)
        return world.worker(request).name

    assert {answer_after(10**6) for _ in range(6)} == {"w0", "w1"}
    slow = answer_after(10**8)
    assert slow not in {answer_after(10**6) for _ in range(10)}


@pytest.mark.parametrize(("is_parallel", "expected_ms"), [(False, 10), (True, 15)])
def test_only_a_serial_worker_is_not_charged_for_the_wait_behind_its_other_requests(
    is_parallel: bool, expected_ms: int
) -> None:
    worker = PoolWorker("w", 1.0, 2)
    worker.is_parallel = is_parallel

    for answered_ms in (11, 21):
        worker.observe(MS_NS, answered_ms * MS_NS)

    assert worker.execution_ns == expected_ms * MS_NS


def test_an_overdue_request_makes_its_worker_late_at_once_and_hardly_slow_afterwards() -> None:
    worker = PoolWorker("w", 1.0, 2)
    for sent_ms in range(100):
        worker.observe(sent_ms * MS_NS, (sent_ms + 1) * MS_NS)
    worker.held[1] = (Request(1, 0), 100 * MS_NS)

    assert [worker.expected_ns(now_ms * MS_NS) / MS_NS for now_ms in (100, 101, 150)] == [2, 2, 51]
    worker.observe(100 * MS_NS, 10_000 * MS_NS)
    assert MS_NS < worker.execution_ns < 1.1 * MS_NS


def test_a_policy_sees_a_safety_margin_for_a_while_after_a_missed_deadline() -> None:
    world = World(workers=1)
    late = world.admit(deadline_ms=80)
    world.act(40)
    world.now_ns += 50 * MS_NS
    world.answer(late)
    worker = world.worker(late)
    request = world.admit(deadline_ms=80)

    assert worker.time_for_ns(request, world.now_ns) == 70 * MS_NS
    assert worker.is_late_for(request, world.now_ns + 75 * MS_NS)
    world.now_ns += 100 * MS_NS
    assert worker.time_for_ns(world.admit(deadline_ms=80), world.now_ns) == 80 * MS_NS
