"""`map` of both clients, through a balancer with real processes. `tests/kernel/test_map.py` has the shared rules."""

from __future__ import annotations

import asyncio
import itertools
import threading

import pytest

from nodes.balancer.demo_worker import Hold, Lookup, Score
from nodes.balancer.messages import Status
from tests.live.running import Launched, eventually, eventually_in_loop, private_runtime, zactor
from zactor import AsyncClient, Client, UserError

pytestmark = pytest.mark.live

TOPOLOGY = """\
name: tasks
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}, settings: {queue: 1}}
  worker: {kind: balancer.worker, settings: {takes: 10us}}
"""


@pytest.fixture(scope="module")
def launched(tmp_path_factory):
    with private_runtime(), Launched(tmp_path_factory.mktemp("tasks"), TOPOLOGY) as launched:
        yield launched.ready()


@pytest.fixture
def client(launched):
    with Client(launched.run_folder()) as client:
        yield client
        eventually(lambda: is_idle(client.ask("pool", Status())))


def is_idle(report):
    return not report.waiting and not report.workers[0].held


def test_the_input_is_read_in_the_thread_of_the_caller_and_may_use_the_client(client):
    def tasks():
        for number in range(300):
            assert threading.current_thread() is threading.main_thread()
            yield Lookup(number=client.ask("worker", Lookup(number=number)) if number < 3 else number)

    assert list(client.map("pool", tasks())) == list(range(300))


def test_leaving_the_loop_cancels_the_rest(client):
    numbers = itertools.count()

    for _ in client.map("pool", ((Hold if n else Lookup)(number=n) for n in numbers), window=10):
        break

    assert next(numbers) <= 10


def test_an_input_that_raises_ends_the_loop(client):
    with pytest.raises(ZeroDivisionError):
        list(client.map("pool", (Hold(number=1 // n) for n in (2, 1, 0))))


def test_an_unknown_node_is_refused_at_the_call(client):
    with pytest.raises(UserError, match="Did you mean 'pool'"):
        client.map("pol", [])


def test_the_async_client_maps_an_async_input_and_cancels_when_it_leaves(launched):
    async def tasks():
        for number in itertools.count():
            yield (Lookup if number < 5 else Hold)(number=number)

    async def main():
        async with AsyncClient(launched.run_folder()) as client:
            got = []
            async for task, answer in client.map("pool", tasks(), ordered=False):
                got.append((task.number, answer))
                if len(got) == 5:
                    break

            async def idle():
                return is_idle(await client.ask("pool", Status()))

            await eventually_in_loop(idle)
            return sorted(got)

    assert asyncio.run(main()) == [(number, number) for number in range(5)]


@pytest.mark.extra
@pytest.mark.parametrize("node", ["pool", "worker"])
def test_a_run_with_batches_and_cancellations_replays(launched, client, node):
    assert list(client.map("pool", (Score(number=n) for n in range(50)))) == list(range(50))

    assert "as recorded" in zactor("replay", node, folder=launched.folder).stdout
