"""`self.map` in virtual time: order, window, retries, errors and cancellation. The clients share its rules."""

from __future__ import annotations

import itertools
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.balancer import Broker
from zactor import Actor, Failure, Message, Ref, Refused, Stream, on
from zactor.kernel.asking.mapping import TaskWindow

pytestmark = pytest.mark.costly


class Task(Message[int], idempotent=True):
    number: int
    seconds: float = 0.1


class Once(Message[int]):
    number: int
    seconds: float = 0.1


class Run(Message[str]):
    pass


BEGUN: Counter[int] = Counter()
RUNNING: set[int] = set()
WHERE: dict[int, str] = {}


class Worker(Actor):
    @on(concurrency=4)
    async def work(self, message: Task | Once) -> int:
        BEGUN[message.number] += 1
        RUNNING.add(message.number)
        WHERE[message.number] = self.ref.name
        try:
            await self.sleep(message.seconds)
        finally:
            RUNNING.discard(message.number)
        return 12 // message.number if message.number <= 0 else message.number


class Driver(Actor):
    pool: Ref[Task | Once]
    messages: Any = ()
    options: dict[str, Any] = {}  # noqa: RUF012
    stop_after = 0

    @on(interleave=True)
    async def run(self, message: Run) -> str:
        self.got = []
        try:
            async for answer in self.map(self.pool, self.messages, **self.options):
                self.got.append(type(answer).__name__ if isinstance(answer, Failure) else answer)
                if len(self.got) == self.stop_after:
                    break
        except Exception as error:
            raise Refused(f"{type(error).__name__}: {error}") from None
        return "done"


def begin(stage, messages, *, stop_after=0, target="pool", **options):
    BEGUN.clear()
    RUNNING.clear()
    stage.add("pool", Broker, workers=[stage.add(name, Worker) for name in ("w0", "w1")], queue=2)
    stage.add("driver", Driver, pool=target, options=options)
    stage.run(0.5)
    driver = stage.actor("driver")
    driver.messages, driver.stop_after = messages, stop_after
    return driver, stage.start_ask("driver", Run(), 600)


def test_answers_come_in_the_order_of_the_input(virtual):
    driver, end = begin(virtual, (Task(number=n, seconds=1 / n) for n in range(1, 40)))

    assert (end.result(), driver.got) == ("done", list(range(1, 40)))


def test_unordered_answers_come_as_they_are_done_with_their_messages(virtual):
    tasks = [Task(number=n, seconds=1 / n) for n in (1, 2, 3)]
    driver, end = begin(virtual, tasks, ordered=False)

    assert (end.result(), driver.got) == ("done", [(task, task.number) for task in reversed(tasks)])


def test_an_empty_input_ends_at_once(virtual):
    driver, end = begin(virtual, [])

    assert (end.result(), driver.got) == ("done", [])


def test_an_endless_input_is_read_one_window_ahead_and_leaving_cancels_the_rest(virtual):
    numbers = itertools.count(1)
    tasks = (Task(number=n, seconds=0.1 if n < 4 else 60) for n in numbers)
    driver, end = begin(virtual, tasks, stop_after=3, window=20)

    end.result()
    virtual.run(0.1)

    assert (driver.got, next(numbers), RUNNING) == ([1, 2, 3], 23, set())


@pytest.mark.parametrize(("goes_on", "got"), [(True, [1, "ActorFailed", 2]), (False, [1])])
def test_a_failure_is_raised_in_its_place_or_yielded(virtual, goes_on, got):
    virtual.allow_failures(ZeroDivisionError)
    driver, _ = begin(virtual, [Task(number=n) for n in (1, 0, 2)], return_exceptions=goes_on)
    virtual.run(1)

    assert (driver.got, BEGUN[0]) == (got, 1)


@pytest.mark.parametrize("is_async", [False, True])
def test_an_input_that_raises_ends_the_loop_after_the_earlier_answers(virtual, is_async):
    def tasks():
        yield from (Task(number=1), Task(number=2, seconds=60))
        raise OSError("no more")

    async def awaited():
        for task in tasks():
            yield task

    driver, end = begin(virtual, awaited() if is_async else tasks())

    with pytest.raises(Refused, match="OSError: no more"):
        end.result()
    assert driver.got == [1, 2]


@pytest.mark.parametrize("is_shared", [False, True])
def test_answers_are_yielded_while_an_async_input_waits(virtual, is_shared):
    async def tasks():
        for number in (1, 2):
            yield Task(number=number)
            pause = driver.sleep(10)
            if is_shared:
                driver.then(pause, lambda _value, _error: None)
            await pause

    driver, end = begin(virtual, tasks())
    virtual.run(1)
    assert driver.got == [1]
    virtual.run(10)

    assert (driver.got, end.result()) == ([1, 2], "done")


def test_leaving_the_loop_cancels_the_ask_that_the_input_waits_for(virtual):
    async def tasks():
        yield Task(number=1)
        yield Task(number=await driver.ask(driver.pool, Task(number=2, seconds=60), 100))

    driver, end = begin(virtual, tasks(), stop_after=1)
    end.result()
    virtual.run(0.1)

    assert (set(BEGUN), RUNNING) == ({1, 2}, set())


@pytest.mark.parametrize(
    ("messages", "options", "error"),
    [
        ([7], {}, "TypeError: map takes only messages"),
        ([], {"window": 0}, "window=0"),
        ([], {"retries": -1}, "retries=-1"),
    ],
)
def test_wrong_arguments_are_named(virtual, messages, options, error):
    with pytest.raises(Refused, match=error):
        begin(virtual, messages, **options)[1].result()


class Lines(Stream[str]):
    pass


def test_a_stream_is_no_task():
    window = TaskWindow(None, SimpleNamespace(timeout_s=1.0))

    with pytest.raises(TypeError, match="with a single answer, but got a Lines"):
        window.add(Lines())


@pytest.mark.parametrize(("kind", "lost"), [(Task, 0), (Once, 4)])
def test_only_idempotent_tasks_of_a_lost_worker_are_retried(simulated, kind, lost):
    driver, end = begin(simulated, [kind(number=n, seconds=1) for n in range(1, 21)], return_exceptions=True)
    simulated.run(0.5)
    simulated.kill("w0")

    end.result()

    assert (driver.got.count("WorkerLost"), sum(BEGUN.values())) == (lost, 24 - lost)


@pytest.mark.parametrize("target", ["pool", "w0"])
def test_a_task_that_kills_its_workers_fails_alone(simulated, target):
    tasks = [Task(number=n, seconds=0.3) for n in range(1, 13)]
    driver, end = begin(simulated, tasks, target=target, return_exceptions=True)

    for attempt in range(1, 4):
        simulated.until(lambda attempt=attempt: BEGUN[2] == attempt, 60)
        simulated.kill(WHERE[2])
    end.result()

    assert [each for each in driver.got if isinstance(each, int)] == [1, *range(3, 13)]


def test_a_map_outlives_its_balancer(simulated):
    driver, end = begin(simulated, [Task(number=n) for n in range(1, 60)])
    simulated.run(0.25)
    simulated.kill("pool")

    assert (end.result(), driver.got) == ("done", list(range(1, 60)))
