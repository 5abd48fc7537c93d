"""A request that kills its workers fails alone, and an ordinary kill costs one retry for each request."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from nodes.balancer.core import GONE_NS, RETRIES_MAX, Places
from nodes.balancer.isolation import DEATHS_MAX
from nodes.balancer.messages import WorkerLost, lost
from nodes.balancer.workers import Request
from tests.nodes.balancer.test_core import MS_NS, World
from zactor import Actor, Message, on
from zactor.testing import Simulated


# --- the core
def pool(workers: int, places: int) -> World:
    world = World(workers=0)
    for number in range(workers):
        world.balancer.join(f"w{number}", places=Places(places))
    return world


def kill(world: World, name: str, *, comes_back: bool = True) -> None:
    """Lose a worker with its requests, as the gateway for plain workers reports that."""
    places = Places(world.balancer.workers.all[name].credit)
    for request, worker in world.balancer.gone(name):
        world.fail(request, lost(name, "it has crashed"), worker=worker)
    world.act(1)
    if comes_back:
        world.balancer.join(name, places=places)
        world.act(1)


def admitted(world: World, count: int, deadline_ms: int = 0) -> list[Request]:
    requests = [world.admit(deadline_ms, is_idempotent=True) for _ in range(count)]
    world.act()
    return requests


def test_after_one_death_all_requests_are_sent_again_at_once() -> None:
    world = pool(1, 8)
    requests = admitted(world, 8)
    world.balancer.join("w1", places=Places(8))

    kill(world, "w0", comes_back=False)

    assert world.sent == 2 * requests


def test_a_request_that_is_not_idempotent_is_not_sent_again() -> None:
    world = pool(2, 8)
    request = world.admit()
    world.act()

    kill(world, world.worker(request).name)

    assert (world.sent, world.ends[request.number]) == ([request], ["WorkerLost"])


def test_the_budget_limits_the_retries_of_one_death() -> None:
    world = pool(1, 300)
    admitted(world, 300)

    kill(world, "w0")

    assert len(world.sent) == 300 + RETRIES_MAX


def test_the_budget_ends_the_retries_if_each_request_kills() -> None:
    world = pool(1, 1)
    admitted(world, 1000)

    while world.under_way:
        kill(world, "w0")

    assert all(ends == ["WorkerLost"] for ends in world.ends.values())
    assert len(world.sent) <= 1.2 * 1000 + RETRIES_MAX


def test_a_busy_worker_is_emptied_for_a_suspect_while_the_other_goes_on() -> None:
    world = pool(4, 4)
    [suspect] = admitted(world, 1)
    kill(world, world.worker(suspect).name, comes_back=False)
    admitted(world, 40)
    kill(world, world.worker(suspect).name, comes_back=False)

    while not suspect.holders:
        request, _ = min(world.under_way, key=lambda each: each[0].number)
        world.answer(request)
        world.act(1)

    assert sorted(len(each.held) for each in world.balancer.workers.all.values()) == [1, 4]
    assert world.balancer.waiting


def test_a_withdrawn_suspect_frees_its_worker() -> None:
    world = pool(1, 4)
    first, second = admitted(world, 2)
    kill(world, "w0")
    kill(world, "w0")
    world.balancer.withdraw(second)
    others = admitted(world, 3)
    assert world.under_way == [(first, first.worker)]

    world.answer(first)
    world.act()

    assert [request for request, _ in world.under_way] == others


def test_a_suspect_waits_for_a_worker_of_its_own_for_half_of_its_timeout() -> None:
    world = pool(2, 4)
    requests = admitted(world, 8, deadline_ms=1000)
    kill(world, "w1", comes_back=False)
    kill(world, "w0")
    kill(world, "w0")
    suspects = [each for each in requests if each.deaths == 2]
    world.balancer.join("w1", places=Places(4))
    world.act(1)
    for request, _ in [each for each in world.under_way if each[0] not in suspects]:
        world.answer(request)
    world.act(1)
    assert sum(each.holders for each in suspects) == 1 < len(suspects)

    world.act(500)

    assert all(each.holders for each in suspects)


def test_a_worker_that_is_lost_but_not_gone_gets_no_retry_at_once() -> None:
    world = pool(1, 4)
    [request] = admitted(world, 1)

    world.fail(request, lost("w0", "its connection was cut"))
    world.act(1)
    assert (world.sent, world.ends[request.number]) == ([request], [])

    world.act(GONE_NS // MS_NS)
    assert world.sent == [request, request]


def test_a_loss_behind_another_balancer_is_no_death() -> None:
    world = pool(1, 4)
    [request] = admitted(world, 1)

    world.balancer.failed(
        request, world.worker(request), world.now_ns, WorkerLost("far"), is_begun=True, is_relayed=True
    )
    world.act()

    assert world.ends[request.number] == ["WorkerLost"]


def test_a_suspect_does_not_wait_for_the_end_of_a_stream() -> None:
    world = pool(1, 4)
    [suspect] = admitted(world, 1)
    kill(world, "w0")
    kill(world, "w0", comes_back=False)
    worker = world.balancer.join("w1", places=Places(4))
    stream = Request(99, world.now_ns, is_stream=True)
    world.balancer.pool.send(stream, worker, world.now_ns)

    world.act()

    assert list(worker.held) == [stream.number, suspect.number]


# --- whole pools in a simulation
class Convert(Message[None], idempotent=True):
    number: int
    is_bad: bool


class Resize(Message[None], idempotent=True):
    number: int
    is_bad: bool


DONE: set[int] = set()
CRASHES: Counter[int] = Counter()
CRASHED: list[str] = []


class Base(Actor):
    async def work(self, *messages: Convert | Resize) -> None:
        await self.sleep(self.rng.uniform(0.01, 0.1))
        for message in messages:
            if message.is_bad:
                CRASHES[message.number] += 1
                CRASHED.append(self.ref.name)
                await self.sleep(3600)
        DONE.update(each.number for each in messages)


class Serial(Base):
    @on
    async def convert(self, message: Convert | Resize) -> None:
        await self.work(message)


class Concurrent(Base):
    @on(concurrency=32)
    async def convert(self, message: Convert | Resize) -> None:
        await self.work(message)


class TwoHandlers(Base):
    @on(concurrency=8)
    async def convert(self, message: Convert) -> None:
        await self.work(message)

    @on(concurrency=8)
    async def resize(self, message: Resize) -> None:
        await self.work(message)


class Batched(Base):
    @on(batch=16)
    async def convert(self, messages: list[Convert]) -> list[None]:
        await self.work(*messages)
        return [None] * len(messages)


def run_jobs(simulated: Simulated, tmp_path, kind, replicas, policy, count=1000, restart="1000 in 60s") -> set[int]:
    """Send jobs of which each hundredth is bad, and wait for the end of all. Return the bad ones."""
    DONE.clear()
    CRASHES.clear()
    (tmp_path / "pool.yaml").write_text(
        "name: killers\nnodes:\n"
        f"  pool: {{kind: balancer.broker, links: {{workers: worker}}, settings: {{policy: {policy}}}}}\n"
        f"  worker: {{kind: '{__name__}:{kind.__name__}', replicas: {replicas}, restart: {{limit: {restart}}}}}\n"
    )
    simulated.add_topology(tmp_path / "pool.yaml")
    simulated.run(1)
    bad = set(Random(simulated.seed).sample(range(count), count // 100))
    for number in range(count):
        message = Resize if number % 2 and kind is not Batched else Convert
        simulated.send("pool", message(number=number, is_bad=number in bad))
    broker = simulated.actor("pool")
    simulated.until(lambda: broker.asked == count)
    while broker.open_requests:
        simulated.until(lambda: CRASHED or not broker.open_requests, within=600)
        for name in set(CRASHED):
            simulated.launcher.kill(simulated.sim.processes[name], "it has crashed")
        CRASHED.clear()
    return bad


@pytest.mark.costly
@pytest.mark.parametrize(
    ("kind", "replicas", "policy"),
    [
        (Serial, 3, "late_binding"),
        (Serial, 3, "round_robin"),
        (Concurrent, 3, "late_binding"),
        (Concurrent, 1, "late_binding"),
        (Concurrent, 2, "ring"),
        (TwoHandlers, 3, "late_binding"),
        (Batched, 3, "late_binding"),
    ],
)
def test_of_1000_jobs_exactly_the_10_fail_that_crash_their_worker(simulated, tmp_path, kind, replicas, policy) -> None:
    bad = run_jobs(simulated, tmp_path, kind, replicas, policy)

    assert set(range(1000)) - DONE == bad
    assert max(CRASHES.values()) == DEATHS_MAX
    assert simulated.actor("pool").refused == len(bad)


@pytest.mark.costly
def test_the_retries_of_killers_get_spare_restarts(simulated, tmp_path) -> None:
    bad = run_jobs(simulated, tmp_path, Serial, 1, "late_binding", count=500, restart="5 in 60s")

    assert set(range(500)) - DONE == bad
    assert CRASHES.total() == 5 * DEATHS_MAX
