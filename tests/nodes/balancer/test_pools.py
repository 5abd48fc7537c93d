"""Worker pools in virtual time: capacity, batches, cancellation, bad inputs, tasks, streams and changes of replicas."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator

import pytest

from nodes.balancer.actor import Broker
from nodes.balancer.messages import Drain, Status
from zactor import (
    Actor,
    ActorFailed,
    ActorStopped,
    Failure,
    Message,
    Overloaded,
    Ref,
    Refused,
    Supervision,
    on,
)
from zactor.message import Stream
from zactor.replication.members.resizing import LetGo, Welcome

pytestmark = pytest.mark.costly


class Fetch(Message[str]):
    seconds: float = 1.0


class Poll(Message[str]):
    seconds: float = 1.0


class Cook(Message[str]):
    seconds: float = 1.0


class Parse(Message[int], idempotent=True):
    text: str


class Embed(Message[int]):
    number: int


class Rank(Message[int]):
    number: int


class Count(Stream[int], idempotent=True):
    to: int


RUNNING: Counter[str] = Counter()
MOST: Counter[str] = Counter()
FINISHED: list[str] = []
BATCHES: list[int] = []


@pytest.fixture(autouse=True)
def _forget(monkeypatch):
    monkeypatch.setitem(globals(), "RUNNING", Counter())  # handlers of earlier tests end when they are collected
    for each in (MOST, FINISHED, BATCHES):
        each.clear()


class Staff(Actor):
    loads_s: float = 0.0

    async def on_start(self) -> None:
        await self.sleep(self.loads_s)

    async def _work(self, seconds: float) -> str:
        name, running = self.ref.name, RUNNING
        running[name] += 1
        MOST[name] = max(MOST[name], running[name])
        try:
            await self.sleep(seconds)
        finally:
            running[name] -= 1
        FINISHED.append(name)
        return name

    @on(concurrency=4)
    async def fetch(self, message: Fetch) -> str:
        return await self._work(message.seconds)

    @on(interleave=True)
    async def poll(self, message: Poll) -> str:
        return await self._work(message.seconds)

    @on(shield=False)
    async def cook(self, message: Cook) -> str:
        return await self._work(message.seconds)

    @on
    def parse(self, message: Parse) -> int:
        return int(message.text)

    @on(batch=8)
    async def embed(self, messages: list[Embed]) -> list[int | Refused]:
        BATCHES.append(len(messages))
        await self.sleep(0.05)
        return [100 // each.number if each.number >= 0 else Refused("negative") for each in messages]

    @on(batch=8, wait_s=0.5)
    def rank(self, messages: list[Rank]) -> list[int]:
        BATCHES.append(len(messages))
        return [each.number for each in messages]

    @on(concurrency=2)
    async def count_up(self, message: Count) -> AsyncIterator[int]:
        for number in range(message.to):
            await self._work(0.1)
            yield number


class Cancel(Message[None]):
    """Ask for `count` jobs, and cancel all of them after `after_s`."""

    job: str
    count: int
    after_s: float


class Map(Message[int]):
    count: int


class Read(Message[tuple[int, ...]]):
    to: int
    stop_at: int = -1


class User(Actor):
    pool: Ref[Fetch | Poll | Cook | Count]

    @on(interleave=True)
    async def give_up(self, message: Cancel) -> None:
        kind = {"fetch": Fetch, "poll": Poll, "cook": Cook}[message.job]
        asks = [self.ask(self.pool, kind(seconds=10), 60) for _ in range(message.count)]
        await self.sleep(message.after_s)
        for ask in asks:
            self.cancel(ask)

    @on(interleave=True)
    async def run_map(self, message: Map) -> int:
        return len([each async for each in self.map(self.pool, (Cook(seconds=2) for _ in range(message.count)))])

    @on(interleave=True)
    async def read(self, message: Read) -> tuple[int, ...]:
        items = []
        try:
            async with self.stream(self.pool, Count(to=message.to), timeout_s=30) as stream:
                async for item in stream:
                    items.append(item)
                    if item == message.stop_at:
                        break
        except Failure as error:
            raise Refused(f"{type(error).__name__} after {items}") from None
        return tuple(items)


def pool(stage, count=2, kind=Staff, **settings):
    stage.add("pool", Broker, workers=[stage.add(f"w{number}", kind) for number in range(count)], **settings)
    stage.add("user", User, pool="pool")
    stage.run(0.3)
    return stage


def start(stage, message, count):
    return [stage.start_ask("pool", message, 60) for _ in range(count)]


def held(stage):
    return [worker.held for worker in stage.ask("pool", Status()).workers]


def outcome(answer):
    try:
        return answer.result()
    except Failure as error:
        return type(error).__name__


# --- capacity
@pytest.mark.parametrize(
    ("message", "settings", "places"),
    [
        (Fetch(), {}, 4),
        (Poll(), {}, 64),
        (Cook(), {}, 1),
        (Poll(), {"concurrency": 5}, 5),
        (Poll(), {"concurrency": 80}, 80),
        (Fetch(), {"concurrency": 1}, 1),
        (Fetch(), {"policy": "round_robin"}, 4),
    ],
)
def test_a_worker_gets_all_its_places_filled_from_the_first_request_on(virtual, message, settings, places):
    start(pool(virtual, **settings), message, 170)
    virtual.run(0.1)

    assert held(virtual) == [places, places]
    assert {"w0": places, "w1": places} == RUNNING


def test_requests_that_came_before_the_workers_were_ready_fill_their_places(virtual):
    virtual.add("pool", Broker, workers=[virtual.add("w0", Staff, loads_s=2.0)])
    answers = start(virtual, Poll(), 30)

    assert {answer.result() for answer in answers} == {"w0"}
    assert MOST == {"w0": 30}


def test_a_message_finds_its_places_under_its_other_name_too(virtual, monkeypatch):
    """The name depends on whether a client imports the file by itself or from its folder."""

    class Other(Message[str], wire="other.Poll"):
        seconds: float = 1.0

    monkeypatch.setitem(Staff._wires, Other.wire, Staff._wires[Poll.wire])
    start(pool(virtual), Other(), 20)
    virtual.run(0.1)

    assert held(virtual) == [10, 10]


def test_a_worker_that_starts_gets_no_request(virtual):
    virtual.add("pool", Broker, workers=[virtual.add("w0", Staff), virtual.add("w1", Staff, loads_s=30.0)])

    assert {answer.result() for answer in start(virtual, Poll(), 20)} == {"w0"}
    assert [worker.state for worker in virtual.ask("pool", Status()).workers] == ["well", "starting"]


def test_a_full_handler_holds_up_no_other(virtual):
    fetches = start(pool(virtual), Fetch(seconds=0.4), 16)

    assert virtual.ask("pool", Parse(text="7")) == 7
    assert not any(each.done for each in fetches)


def test_a_burst_that_the_workers_have_places_for_passes_a_short_queue(virtual):
    answers = start(pool(virtual, queue=2), Fetch(seconds=0.1), 12)

    assert Counter(outcome(each)[:1] for each in answers) == {"w": 10, "O": 2}


def test_one_long_request_does_not_block_a_concurrent_worker(virtual):
    pool(virtual, 1)
    for _ in range(20):
        virtual.ask("pool", Poll(seconds=0.001))
    start(virtual, Poll(seconds=50), 1)
    virtual.run(2.0)

    assert virtual.ask("pool", Poll(seconds=0.001)) == "w0"


def test_a_pool_of_pools_is_filled_too(virtual):
    virtual.add("inner", Broker, workers=[virtual.add("w0", Staff)])
    virtual.add("pool", Broker, workers=["inner"])

    assert {answer.result() for answer in start(virtual, Poll(), 30)} == {"w0"}
    assert MOST == {"w0": 30}


# --- batches
def test_batches_fill(virtual):
    answers = start(pool(virtual), Embed(number=5), 64)

    assert {answer.result() for answer in answers} == {20}
    assert BATCHES == [8] * 8


def test_a_batch_that_waits_gets_the_requests_that_trickle_in(virtual):
    pool(virtual, 4)
    for number in range(16):
        virtual.start_ask("pool", Rank(number=number))
        virtual.run(0.01)

    assert BATCHES == [8, 8]


def test_a_refusal_in_a_batch_fails_its_caller_alone(virtual):
    answers = [pool(virtual).start_ask("pool", Embed(number=1))]
    answers += [virtual.start_ask("pool", Embed(number=number)) for number in (-1, 2)]

    assert list(map(outcome, answers)) == [100, "Refused", 50]


def test_a_failed_batch_ejects_no_worker(virtual):
    answers = start(pool(virtual), Embed(number=0), 8)

    assert set(map(outcome, answers)) == {"ActorFailed"}
    assert not virtual.logged("worker_ejected")


# --- cancellation
@pytest.mark.parametrize("job", ["fetch", "poll", "cook"])
def test_cancelled_requests_leave_queue_and_workers(virtual, job):
    pool(virtual).ask("user", Cancel(job=job, count=200, after_s=0.2))
    virtual.run(0.1)

    report = virtual.ask("pool", Status())
    assert (report.waiting, held(virtual), sum(RUNNING.values())) == (0, [0, 0], 0)
    assert [worker.errors for worker in report.workers] == [0, 0]
    virtual.run(30)
    assert FINISHED == []


def test_the_requests_of_a_caller_that_dies_are_cancelled(simulated):
    pool(simulated).start_ask("user", Cancel(job="fetch", count=20, after_s=50), 60)
    simulated.run(0.3)
    assert sum(RUNNING.values()) == 8

    simulated.kill("user")
    simulated.run(20)

    assert (FINISHED, sum(RUNNING.values())) == ([], 0)


# --- bad inputs
@pytest.mark.parametrize("count", [1, 3])
def test_bad_inputs_fail_alone_and_end_no_worker(virtual, count):
    pool(virtual, count)
    for _ in range(30):
        with pytest.raises(ActorFailed, match="invalid literal"):
            virtual.ask("pool", Parse(text="x"))
        assert virtual.ask("pool", Parse(text="1"), 0.05) == 1


def test_good_inputs_among_bad_ones_are_all_answered(virtual):
    pool(virtual, target=60_000_000_000)
    texts = ["x" if number % 3 == 0 else str(number) for number in range(90)]

    answers = [virtual.start_ask("pool", Parse(text=text), 60) for text in texts]

    assert list(map(outcome, answers)) == ["ActorFailed" if text == "x" else int(text) for text in texts]


class Frail(Staff):
    supervision = Supervision(when="never")


def test_requests_fail_at_once_when_all_workers_have_stopped_for_good(virtual):
    pool(virtual, kind=Frail)
    outcome(virtual.start_ask("pool", Parse(text="x")))

    with pytest.raises(ActorStopped, match=r"no worker can come back: w1: failed: .* zactor start w0"):
        virtual.ask("pool", Poll(), 0.05)


def test_requests_fail_at_once_when_the_launcher_gives_the_last_worker_up(simulated):
    pool(simulated, 1)
    for _ in range(5):
        simulated.launcher.kill(simulated.sim.processes["w0"], "killed")
        simulated.run(4.0)
    answers = start(simulated, Cook(), 2)
    simulated.run(0.1)
    simulated.launcher.kill(simulated.sim.processes["w0"], "killed")

    assert list(map(outcome, answers)) == ["WorkerLost", "ActorStopped"]


def test_requests_wait_for_workers_that_an_operator_has_stopped(simulated):
    pool(simulated, 1).launcher.stop("w0")
    simulated.run(0.5)
    (answer,) = start(simulated, Poll(), 1)
    simulated.run(5.0)
    simulated.launcher.let("w0")

    assert answer.result() == "w0"


# --- tasks of map
def test_tasks_are_never_shed_and_let_other_requests_pass(virtual):
    tasks = pool(virtual, queue=3).start_ask("user", Map(count=30), 600)
    virtual.run(2.5)

    assert virtual.ask("pool", Cook(seconds=0.1), 10).startswith("w")
    assert not tasks.done
    virtual.run(40)
    assert tasks.result() == 30


# --- streams
def test_a_stream_holds_its_place_until_its_reader_leaves(virtual):
    readers = [pool(virtual, 1).start_ask("user", Read(to=1000, stop_at=9))]
    virtual.run(0.5)
    assert held(virtual) == [1]

    assert readers[0].result() == tuple(range(10))
    virtual.run(0.1)
    assert (held(virtual), RUNNING["w0"]) == ([0], 0)


def test_a_pool_that_is_full_of_streams_is_overloaded(virtual):
    pool(virtual, 1)
    for _ in range(2):
        virtual.start_ask("user", Read(to=1000), 200)
    virtual.run(0.1)

    with pytest.raises(Refused, match=rf"{Overloaded.__name__} after \[\]"):
        virtual.ask("user", Read(to=1), 1.5)


def test_a_stream_is_not_repeated_after_its_first_item(simulated):
    reader = pool(simulated).start_ask("user", Read(to=10), 60)
    simulated.run(0.39)
    simulated.kill(FINISHED[0])

    with pytest.raises(Refused, match=r"WorkerLost after \[0"):
        reader.result()
    assert len(set(FINISHED)) == 1


def test_an_idempotent_stream_is_repeated_before_its_first_item(simulated):
    reader = pool(simulated).start_ask("user", Read(to=3), 60)
    simulated.until(lambda: any(RUNNING.values()))
    simulated.kill(next(iter(RUNNING)))

    assert reader.result() == (0, 1, 2)


# --- changes of replicas
def relink(stage, *names):
    stage.kernel("pool").following.change("pool", "workers", names)
    stage.run(0.2)


def test_a_worker_that_goes_is_drained_first_also_of_its_streams(simulated):
    reader = pool(simulated, 1).start_ask("user", Read(to=20), 60)
    (answer,) = start(simulated, Fetch(), 1)
    simulated.run(0.2)

    assert simulated.ask("pool", LetGo(going=("w0",))).text.endswith("w0 holds 2")
    (late,) = start(simulated, Fetch(), 1)
    assert (answer.result(), simulated.ask("pool", LetGo(going=("w0",))).word) == ("w0", "wait")
    assert reader.result() == tuple(range(20))
    assert simulated.ask("pool", LetGo(going=("w0",))).word == "yes"

    assert not late.done
    simulated.ask("pool", Welcome(coming=("w0",)))
    assert late.result() == "w0"


def test_the_link_gains_and_loses_workers_without_a_failed_request(simulated):
    simulated.add("w2", Staff)
    answers = start(pool(simulated), Poll(), 10)
    simulated.run(0.1)

    relink(simulated, "w1", "w2")

    assert simulated.ask("pool", LetGo(going=("w0",))).word == "wait"
    later = start(simulated, Poll(), 15)
    assert {each.result() for each in answers} == {"w0", "w1"}
    assert {each.result() for each in later} == {"w1", "w2"}
    assert simulated.ask("pool", LetGo(going=("w0",))).word == "yes"


def test_a_drain_outlasts_a_restart_of_the_actor_and_ends_with_its_process(simulated):
    pool(simulated).ask("pool", Drain(worker="w0"))

    def state():
        simulated.run(2.0)
        return simulated.ask("pool", Status()).workers[0].state

    outcome(simulated.start_ask("w0", Parse(text="x")))
    assert state() == "draining"
    simulated.kill("w0")
    assert state() == "well"
