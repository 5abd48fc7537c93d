"""A worker that fails never attracts requests, and requests that all workers refuse count against no worker."""

from __future__ import annotations

from collections import Counter

import pytest

from nodes.balancer import Broker, Policy
from nodes.balancer.core import Places
from nodes.balancer.messages import Status
from nodes.balancer.pool import FAILURES_MAX
from nodes.balancer.workers import PoolWorker
from tests.nodes.balancer.test_core import MS_NS, World
from tests.nodes.balancer.test_envelopes import Outside
from zactor import Actor, Failure, Message, Refused, Supervision, on

BY_LOAD = ("late_binding", "least_request", "power_of_two", "peak_ewma", "performance", "least_recently_used")
WAYS = ("error", "refusal", "silence", "restart")


class Shop:
    """Three workers of a core. The `bad` ones fail each request in one `way`; the others answer after 10 ms."""

    def __init__(self, policy: str, way: str = "refusal", places: Places | None = None) -> None:
        self.world = World(policy, workers=0)
        self.way = way
        self.bad: set[str] = set()
        self.outcomes: Counter[str] = Counter()
        self._places = places
        for name in "abc":
            self.world.balancer.join(name, places=places)

    def run(self, count: int, callers: int = 1) -> Counter[str]:
        """Let each caller make one request after the other. Return the outcomes of `count` requests."""
        world = self.world
        self.outcomes = Counter()
        left = count
        while self.outcomes.total() < count:
            while left and count - left - self.outcomes.total() < callers:
                left -= 1
                world.admit(key=world.numbers * 0x9E3779B97F4A7C15 % 2**64)
            world.act()
            world.act(1)
            for worker in list(world.balancer.workers.all.values()):
                self._work(worker)
        return self.outcomes

    def _work(self, worker: PoolWorker) -> None:
        world, balancer = self.world, self.world.balancer
        for request, sent_ns in list(worker.held.values()):
            age_ms = (world.now_ns - (sent_ns if worker.is_parallel else worker.begun_ns())) // MS_NS
            if worker.name not in self.bad:
                if age_ms < 10:
                    return
                world.answer(request, worker)
            elif self.way == "refusal":
                balancer.refused(request, worker, world.now_ns)
            elif self.way == "silence":
                if age_ms < 50:
                    return
                balancer.withdraw(request)
                balancer.given_back(request, worker, world.now_ns)
            else:
                world.fail(request, worker=worker)
            self.outcomes["failed" if worker.name in self.bad else "answered"] += 1
        if self.way == "restart" and worker.failed_ns == world.now_ns:
            balancer.gone(worker.name)
            balancer.join(worker.name, places=self._places)

    def failing(self) -> list[str]:
        return [name for name, worker in self.world.balancer.workers.all.items() if worker.is_failing]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("policy", BY_LOAD)
def test_two_failing_workers_of_three_get_far_less_than_their_even_share(policy: str, way: str) -> None:
    shop = Shop(policy, way)
    shop.bad = {"a", "b"}

    assert shop.run(60)["failed"] <= 15


@pytest.mark.parametrize("places", [None, Places(4)], ids=["serial", "parallel"])
@pytest.mark.parametrize("policy", BY_LOAD)
def test_a_worker_that_begins_to_refuse_does_not_empty_the_queue_of_busy_workers(policy: str, places) -> None:
    shop = Shop(policy, places=places)
    shop.run(45, callers=3)
    shop.bad = {"a", "b"}

    assert shop.run(90, callers=12)["failed"] <= 36
    shop.run(90, callers=12)
    assert shop.failing() == ["a", "b"]


@pytest.mark.parametrize("policy", ["ring", "maglev"])
def test_a_failing_worker_gets_no_keys_of_busy_workers(policy: str) -> None:
    shop = Shop(policy, places=Places(50))
    shop.bad = {"a"}
    shop.run(60)

    assert shop.run(300, callers=30)["failed"] <= 115


@pytest.mark.parametrize("policy", BY_LOAD)
def test_a_worker_that_has_recovered_is_found_out(policy: str) -> None:
    shop = Shop(policy)
    shop.run(45, callers=3)
    shop.bad = {"a"}
    shop.run(60, callers=3)
    assert shop.failing() == ["a"]

    shop.bad = set()
    shop.run(5 * FAILURES_MAX)

    assert shop.failing() == []


@pytest.mark.parametrize("policy", BY_LOAD)
def test_requests_that_all_workers_refuse_are_not_held_up(policy: str) -> None:
    shop = Shop(policy)
    shop.run(45, callers=3)
    shop.bad = set("abc")
    begun_ns = shop.world.now_ns

    shop.run(300, callers=3)

    assert shop.world.now_ns - begun_ns < 150 * MS_NS
    assert shop.failing() == []
    assert shop.world.balancer.workers.well_count == 3


@pytest.mark.parametrize("policy", BY_LOAD)
def test_bad_requests_of_a_single_caller_make_no_worker_of_a_larger_pool_failing(policy: str) -> None:
    shop = Shop(policy)
    for name in "defgh":
        shop.world.balancer.join(name)
    shop.run(120, callers=8)
    shop.bad = set("abcdefgh")

    for _ in range(60):
        shop.run(1)
        assert shop.failing() == []


@pytest.mark.parametrize(("share", "is_used"), [(0.0, False), (0.6, True)])
def test_a_rest_is_short_if_the_other_worker_has_many_bad_requests_too(share: float, is_used: bool) -> None:
    world = World("least_recently_used", workers=2)
    busy, unlucky = world.balancer.workers.all.values()
    busy.failure_share = share
    unlucky.failures_in_a_row = 9
    _, bad, waiting = [world.admit() for _ in range(3)]
    world.act()
    world.balancer.refused(bad, unlucky, world.now_ns)

    world.act(50)

    assert (waiting.worker is unlucky) == is_used


def test_the_last_worker_gets_all_requests_though_it_was_failing() -> None:
    shop = Shop("late_binding")
    shop.bad = {"a"}
    shop.run(100)
    shop.world.balancer.gone("b")
    shop.world.balancer.gone("c")
    begun_ns = shop.world.now_ns

    shop.run(20)

    assert shop.world.now_ns - begun_ns < 50 * MS_NS


def test_the_log_says_that_a_worker_is_no_longer_failing_when_no_other_does_better() -> None:
    shop = Shop("late_binding")
    shop.bad = {"a"}
    shop.run(100)
    shop.world.balancer.gone("b")
    shop.world.balancer.gone("c")

    ready = shop.world.balancer.ready(shop.world.now_ns + 50 * MS_NS)

    assert [(each.event, each.worker) for each in ready.noted] == [("worker_well", "a")]


def test_a_retry_goes_to_a_resting_worker_only_if_no_other_is_left() -> None:
    shop = Shop("least_request")
    shop.bad = {"a"}
    shop.run(30)
    world = shop.world
    assert world.balancer.workers.all["a"].is_resting
    request = world.admit(is_idempotent=True)

    for _ in range(3):
        world.act()
        world.fail(request)

    assert request.tried[-1] == "a"


def test_a_refusal_says_nothing_of_speed() -> None:
    shop = Shop("peak_ewma")
    shop.run(60, callers=3)
    worker = shop.world.balancer.workers.all["a"]
    before = (worker.execution_ns, worker.cost)
    shop.bad = set("abc")

    shop.run(30)

    assert worker.refusals > 0
    assert (worker.execution_ns, worker.cost) == before


def test_peak_ewma_does_not_forget_the_latency_of_a_parallel_worker_that_hangs() -> None:
    shop = Shop("peak_ewma", places=Places(99))
    shop.run(60, callers=3)
    world = shop.world
    hanging = world.balancer.workers.all["a"]

    for _ in range(100):
        request = world.admit()
        world.act()
        world.act(100)
        if request.worker is not hanging:
            world.answer(request)

    assert len(hanging.held) <= 2


# --- actors and external programs
class Order(Message[str]):
    pass


class Good(Actor):
    @on
    async def order(self, message: Order) -> str:
        await self.sleep(0.1)
        return "done"


class Raising(Actor):
    supervision = Supervision(directives=((ConnectionError, "resume"),))

    @on
    def order(self, message: Order) -> str:
        raise ConnectionError("its database is away")


class Refusing(Actor):
    @on
    def order(self, message: Order) -> str:
        raise Refused("closed")


class Stranger(Actor):
    pass


def failures_of(stage, count: int) -> int:
    failed = 0
    for _ in range(count):
        try:
            stage.ask("pool", Order())
        except Failure:
            failed += 1
    return failed


@pytest.mark.parametrize("kind", [Raising, Refusing, Stranger])
def test_the_status_shows_the_failures_of_actors(virtual, kind) -> None:
    virtual.add("pool", Broker, workers=[virtual.add("a", kind), virtual.add("b", kind), virtual.add("c", Good)])

    failed = failures_of(virtual, 40)

    workers = virtual.ask("pool", Status()).workers
    assert failed <= 12
    assert [each.state == "well" for each in workers] == [False, False, True]
    assert sum([each.errors if kind is Raising else each.refusals for each in workers]) == failed


class First(Policy):
    """Insists on the first worker by name, and counts its replies."""

    def on_joined(self, worker):
        worker.cost = 0

    def pick(self, workers, request, now_ns, rng):
        return min(workers, key=lambda each: each.name)

    def on_reply(self, worker, request, now_ns, took_ns):
        worker.cost += 1


def test_the_policy_of_a_user_still_sees_a_worker_that_refuses_and_each_refusal(virtual) -> None:
    workers = [virtual.add("a", Refusing), virtual.add("b", Good)]
    virtual.add("pool", Broker, workers=workers, policy=f"{__name__}:First")
    virtual.run(0.1)

    assert failures_of(virtual, 20) == 20

    refusing = virtual.actor("pool").linked_workers.rest.workers.all["a"]
    assert (refusing.cost, refusing.answered, refusing.errors) == (20, 20, 0)


@pytest.mark.parametrize(("name", "is_error"), [(b"KeyError", True), (b"Refused", False)])
def test_external_workers_that_answer_with_errors_attract_nothing(virtual, name: bytes, is_error: bool) -> None:
    outside = Outside(virtual)
    for worker in (b"a", b"b", b"c"):
        outside.say(worker, b"READY")

    for _ in range(40):
        ((worker, tag, _),) = outside.say(b"client", b"tea")
        outside.say(worker, tag, *([b"done"] if worker == b"c" else [b"!error", name, b"no"]))

    *bad, good = virtual.ask("door", Status()).workers
    assert good.answered >= 28
    assert {(each.errors > 0, each.refusals > 0) for each in bad} == {(is_error, not is_error)}
    assert is_error or {each.state for each in bad} == {"failing"}


def test_a_program_that_dies_of_each_request_and_returns_under_a_new_name_attracts_nothing(virtual) -> None:
    outside = Outside(virtual)
    outside.say(b"good", b"READY")
    outside.say(b"\0first", b"READY")
    deaths = 0

    for number in range(30):
        ((worker, tag, _),) = outside.say(b"client", b"tea")
        if worker == b"good":
            outside.say(worker, tag, b"done")
        else:
            deaths += 1
            outside.say(worker)
            outside.say(b"\0%d" % number, b"READY")

    assert 0 < deaths <= 11
