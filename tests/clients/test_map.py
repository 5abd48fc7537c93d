"""`map` of both clients, through a balancer with real processes. `tests/kernel/test_map.py` has the shared rules."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import queue
import sqlite3
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, as_completed

import pytest

from nodes.balancer.demo_worker import Hold, Lookup, Order, Score
from nodes.balancer.messages import Status
from tests.live.running import Launched, eventually, eventually_in_loop, private_runtime, zactor
from zactor import AsyncClient, Client, UserError
from zactor.system.introspection.waiting_inputs import waits_for_others

pytestmark = [pytest.mark.live, pytest.mark.costly]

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


@pytest.mark.parametrize("in_thread", [False, True])
@pytest.mark.parametrize(("bad", "error"), [(lambda: 1 // 0, ZeroDivisionError), (lambda: 7, TypeError)])
def test_an_input_that_raises_ends_the_loop_after_the_earlier_answers(client, in_thread, bad, error):
    tasks = (Lookup(number=number) if number < 3 else bad() for number in range(9))
    answers = client.map("pool", tasks, input_in_thread=in_thread)

    assert [next(answers) for _ in range(3)] == [0, 1, 2]
    with pytest.raises(error):
        next(answers)


def test_answers_are_yielded_while_the_input_waits_for_them(client):
    tasks = queue.Queue()
    tasks.put(Lookup(number=0))
    answers = []

    for answer in client.map("pool", iter(tasks.get, None)):
        answers.append(answer)
        tasks.put(Lookup(number=answer + 1) if answer < 5 else None)

    assert answers == list(range(6))


def test_tasks_leave_while_an_input_blocks_the_thread_of_the_caller(client):
    def tasks():
        yield Hold(number=1)
        eventually(lambda: client.ask("pool", Status()).workers[0].held)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        list(client.map("pool", tasks(), input_in_thread=False))


def test_only_an_input_that_waits_and_needs_no_thread_gets_one_of_its_own(tmp_path):
    class Feed:
        def __init__(self):
            self.inbox = queue.SimpleQueue()

        def __iter__(self):
            return self

        def __next__(self):
            return self.inbox.get()

    def polled(rows):
        for row in rows:
            time.sleep(1)
            yield row

    def after(event):
        event.wait()
        yield 1

    read_end, write_end = os.pipe()
    (tmp_path / "lines").write_text("")
    with (
        contextlib.closing(sqlite3.connect(":memory:")) as database,
        open(read_end) as pipe,
        open(write_end, "w"),
        (tmp_path / "lines").open() as file,
    ):
        waiting = [Feed(), map(str, Feed()), polled([]), after(threading.Event()), (line for line in pipe)]
        others = [iter([1]), (n for n in range(3)), (line for line in file), polled(database.execute("select 1"))]

        assert [waits_for_others(each) for each in waiting + others] == [True] * 5 + [False] * 4


class Source:
    def __iter__(self):
        yield self.fetch()

    def fetch(self):
        return os.read(self.descriptor, 1)


class Cursor:
    def fetchone(self):
        time.sleep(1)


class Model:
    __module__ = "django.db.models.base"


class Customer(Model):
    pass


def imports_late():
    from urllib.request import urlopen

    yield urlopen


@pytest.mark.parametrize(
    ("make", "is_threaded"),
    [
        (lambda: iter(Source()), True),
        (lambda: (each.result() for each in [Future()]), True),
        (lambda: as_completed([]), True),
        (lambda: (lock.acquire() for lock in [threading.Lock()]), True),
        (lambda: (subprocess.check_output(words) for words in []), True),
        (lambda: ([time.sleep(each) for each in some] for some in []), True),
        (imports_late, True),
        (lambda: iter(Cursor().fetchone, None), False),
        (lambda: (Customer.objects.get(id=each) for each in iter(queue.Queue().get, None)), False),
        (lambda: (Lookup(number=json.loads(line)) for line in []), False),
    ],
)
def test_waits_and_ties_are_found_behind_methods_imports_and_base_classes(make, is_threaded):
    assert waits_for_others(make()) is is_threaded


def test_a_map_reads_the_answers_of_another_while_that_one_waits(client):
    tasks = queue.Queue()
    tasks.put(Lookup(number=1))
    first = client.map("pool", iter(tasks.get, None))
    second = client.map("pool", (Lookup(number=2 * answer) for answer in first))

    assert next(second) == 2
    tasks.put(None)
    assert list(second) == []


def test_an_input_that_keeps_the_thread_is_named_while_it_still_blocks(client, caplog, monkeypatch):
    monkeypatch.setattr("zactor.clients.blocking_map.LATE_S", 0.01)

    def tasks():
        yield Lookup(number=threading.get_ident())
        eventually(lambda: "input_in_thread=True" in caplog.text)

    assert list(client.map("pool", tasks())) == [threading.get_ident()]


def test_the_async_client_yields_answers_while_a_plain_input_waits_for_them(launched):
    tasks = queue.Queue()
    tasks.put(Lookup(number=0))

    async def main():
        answers = []
        async with AsyncClient(launched.run_folder()) as client:
            async for answer in client.map("pool", iter(tasks.get, None), window=1):
                answers.append(answer)
                tasks.put(Lookup(number=answer + 1) if answer < 5 else None)
        return answers

    assert asyncio.run(main()) == list(range(6))


def test_the_async_client_yields_answers_while_its_input_waits_and_then_its_error(launched):
    async def main():
        wanted, answers = asyncio.Queue(), []

        async def tasks():
            while (number := await wanted.get()) < 3:
                yield Lookup(number=number)
            yield Lookup(number=number)
            raise OSError("no more")

        async with AsyncClient(launched.run_folder()) as client:
            wanted.put_nowait(0)
            with pytest.raises(OSError, match="no more"):  # noqa: PT012
                async for answer in client.map("pool", tasks()):
                    answers.append(answer)
                    wanted.put_nowait(answer + 1)
            return answers

    assert asyncio.run(main()) == [0, 1, 2, 3]


def test_the_async_client_sends_while_it_reads_a_slow_plain_input(launched):
    count = 20_000  # the input lasts a minute
    read = []

    def tasks():
        for number in range(count):
            time.sleep(0.003)
            read.append(threading.get_ident())  # which ties it to the thread of the loop
            yield Lookup(number=number)

    async def main():
        async with AsyncClient(launched.run_folder()) as client:
            await client.ask("pool", Status())
            return await anext(client.map("pool", tasks(), window=count))

    assert asyncio.run(main()) == 0
    assert len(read) < count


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


@pytest.mark.extra
def test_a_restart_of_the_workers_takes_one_at_a_time_and_fails_no_request(tmp_path):
    topology = TOPOLOGY.replace("tasks", "rolling").replace("{takes: 10us}}", "{takes: 20ms}, replicas: 3}")
    is_over = threading.Event()

    def orders():
        while not is_over.is_set():
            yield Order(number=1)

    with (
        Launched(tmp_path, topology) as launched,
        Client(launched.ready().file) as client,
        ThreadPoolExecutor() as pool,
    ):
        before = launched.pids()
        answers = pool.submit(lambda: list(client.map("pool", orders(), window=12)))
        eventually(lambda: client.ask("pool", Status()).answered)
        try:
            zactor("restart", "worker", "-t", "rolling", folder=tmp_path)
        finally:
            is_over.set()

        assert set(answers.result()) <= {"worker/0", "worker/1", "worker/2"}
        assert len(set(before) & set(launched.pids())) == 1
        events = [json.loads(line)["event"] for line in launched.log_lines("pool")]
        assert [each for each in events if each in ("worker_gone", "worker_back")][:2] == ["worker_gone", "worker_back"]


CRASHING_WORKER = """\
import os
from nodes.balancer.demo_worker import Lookup
from zactor import Actor, on

class Crashing(Actor):
    @on
    def look_up(self, message: Lookup) -> int:
        return message.number or os._exit(9)
"""

CRASHING = """\
name: crashing
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}}
  worker: {kind: ./crashing.py:Crashing, restart: {limit: 1 in 600s}}
"""


def test_the_repeats_of_a_task_that_kills_do_not_use_up_the_restarts_of_its_worker(tmp_path):
    (tmp_path / "crashing.py").write_text(CRASHING_WORKER)
    with private_runtime(), Launched(tmp_path, CRASHING) as pool, Client(pool.ready().run_folder()) as client:
        lost, answer = client.map("pool", [Lookup(number=0), Lookup(number=1)], window=1, return_exceptions=True)

    assert (type(lost).__name__, answer) == ("WorkerLost", 1)
