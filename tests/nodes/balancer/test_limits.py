"""The balancer's core at its limits: deadlines, the retry budget, ejections, stalls, and deferred requests."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.balancer.core import EJECTED_NS, ERRORS_MAX, RETRIES_MAX, STALLED_NS, TICK_NS, BalancerSettings, Places
from nodes.balancer.messages import DeadlineExceeded, WorkerLost
from nodes.balancer.workers import SECOND_NS, Request
from tests.nodes.balancer.test_core import MS_NS, World
from zactor.errors import Overloaded

TICK_MS = TICK_NS // MS_NS


def admit(world: World, **fields: Any) -> Request:
    world.numbers += 1
    request = Request(world.numbers, world.now_ns, **fields)
    world.ends[request.number] = []
    world.balancer.admit(request, world.now_ns)
    return request


def sent(world: World, **fields: Any) -> Request:
    request = admit(world, **fields)
    world.act()
    assert request.holders == 1
    return request


def fail_at(world: World, name: str, times: int) -> None:
    """Let one worker fail at so many requests, which the other workers answer."""
    while times:
        request = sent(world)
        if world.worker(request).name == name:
            world.fail(request)
            times -= 1
        else:
            world.answer(request)


def is_well(world: World, name: str = "w0") -> bool:
    return world.balancer.workers.all[name].is_well


# --- deadlines
def test_a_request_is_refused_from_the_moment_of_its_deadline() -> None:
    world = World()

    with pytest.raises(DeadlineExceeded):
        admit(world, deadline_ns=world.now_ns)
    sent(world, deadline_ns=world.now_ns + 1)


def test_waiting_requests_end_each_at_its_own_deadline() -> None:
    world = World(workers=0)
    requests = [world.admit(ticks * TICK_MS) for ticks in (3, 1, 2, 0)]
    ended = []

    for _ in range(4):
        world.act(TICK_MS)
        ended.append([each.number for each in requests if each.has_ended])

    assert ended == [[2], [2, 3], [1, 2, 3], [1, 2, 3]]


@pytest.mark.parametrize("way", ["failed", "given back"])
def test_a_request_that_comes_back_from_a_worker_keeps_its_deadline(way: str) -> None:
    world = World(workers=1)
    first = world.admit(TICK_MS)
    world.act()
    world.answer(first)
    request = sent(world, deadline_ns=world.now_ns + 3 * TICK_NS)
    world.act(TICK_MS)
    [(_, worker)] = world.balancer.gone("w0")

    if way == "failed":
        world.fail(request, is_begun=False)
    else:
        world.balancer.given_back(request, worker, world.now_ns)
    world.act(2 * TICK_MS)

    assert world.ends[request.number] == ["ActorFailed" if way == "failed" else "DeadlineExceeded"]


@pytest.mark.parametrize("deadline_ms", [100, 0], ids=["deadline", "no service"])
def test_a_retry_that_finds_no_worker_does_not_deny_the_first_attempt(deadline_ms: int) -> None:
    world = World(workers=1, settings=BalancerSettings(expiry_ns=1000 * MS_NS))
    request = world.admit(deadline_ms, is_idempotent=True)
    world.act()
    [(_, worker)] = world.balancer.gone("w0")
    world.fail(request, WorkerLost("it died"), worker=worker)
    assert not request.has_ended

    for _ in range(30):
        world.act(100)

    assert world.ends[request.number] == ["WorkerLost"]


def test_the_wait_for_a_worker_counts_from_the_arrival_or_from_the_last_worker() -> None:
    world = World(workers=1, settings=BalancerSettings(expiry_ns=100 * MS_NS))
    held, early = sent(world), admit(world)
    world.act(200)
    world.balancer.gone("w0")
    world.act(60)
    late = admit(world)
    ended = []

    for passed_ms in (40, 20, 40, 20):
        world.act(passed_ms)
        ended.append([each.has_ended for each in (held, early, late)].count(True))

    assert ended == [0, 1, 1, 2]
    assert world.ends[early.number] == world.ends[late.number] == ["NoService"]


# --- retries
def test_retries_of_begun_requests_stop_with_the_budget_and_new_requests_earn_more() -> None:
    world = World("round_robin", workers=2)
    retried = []

    for _ in range(400):
        request = sent(world, is_idempotent=True)
        world.fail(request)
        world.act()
        retried.append(not request.has_ended)
        if not request.has_ended:
            world.answer(request)
        for worker in world.balancer.workers.all.values():
            worker.errors_in_a_row = 0

    assert all(retried[: int(RETRIES_MAX)])
    assert sum(retried[200:]) == pytest.approx(40, abs=1)


def test_a_task_of_map_is_retried_by_its_client_alone() -> None:
    world = World()
    task = sent(world, is_idempotent=True, is_task=True)

    world.fail(task)

    assert task.has_ended


def test_a_later_error_does_not_hide_that_a_request_may_have_begun() -> None:
    world = World(workers=2)
    request = sent(world, is_idempotent=True)
    world.fail(request, WorkerLost("it may have begun"))
    world.act()

    world.fail(request, Overloaded("it has not begun"), is_begun=False)
    world.act()

    assert world.ends[request.number] == ["WorkerLost"]


def test_retries_go_first_and_tasks_last() -> None:
    world = World("round_robin", workers=1)
    retry = sent(world)
    task, request = admit(world, is_task=True), admit(world)
    world.balancer.gone("w0")
    world.fail(retry, is_begun=False)
    world.sent.clear()

    world.balancer.join("w1", places=Places(3))
    world.act()

    assert world.sent == [retry, request, task]


def test_all_waiting_requests_end_when_no_worker_can_come_back() -> None:
    world = World(workers=1)
    retry = sent(world, is_idempotent=True)
    world.balancer.gone("w0")
    world.fail(retry, WorkerLost("it may have begun"))
    admit(world)
    admit(world, is_task=True)

    world.balancer.hopeless = "all have ended"
    world.act()

    assert list(world.ends.values()) == [["WorkerLost"], ["ActorStopped"], ["ActorStopped"]]


# --- places
def test_a_burst_beyond_the_queue_is_admitted_only_for_the_free_places_of_parallel_workers() -> None:
    world = World(workers=1, settings=BalancerSettings(count_max=1))
    world.balancer.join("parallel", places=Places(3))
    world.balancer.set_left("parallel", 1, is_stuck=False)

    for _ in range(3):
        admit(world)

    with pytest.raises(Overloaded):
        admit(world)


def test_a_worker_that_is_gone_counts_as_busy_until_each_of_its_requests_has_an_outcome() -> None:
    world = World(workers=1)
    request = sent(world)

    world.balancer.gone("w0")

    assert (world.balancer.held_by("w0"), list(world.balancer.under_way())) == (1, [request])
    world.answer(request)
    assert (world.balancer.held_by("w0"), len(world.balancer.workers)) == (0, 0)


def test_a_withdrawn_request_is_not_queued_again_when_its_worker_gives_it_back() -> None:
    world = World(workers=1)
    request = sent(world)

    assert [world.balancer.cancel(lambda _each: True) for _ in range(2)] == [1, 0]
    world.balancer.given_back(request, world.worker(request), world.now_ns)

    assert list(world.balancer.under_way()) == []


# --- health
def test_only_errors_in_a_row_eject_a_worker() -> None:
    world = World("round_robin")
    fail_at(world, "w0", ERRORS_MAX - 1)
    for _ in range(3):
        world.answer(sent(world))

    fail_at(world, "w0", ERRORS_MAX - 1)
    assert is_well(world)
    fail_at(world, "w0", 1)
    assert not is_well(world)


def test_an_ejected_worker_that_fails_again_at_once_stays_out_twice_as_long() -> None:
    world = World("round_robin", workers=2)

    for errors, for_ns in ((ERRORS_MAX, EJECTED_NS), (1, 2 * EJECTED_NS)):
        fail_at(world, "w0", errors)
        world.act(for_ns // MS_NS - TICK_MS)
        assert not is_well(world)
        world.act(TICK_MS)
        assert is_well(world)


def test_an_ejected_worker_returns_early_when_no_other_worker_is_left() -> None:
    world = World("round_robin", workers=2)
    fail_at(world, "w0", ERRORS_MAX)

    world.balancer.gone("w1")
    world.act(TICK_MS)

    assert is_well(world)


@pytest.mark.parametrize(
    ("fields", "is_stalled", "holders"),
    [({}, True, 1), ({"is_idempotent": True}, True, 2), ({"is_idempotent": True, "is_stream": True}, False, 1)],
    ids=["plain", "idempotent", "stream"],
)
def test_a_late_request_is_sent_twice_only_if_it_is_idempotent_and_no_stream(
    fields: dict[str, bool], is_stalled: bool, holders: int
) -> None:
    world = World("round_robin", workers=2)
    world.warm()
    request = sent(world, **fields)
    worker = world.worker(request)

    world.act(STALLED_NS // MS_NS)
    assert not worker.is_stalled
    world.act(TICK_MS)

    assert (worker.is_stalled, request.holders) == (is_stalled, holders)


def test_a_hedged_request_outlives_the_failure_of_one_of_its_two_workers() -> None:
    world = World("round_robin", workers=3)
    world.warm()
    request = sent(world, is_idempotent=True)
    first = world.worker(request)
    world.act(SECOND_NS // MS_NS)

    world.fail(request, worker=first)
    world.act()

    assert (request.holders, request.has_ended) == (1, False)


def test_a_request_is_not_sent_and_hedged_in_one_batch_of_decisions() -> None:
    world = World("ring", workers=2)
    world.warm()
    request = sent(world, is_idempotent=True)
    stalled = world.worker(request)
    other = "w1" if stalled.name == "w0" else "w0"
    world.balancer.drain(other, is_draining=True)
    world.act(SECOND_NS // MS_NS)
    assert (stalled.is_stalled, request.holders) == (True, 1)
    world.balancer.drain(other, is_draining=False)
    world.balancer.given_back(request, stalled, world.now_ns)
    world.balancer.policy.pick = lambda *_: stalled
    stalled.is_stalled = True

    first = [each.worker.name for each in world.balancer.ready(world.now_ns).sent]
    second = [each.worker.name for each in world.balancer.ready(world.now_ns).sent]

    assert (first, second) == ([stalled.name], [other])


def test_a_request_is_not_hedged_at_its_own_worker_after_that_has_joined_again() -> None:
    world = World("round_robin", workers=2)
    world.warm()
    request = sent(world, is_idempotent=True)
    stalled = world.worker(request)
    world.balancer.drain("w1" if stalled.name == "w0" else "w0", is_draining=True)
    world.act(SECOND_NS // MS_NS)
    assert stalled.is_stalled

    world.balancer.gone(stalled.name)
    world.balancer.join(stalled.name)

    assert not world.balancer.ready(world.now_ns).sent


# --- clients that do not read
def test_deferred_requests_keep_their_order_and_hold_up_no_others() -> None:
    world = World("round_robin", workers=0)
    requests = [admit(world, asker=name) for name in ("slow", "quick", "slow", "slow")]
    world.balancer.backlog.defer(lambda request: request.asker == "slow")
    world.balancer.join("w0", places=Places(9))
    world.act()
    assert world.sent == [requests[1]]
    world.balancer.withdraw(requests[2])

    world.balancer.backlog.defer(None)
    world.act()

    assert [each.number for each in world.sent] == [2, 1, 4]


@pytest.mark.parametrize("sizes", [(1, 1, 1, 0), (60, 40, 1)], ids=["count", "bytes"])
def test_deferred_requests_have_the_limits_of_the_queue(sizes: tuple[int, ...]) -> None:
    backlog = World(settings=BalancerSettings(count_max=3, size_max=100)).balancer.backlog
    *fitting, last = [Request(number, 0, size=size) for number, size in enumerate(sizes)]

    for request in fitting:
        backlog.admit_deferred(request)

    with pytest.raises(Overloaded):
        backlog.admit_deferred(last)
