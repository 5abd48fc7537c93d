"""The balancer without actors: each rule by itself, then all at random."""

from __future__ import annotations

from random import Random

import pytest

from nodes.balancer.core import EJECTED_NS, ERRORS_MAX, TICK_NS, Balancer, BalancerSettings
from nodes.balancer.messages import DeadlineExceeded, WorkerLost
from nodes.balancer.policies import BY_NAME
from nodes.balancer.policies.late_binding import LateBinding
from nodes.balancer.workers import SECOND_NS, PoolWorker, Request, percentile
from tests.support import invariants
from zactor.errors import ActorFailed, Failure, Overloaded
from zactor.message import Load

MS_NS = 1_000_000


class World:
    """A balancer, its time, and what became of each request."""

    def __init__(
        self,
        policy: str = "late_binding",
        workers: int = 3,
        settings: BalancerSettings = BalancerSettings(),  # noqa: B008
    ) -> None:
        self.now_ns = SECOND_NS
        self.balancer = Balancer(BY_NAME[policy](), settings, Random(1), self.now_ns)
        for number in range(workers):
            self.balancer.join(f"w{number}")
        self.numbers = 0
        self.gone: list[PoolWorker] = []
        self.sent: list[Request] = []
        self.wanted_back: list[tuple[Request, PoolWorker]] = []
        self.ends: dict[int, list[str]] = {}

    def admit(self, deadline_ms: int = 0, *, is_idempotent: bool = False, priority: int = 0, key: int = 0) -> Request:
        self.numbers += 1
        deadline_ns = self.now_ns + deadline_ms * MS_NS if deadline_ms else 0
        request = Request(
            self.numbers, self.now_ns, deadline_ns, 1, is_idempotent=is_idempotent, priority=priority, key=key
        )
        self.balancer.admit(request, self.now_ns)
        self.ends[request.number] = []
        return request

    def act(self, ms: int = 0) -> None:
        """Time passes, and the balancer does what there is to do."""
        self.now_ns += ms * MS_NS
        ready = self.balancer.ready(self.now_ns)
        self.sent += ready.sent
        self.wanted_back += ready.wanted_back
        for request, error in ready.ended:
            self.ends[request.number].append(type(error).__name__)

    @property
    def under_way(self) -> list[tuple[Request, PoolWorker]]:
        """What workers have, and what those had who are gone and whose end is not yet known to be one for it."""
        workers = (*self.balancer.workers.all.values(), *self.gone)
        return [(request, worker) for worker in workers for request, _ in worker.held.values()]

    def answer(self, request: Request, worker: PoolWorker | None = None) -> None:
        if self.balancer.answered(request, worker or self.worker(request), self.now_ns):
            self.ends[request.number].append("answered")

    def fail(
        self, request: Request, error: Failure | None = None, *, worker: PoolWorker | None = None, is_begun: bool = True
    ) -> None:
        error = error or ActorFailed("fire")
        self.balancer.failed(request, worker or self.worker(request), self.now_ns, error, is_begun=is_begun)

    def worker(self, request: Request) -> PoolWorker:
        assert request.worker is not None
        return request.worker

    def warm(self) -> None:
        """All workers have answered often."""
        for _ in range(40 * len(self.balancer.workers.all)):
            self.admit()
            self.act()
            while self.sent:
                self.now_ns += MS_NS
                self.answer(self.sent.pop())
                self.act()


@pytest.fixture
def world() -> World:
    return World()


def test_a_request_waits_until_a_worker_has_room(world: World) -> None:
    requests = [world.admit() for _ in range(4)]
    world.act()
    assert world.sent == requests[:3]

    world.answer(requests[0])
    world.act()

    assert world.sent == requests


def test_the_more_urgent_goes_first(world: World) -> None:
    requests = [world.admit(priority=priority) for priority in (0, 0, 0, 1)]
    world.act()

    assert world.sent == [requests[3], *requests[:2]]


def test_what_nobody_can_have_begun_is_sent_to_somebody_else(world: World) -> None:
    request = world.admit()
    world.act()
    first = world.worker(request)

    world.fail(request, is_begun=False)
    world.act()

    assert world.worker(request) is not first
    assert world.ends[request.number] == []


@pytest.mark.parametrize(("is_idempotent", "ends"), [(True, []), (False, ["ActorFailed"])])
def test_what_may_have_begun_is_sent_again_only_if_it_is_idempotent(
    world: World, is_idempotent: bool, ends: list[str]
) -> None:
    request = world.admit(is_idempotent=is_idempotent)
    world.act()
    world.fail(request)
    world.act()

    assert world.ends[request.number] == ends


def test_a_request_ends_when_all_have_failed_at_it(world: World) -> None:
    request = world.admit(is_idempotent=True)
    tried = []
    for _ in range(3):
        world.act()
        tried.append(world.worker(request).name)
        world.fail(request)
    world.act()

    assert sorted(tried) == ["w0", "w1", "w2"]
    assert world.ends[request.number] == ["ActorFailed"]


def test_a_retry_that_is_given_back_still_avoids_the_worker_that_has_failed() -> None:
    world = World("round_robin", workers=2)
    request = world.admit(is_idempotent=True)
    world.act()
    world.fail(request)
    world.act()

    for _ in range(2):
        world.balancer.given_back(request, world.worker(request), world.now_ns)
        world.act()
        assert world.worker(request).name == "w1"


def test_whoever_fails_often_is_left_alone_for_a_while(world: World) -> None:
    world.warm()
    bad = world.balancer.workers.all["w0"]
    while not bad.ejected_until_ns:
        request = world.admit()
        world.act(1)
        if world.worker(request) is bad:
            world.fail(request)
        else:
            world.answer(request)
    assert bad.errors == ERRORS_MAX
    requests = [world.admit() for _ in range(6)]
    world.act()
    assert not bad.held

    for request in requests:
        if request.holders:
            world.answer(request)
    world.act(EJECTED_NS // MS_NS + TICK_NS // MS_NS)
    assert not bad.ejected_until_ns


def test_no_more_than_half_are_left_alone(world: World) -> None:
    for _ in range(60):
        request = world.admit()
        world.act(1)
        world.fail(request)
    ejected = [worker for worker in world.balancer.workers.all.values() if worker.ejected_until_ns]

    assert len(ejected) == 1


def test_who_is_gone_is_sent_nothing_and_what_it_had_is_told(world: World) -> None:
    requests = [world.admit() for _ in range(3)]
    world.act()
    gone = world.worker(requests[0]).name

    lost = world.balancer.gone(gone)
    for request, worker in lost:
        world.fail(request, WorkerLost("gone"), worker=worker)
    world.admit()
    world.act()

    assert [request for request, _ in lost] == [requests[0]]
    assert world.ends[requests[0].number] == ["WorkerLost"]
    assert gone not in world.balancer.workers.all
    assert len(world.sent) == 3


def test_who_is_back_is_not_who_was_gone(world: World) -> None:
    request = world.admit()
    world.act()
    before = world.worker(request)
    world.balancer.gone(before.name)
    after = world.balancer.join(before.name)
    world.fail(request, WorkerLost("gone"), worker=before)
    for _ in range(3):
        world.admit()
    world.act()

    assert after.held
    assert not before.held


def test_what_a_worker_hangs_at_again_is_given_to_one_other(world: World) -> None:
    world.warm()
    requests = [world.admit(is_idempotent=True) for _ in range(6)]
    world.act()
    first, second = (request for request in requests if world.worker(request).name == "w0")
    world.act(1000)  # all of them hang, then w0 does once more
    world.answer(first)
    world.act(1000)
    world.sent.clear()
    for request in requests:
        if world.worker(request).name != "w0":
            world.answer(request)
    world.act()

    assert world.sent == [second]
    assert second.holders == 2


def test_long_requests_are_not_all_done_twice(world: World) -> None:
    world.warm()
    twice = 0
    for _ in range(100):
        request = world.admit(is_idempotent=True)
        world.act()
        for _ in range(5):
            world.act(200)
        twice += request.holders == 2
        for _, worker in [each for each in world.under_way if each[0] is request]:
            world.answer(request, worker)

    assert 5 <= twice <= 15, "one that takes a second is found after 200 ms, and the others are idle"


def test_who_hung_at_something_that_was_given_up_is_well_again(world: World) -> None:
    world.warm()
    request = world.admit()
    world.act()
    worker = world.worker(request)
    world.act(1000)
    assert worker.is_stalled

    world.balancer.cancel(lambda _: True)
    world.balancer.given_back(request, worker, world.now_ns)
    assert not worker.is_stalled


def test_without_workers_requests_wait(world: World) -> None:
    for name in ("w0", "w1", "w2"):
        world.balancer.gone(name)
    request = world.admit()
    world.act(60_000)
    assert not world.ends[request.number]

    world.balancer.join("w0")
    world.act()

    assert world.sent == [request]


def test_what_is_too_late_ends_before_it_is_sent(world: World) -> None:
    requests = [world.admit(deadline_ms=100) for _ in range(5)]
    world.act()
    world.act(200)

    assert [world.ends[request.number] for request in requests] == [
        [],
        [],
        [],
        ["DeadlineExceeded"],
        ["DeadlineExceeded"],
    ]
    with pytest.raises(DeadlineExceeded):
        world.balancer.admit(Request(99, world.now_ns, world.now_ns), world.now_ns)


def test_a_full_queue_refuses() -> None:
    world = World(settings=BalancerSettings(count_max=2, size_max=2))
    world.admit()
    world.admit()

    with pytest.raises(Overloaded):
        world.admit()


def test_a_queue_that_stands_is_cut_to_what_is_fresh(world: World) -> None:
    requests = [world.admit() for _ in range(300)]
    for _ in range(12):  # the workers go on, and the queue stands
        world.act(100)
        for request in requests:
            if request.holders:
                world.answer(request)
        requests += [world.admit() for _ in range(3)]
    world.act()

    shed = [request for request in requests if world.ends[request.number] == ["Overloaded"]]
    assert len(shed) > 200
    assert all(request.arrived_ns < world.now_ns - SECOND_NS // 2 for request in shed)


def test_an_idle_worker_gets_what_another_has_not_begun(world: World) -> None:
    world.warm()
    requests = [world.admit() for _ in range(6)]
    world.act()
    idle = world.worker(requests[0])
    for request in requests:
        if request.worker is idle:
            world.answer(request)
    world.act(1)
    (wanted,) = world.wanted_back

    world.balancer.given_back(*wanted, world.now_ns)
    world.act()

    assert wanted[0].worker is idle


def test_a_slow_worker_gets_nothing_that_a_fast_one_would_do_sooner() -> None:
    world = World(workers=2)
    for _ in range(100):
        request = world.admit()
        world.act()
        world.act(100 if world.worker(request).name == "w0" else 1)
        world.answer(request)
        world.act()
    requests = [world.admit() for _ in range(3)]
    world.act()

    assert [request.worker.name for request in requests if request.worker] == ["w1", "w1"]


def test_credit_follows_the_round_trip() -> None:
    policy, worker = LateBinding(), PoolWorker("w0", 1.0, 2)
    policy.on_joined(worker)
    request, now_ns = Request(1, 0), 0
    done_ns = [0]  # when each request will be, was, done

    def work(way_ns: int, takes_ns: int) -> int:
        """It always has as much as it may hold. Returns how much that is in the end."""
        nonlocal now_ns
        worker.execution_ns = takes_ns
        for _ in range(5_000):
            while len(worker.held) < worker.credit:
                arrives_ns = now_ns + way_ns // 2
                done_ns.append(max(done_ns[-1], arrives_ns) + takes_ns)
                worker.held[done_ns[-1]] = request, arrives_ns
            done = next(iter(worker.held))
            _, arrived_ns = worker.held.pop(done)
            now_ns = done + way_ns // 2
            waiting = sum(arrives_ns <= done for _, arrives_ns in worker.held.values())
            worker.report(Load(waiting, 0, 0))
            policy.on_reply(worker, request, now_ns, now_ns - arrived_ns)
        return worker.credit

    assert work(way_ns=100_000, takes_ns=10 * MS_NS) == 2
    assert 11 <= work(way_ns=100 * MS_NS, takes_ns=10 * MS_NS) <= 14
    assert work(way_ns=100_000, takes_ns=10 * MS_NS) == 2
    assert 19 <= work(way_ns=100_000, takes_ns=100_000) <= 21, "what it holds is done in no time"


@pytest.mark.costly
@pytest.mark.extra(but_every=3)
@pytest.mark.parametrize("policy", BY_NAME)
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.invariants_of("RequestBacklog", "RequestQueue", "WorkerPool", "Workers", "PoolWorker")
def test_whatever_happens_each_request_ends_once(policy: str, seed: int) -> None:
    """Workers die, come back, fail, hang and are drained; requests are cancelled, late, and given back."""
    rng = Random(seed)
    world = World(policy, workers=5)
    cancelled: set[int] = set()
    for _ in range(1500):
        dice = rng.random()
        under_way = world.under_way
        if dice < 0.5:
            world.admit(rng.choice((0, 50)), is_idempotent=rng.random() < 0.5, key=rng.getrandbits(64))
        elif dice < 0.8 and under_way:
            world.answer(*rng.choice(under_way))
        elif dice < 0.88 and under_way:
            request, worker = rng.choice(under_way)
            world.fail(request, worker=worker, is_begun=rng.random() < 0.7)
        elif dice < 0.9:
            name = f"w{rng.randrange(5)}"
            world.gone += {worker.name: worker for _, worker in world.balancer.gone(name)}.values()
            if rng.random() < 0.7:
                world.balancer.join(name)
        elif dice < 0.92 and world.balancer.workers.all:
            world.balancer.drain(rng.choice(list(world.balancer.workers.all)), is_draining=rng.random() < 0.3)
        elif dice < 0.94 and under_way:
            number = rng.choice(under_way)[0].number
            world.balancer.cancel(lambda request, number=number: request.number == number)  # type: ignore[misc]
            cancelled.add(number)
        for request, worker in world.wanted_back:
            if request.number in worker.held and rng.random() < 0.5:
                world.balancer.given_back(request, worker, world.now_ns)
        world.wanted_back.clear()
        world.act(rng.choice((0, 1, 5, 40)))
        invariants.after_turn(world.balancer)
    for number in range(5):
        world.gone += {worker.name: worker for _, worker in world.balancer.gone(f"w{number}")}.values()
        world.balancer.join(f"w{number}")
    world.act()
    while world.balancer.is_busy:
        for request, worker in world.under_way:
            world.answer(request, worker)
        world.act(30)

    ends = {number: found for number, found in world.ends.items() if number not in cancelled}
    assert {number: found for number, found in ends.items() if len(found) != 1} == {}
    assert sum(found == ["answered"] for found in ends.values()) > 100


def test_a_withdrawn_request_frees_its_place_in_the_queue_at_once():
    world = World(workers=0, settings=BalancerSettings(count_max=3))
    requests = [world.admit() for _ in range(3)]

    assert [world.balancer.withdraw(requests[1]) for _ in range(2)] == [True, False]

    fourth = world.admit()
    assert list(world.balancer.queue) == [requests[0], requests[2], fourth]


def test_a_fast_worker_gets_a_run_of_requests_for_one_choice(monkeypatch):
    world, picks = World(workers=2), []
    pick = LateBinding.pick
    monkeypatch.setattr(LateBinding, "pick", lambda *given: picks.append(1) or pick(*given))
    for _ in range(60):
        picks.clear()
        requests = [world.admit() for _ in range(64)]
        while not all(each.has_ended for each in requests):
            world.act()
            world.now_ns += 100_000
            for request, worker in world.under_way:
                world.answer(request, worker)

    workers = world.balancer.workers.all.values()
    assert len(picks) <= 8
    assert sum(sum(each.latencies) for each in workers) == sum(each.answered for each in workers) == 60 * 64
    assert min(each.answered for each in workers) > 1_000


def test_requests_wait_for_a_full_worker_that_takes_no_time_rather_than_go_to_a_slow_worker():
    world = World(workers=2)
    instant, slow = world.balancer.workers.all.values()
    instant.answered = slow.answered = 20
    slow.execution_ns = 10 * MS_NS

    for _ in range(5):
        world.admit()
    world.act()

    assert (len(instant.held), len(slow.held), world.balancer.waiting) == (2, 0, 3)


def test_a_subclass_of_the_default_policy_picks_for_each_request():
    class Mine(LateBinding):
        pass

    policy = Mine()
    policy.on_joined(PoolWorker("w0", 1.0, 2))

    assert not policy.has_runs


def test_the_worker_that_loses_a_race_is_asked_to_cancel(world):
    world.warm()
    request = world.admit(is_idempotent=True)
    world.act()
    hangs = world.worker(request)
    world.act(1000)
    world.answer(request)
    world.act()

    assert world.wanted_back == [(request, hangs)]


def test_a_burst_after_a_long_rest_is_no_overload():
    world = World(workers=1)
    world.now_ns += 60 * SECOND_NS
    requests = [world.admit() for _ in range(2)]
    world.act()
    world.act(900)

    assert world.ends[requests[1].number] == []


def test_the_estimate_of_a_worker_that_answers_in_bursts_stays_true_and_follows_slower_work() -> None:
    worker, now_ns = PoolWorker("w", 1, 64, None), 0
    for _ in range(100):  # 32 requests of 30 µs, answered together
        sent_ns, now_ns = now_ns, now_ns + 32 * 30_000
        for _ in range(32):
            worker.observe(sent_ns, now_ns)
    assert 15_000 < worker.execution_ns < 60_000

    for _ in range(40):
        sent_ns, now_ns = now_ns, now_ns + 10_000_000
        worker.observe(sent_ns, now_ns)
    assert worker.execution_ns > 2_000_000


def test_an_idle_worker_gets_half_of_what_another_one_holds():
    """Both were fast, so they may hold many. Then long requests came while only one of them had places."""
    balancer = Balancer(LateBinding(), BalancerSettings(), Random(1), 0)
    busy, idle = (balancer.join(name, wants=64) for name in "ab")
    for worker in (busy, idle):
        worker.answered, worker.execution_ns = 100, 50_000.0
    idle.credit = 0
    for each in (busy, idle):
        balancer.workers.look(each)
    for number in range(41):
        balancer.admit(Request(number, 1), 1)
    assert len(balancer.ready(1).sent) == 41
    idle.credit = 64
    balancer.workers.look(idle)

    wanted = balancer.ready(2).wanted_back
    for request, worker in wanted:
        balancer.given_back(request, worker, 3)
    balancer.ready(3)

    assert (list(busy.held), sorted(idle.held)) == (list(range(21)), list(range(21, 41)))


def test_seed_190_an_idle_balancer_watches_the_time_while_a_worker_is_ejected() -> None:
    world = World()
    assert not world.balancer.is_busy

    world.balancer.workers.all["w0"].ejected_until_ns = world.now_ns + EJECTED_NS

    assert world.balancer.is_busy


def test_answers_that_come_together_all_count_with_their_latency() -> None:
    world = World(workers=0)
    worker = world.balancer.join("fast", wants=32)
    for _ in range(20):
        requests = [world.admit() for _ in range(worker.free)]
        world.act()
        world.act(1)
        for request in requests:
            world.answer(request)

    assert percentile(worker.latencies, 1.0) == pytest.approx(1, rel=0.1)
