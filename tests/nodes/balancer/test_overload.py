"""A pool comes back from an overload by itself: workers are not spent on requests that would be late."""

from __future__ import annotations

from collections import deque
from random import Random

import pytest

from nodes.balancer.core import Balancer, BalancerSettings, Places
from nodes.balancer.lateness import DEMOTING_TIMEOUTS, WASTE_LIMIT
from nodes.balancer.policies import BY_NAME
from nodes.balancer.policies.checked import CheckedPolicy
from nodes.balancer.policies.policy import Policy
from nodes.balancer.workers import Request
from tests.nodes.balancer.test_core import MS_NS, World
from tests.nodes.balancer.test_limits import admit
from zactor.errors import Overloaded

STEP_MS = 10
TIMEOUT_MS = 500
MINUTE_NS = 60_000 * MS_NS


class Storm:
    """Two workers whose handlers cannot be cancelled, and callers who try three times. A step is 10 ms."""

    def __init__(self, policy: str, places: int = 0) -> None:
        self.world = World(policy, workers=0)
        self.takes_ms = (100, 100)  # the least and the most
        self.delay_ms = {"a": 0, "b": 0}  # what each worker takes beyond that
        self._rng = Random(1)
        self._places = places or 1
        self._mailboxes = {name: deque[Request]() for name in "ab"}
        self._running: dict[str, list[tuple[int, Request]]] = {name: [] for name in "ab"}
        self._tries: dict[int, tuple[Request, int]] = {}
        self._answered = 0
        for name in "ab":
            self.world.balancer.join(name, places=Places(places) if places else None)

    def run(self, seconds: int, load: float, *, is_paused: bool = False) -> float:
        """Call at a share of the pool's capacity. Return the answers for each call that was begun."""
        rate = load * 2 * self._places * 2000 / sum(self.takes_ms)
        self._answered = calls = 0
        for step in range(seconds * 1000 // STEP_MS):
            while calls < rate * step * STEP_MS / 1000:
                calls += 1
                self._try(3)
            self.world.act()
            while self.world.sent:
                request = self.world.sent.pop(0)
                self._mailboxes[self.world.worker(request).name].append(request)
            for name in "" if is_paused else "ab":
                self._begin(name)
            self.world.now_ns += STEP_MS * MS_NS
            for name in "" if is_paused else "ab":
                self._finish(name)
            self._time_out()
        return self._answered / calls

    def _try(self, tries: int) -> None:
        request = self.world.admit(TIMEOUT_MS, key=self._rng.getrandbits(64))
        self._tries[request.number] = request, tries

    def _begin(self, name: str) -> None:
        while self._mailboxes[name] and len(self._running[name]) < self._places:
            request = self._mailboxes[name].popleft()
            if not request.has_ended:
                takes_ms = self._rng.randint(*self.takes_ms) + self.delay_ms[name]
                self._running[name].append((self.world.now_ns + takes_ms * MS_NS, request))

    def _finish(self, name: str) -> None:
        for done_ns, request in list(self._running[name]):
            if done_ns <= self.world.now_ns:
                self._running[name].remove((done_ns, request))
                if not request.has_ended:
                    self.world.answer(request)
                    self._answered += 1
                    del self._tries[request.number]

    def _time_out(self) -> None:
        world = self.world
        for request, tries in list(self._tries.values()):
            if request.deadline_ns <= world.now_ns:
                del self._tries[request.number]
                if world.balancer.withdraw(request) and request.holders:
                    world.balancer.given_back(request, world.worker(request), world.now_ns)
                if tries > 1:
                    self._try(tries - 1)


@pytest.mark.parametrize(("places", "takes_ms"), [(0, (100, 100)), (0, (20, 250)), (2, (200, 200))], ids=str)
@pytest.mark.parametrize("policy", BY_NAME)
def test_a_pool_at_70_percent_recovers_from_a_pause(policy: str, places: int, takes_ms: tuple[int, int]) -> None:
    storm = Storm(policy, places)
    storm.takes_ms = takes_ms
    storm.run(2, 0.7)
    storm.run(2, 0.7, is_paused=True)

    storm.run(4, 0.7)

    assert storm.run(5, 0.7) > 0.9


@pytest.mark.parametrize("policy", ["late_binding", "round_robin", "least_recently_used"])
def test_a_lasting_overload_gets_most_of_the_capacity_also_after_the_workers_have_become_slower(policy: str) -> None:
    storm = Storm(policy)
    storm.run(3, 0.7)
    storm.takes_ms = (250, 250)

    storm.run(4, 2.0)

    assert storm.run(8, 2.0) > 0.8 / 2


@pytest.mark.parametrize("places", [0, 2])
@pytest.mark.parametrize("execution_ms", [100, 450, 3000])
@pytest.mark.parametrize("policy", ["late_binding", "least_request"])
def test_a_worker_that_was_slow_or_late_is_used_again_when_it_is_needed(policy, execution_ms, places):
    storm = Storm(policy, places)
    storm.run(3, 0.7)
    worker = storm.world.balancer.workers.all["b"]
    worker.execution_ns = execution_ms * MS_NS
    storm.world.balancer.pool.lateness.demotes_until_ns = storm.world.now_ns + MINUTE_NS

    storm.run(3, 0.7)

    assert storm.run(4, 0.7) > 0.9


@pytest.mark.parametrize("delay_ms", [300, 600, 2000])
def test_a_worker_that_has_missed_many_deadlines_is_used_again_after_it_has_recovered(delay_ms):
    storm = Storm("late_binding")
    storm.run(3, 0.7)
    storm.delay_ms["b"] = delay_ms
    storm.run(20, 0.7)
    storm.delay_ms["b"] = 0

    storm.run(10, 0.7)

    assert storm.run(4, 0.7) > 0.9


@pytest.mark.parametrize("delay_ms", [350, 2000])
def test_a_worker_that_stays_slow_does_not_spoil_the_work_of_the_other(delay_ms):
    storm = Storm("late_binding")
    storm.delay_ms["b"] = delay_ms
    storm.run(5, 1.0)

    assert storm.run(8, 1.0) > 0.45


def test_workers_that_join_in_an_overload_get_requests_that_they_can_finish() -> None:
    storm = Storm("late_binding")
    storm.run(2, 1.0, is_paused=True)

    storm.run(3, 1.0)

    assert storm.run(5, 1.0) > 0.8


def answer_in_100_ms(world: World, count: int, waits_ms: int = 0) -> None:
    """Let the worker do requests one by one, each of which has waited at the balancer for `waits_ms`."""
    for _ in range(count):
        request = world.admit(TIMEOUT_MS)
        world.act(waits_ms)
        world.act(100)
        world.answer(request)


def busy_world(settings: BalancerSettings = BalancerSettings()) -> tuple[World, Request]:  # noqa: B008
    """Return a pool of one worker that takes 100 ms and was late 4 s ago, and the request that it has just begun."""
    world = World(workers=1, settings=settings)
    answer_in_100_ms(world, WASTE_LIMIT + 1, waits_ms=450)
    answer_in_100_ms(world, 40)
    current = world.admit()
    world.act()
    world.sent.clear()
    return world, current


def test_a_younger_request_passes_a_request_that_would_be_late() -> None:
    world, _ = busy_world()
    late, timely = world.admit(150), world.admit(600)

    world.act()

    assert world.sent == [timely]
    world.act(160)
    assert world.ends[late.number] == ["DeadlineExceeded"]


def test_rare_late_requests_do_not_add_up() -> None:
    world = World(workers=1)
    for _ in range(2 * WASTE_LIMIT):
        answer_in_100_ms(world, 1, waits_ms=450)
        answer_in_100_ms(world, 40)
    world.sent.clear()
    requests = [world.admit(), world.admit(150)]

    world.act()

    assert world.sent == requests


def test_requests_keep_their_turn_again_ten_timeouts_after_the_last_waste() -> None:
    world, current = busy_world()
    world.act(100)
    world.answer(current)
    world.act(DEMOTING_TIMEOUTS * TIMEOUT_MS)
    requests = [world.admit(), world.admit(150)]

    world.act()

    assert world.sent == requests


@pytest.mark.parametrize("fields", [{"is_patient": True}, {"is_patient": True, "is_task": True}, {"is_stream": True}])
def test_requests_that_are_never_shed_and_streams_are_not_demoted(fields: dict[str, bool]) -> None:
    world, _ = busy_world()
    request = admit(world, deadline_ns=world.now_ns + 150 * MS_NS, **fields)

    world.act()

    assert world.sent == [request]


def test_a_free_worker_gets_requests_whose_timeout_is_shorter_than_its_usual_time() -> None:
    world, current = busy_world()
    world.answer(current)
    requests = [world.admit(20) for _ in range(3)]

    for _ in requests:
        world.act(1)
        world.answer(world.sent[-1])

    assert list(world.ends.values())[-3:] == [["answered"]] * 3


def test_an_idle_worker_gets_the_newest_late_request_before_any_of_a_lower_priority():
    world, current = busy_world()
    _, newest, _ = world.admit(150, priority=1), world.admit(150, priority=1), world.admit(5000)
    world.act()
    world.act(100)

    world.answer(current)
    world.act()

    assert world.sent == [newest]


def test_a_request_that_is_demoted_counts_for_the_limit_of_the_queue_until_it_is_withdrawn() -> None:
    world, _ = busy_world(BalancerSettings(count_max=1))
    late = world.admit(150)
    world.act()

    with pytest.raises(Overloaded):
        world.admit()
    world.balancer.withdraw(late)
    assert world.balancer.waiting == 0


@pytest.mark.parametrize("is_begun", [False, True])
def test_requests_that_expire_in_a_mailbox_or_just_after_their_start_waste_too_little(is_begun: bool) -> None:
    world = World("round_robin", workers=1)
    answer_in_100_ms(world, 40)
    for _ in range(2 * WASTE_LIMIT):
        current, expiring = world.admit(), world.admit(TIMEOUT_MS)
        world.act(TIMEOUT_MS - 100)
        world.act(99)
        if is_begun:
            world.answer(current)
        world.act(1)
        world.balancer.withdraw(expiring)
        world.balancer.given_back(expiring, world.worker(expiring), world.now_ns)
        if not is_begun:
            world.answer(current)

    assert not world.balancer.pool.lateness.demotes_until_ns


@pytest.mark.parametrize(("trip_ms", "held_count"), [(1, 1), (50, 2)])
def test_after_an_expiry_in_a_mailbox_only_a_distant_worker_gets_requests_in_advance(trip_ms, held_count):
    world = World(workers=1)
    answer_in_100_ms(world, 40)
    _, expiring, _ = world.admit(), world.admit(50), world.admit()
    world.act()
    worker = world.worker(expiring)
    worker.trip_ns = trip_ms * MS_NS
    world.act(50)
    world.balancer.withdraw(expiring)
    world.balancer.given_back(expiring, worker, world.now_ns)

    world.act(20)

    assert len(worker.held) == held_count


def test_a_late_retry_lets_a_fresh_request_pass():
    world, current = busy_world()
    world.balancer.join("broken")
    retry = world.admit(150, is_idempotent=True)
    world.act()
    world.act(90)
    world.fail(retry)
    world.balancer.gone("broken")
    world.answer(current)
    fresh = world.admit(150)

    world.act()

    assert world.sent == [retry, fresh]


class FirstByName(Policy):
    def pick(self, workers, request, now_ns, rng):
        return min(workers, key=lambda each: each.name)


@pytest.mark.parametrize("waits_ms", [0, 90], ids=["in time at the idle worker", "demoted"])
@pytest.mark.parametrize(("is_custom", "name"), [(False, "idle"), (True, "busy")])
def test_a_pick_that_would_be_late_stands_only_for_the_policy_of_a_user(is_custom, name, waits_ms) -> None:
    world = World(workers=0)
    policy = CheckedPolicy(FirstByName(), print) if is_custom else FirstByName()
    world.balancer = Balancer(policy, BalancerSettings(), Random(1), world.now_ns)
    for each in ("idle", "busy"):
        world.balancer.join(each)
        answer_in_100_ms(world, 40)
    world.balancer.pool.lateness.demotes_until_ns = world.now_ns + MINUTE_NS
    world.admit()
    request = world.admit(150)

    world.act(waits_ms)

    assert (world.worker(request).name, request.is_demoted) == (name, waits_ms > 0)


@pytest.mark.parametrize(("waits_ms", "is_late"), [(300, False), (950, True)])
def test_a_users_policy_sees_a_demoted_request_as_late_only_if_it_has_no_chance(waits_ms, is_late) -> None:
    world = World(workers=0)
    world.balancer = Balancer(CheckedPolicy(FirstByName(), print), BalancerSettings(), Random(1), world.now_ns)
    world.balancer.join("idle")
    answer_in_100_ms(world, 40)
    world.balancer.pool.lateness.demotes_until_ns = world.now_ns + MINUTE_NS
    request = world.admit(1000)

    world.act(waits_ms)

    assert (request.is_demoted, request.is_late) == (True, is_late)
