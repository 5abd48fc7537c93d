"""A pool tells the truth: about the jobs that it has accepted, and about threads that outlive their requests."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from nodes.balancer.actor import Broker
from nodes.balancer.messages import Status, lost
from tests.kernel.balance import assert_balanced
from zactor import Actor, ActorFailed, Down, Later, Message, Overloaded, Refused, on
from zactor.debug.replays.replay import Replay
from zactor.debug.runs.dead_letters import Losses
from zactor.kernel.formats.wire import ACCEPTANCE, JOB, PATIENT
from zactor.kernel.queries.capacity import GetCapacity
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.world import InThread

pytestmark = pytest.mark.costly

SECOND_NS = 1_000_000_000


class Job(Message[None]):
    number: int
    seconds: float = 0.2


class Parallel(Job):
    pass


class Threaded(Message[None]):
    pass


class SerialThreaded(Message[None]):
    pass


class Cancel(Message[None]):
    is_async: bool = False


class Postpone(Message[None]):
    refuses: bool


def call_a_library() -> None:
    pass


class Worker(Actor):
    thread_pool_size: int = 3

    def on_start(self) -> None:
        self.done: list[int] = []

    async def work(self, message: Job) -> None:
        await self.sleep(message.seconds)
        if message.number == -1:
            raise ValueError("a bad job")
        if message.number == -2:
            raise Refused("not this one")
        self.done.append(message.number)

    @on
    async def job(self, message: Job) -> None:
        await self.work(message)

    @on(concurrency=2)
    async def parallel(self, message: Parallel) -> None:
        await self.work(message)

    @on(concurrency=2)
    async def threaded(self, message: Threaded) -> None:
        await self.in_thread(call_a_library)

    @on(shield=False)
    async def serial_threaded(self, message: SerialThreaded) -> None:
        await self.in_thread(call_a_library)

    @on
    async def cancelled(self, message: Cancel) -> None:
        if message.is_async:
            await self.sleep(0.01)
        raise asyncio.CancelledError

    @on
    def postpone(self, message: Postpone) -> Later[None]:
        later: Later[None] = self.later()
        later.fail(Refused("no") if message.refuses else Overloaded("no room"))
        return later


class Pool:
    """A balancer, a worker and a caller. Threads of the worker return only when the test lets them."""

    def __init__(self, *, is_shared: bool = False, **settings: Any) -> None:
        self.virtual = Virtual()
        self.pool = self.virtual.add("pool")
        self.worker = self.pool if is_shared else self.virtual.add("worker")
        self.sink = MemoryRecording()
        Recorder(self.pool, self.sink)
        self.virtual.add("caller")
        self.pool.life.add("pool", Broker, settings, {"workers": ("worker",)})
        self.worker.life.add("worker", Worker)
        self.threads: list[int] = []
        begin = self.worker.world.begin
        self.worker.world.begin = lambda token, operation: (
            self.threads.append(token) if isinstance(operation, InThread) else begin(token, operation)
        )
        self.virtual.start()
        self.virtual.run(0.1)
        self.caller = self.virtual.outside("caller")

    def tell(self, *messages: Message[Any], to: str = "pool") -> None:
        for message in messages:
            self.caller.say(to, message)

    def start(self, message: Message[Any], timeout_s: float = 5.0, flags: int = 0, to: str = "pool") -> Any:
        cell = self.caller._cell
        wait = cell.kernel.ask(cell, cell.kernel.ref(to), message, int(timeout_s * SECOND_NS), None, flags)
        wait.notify = lambda _wait: None
        return wait

    def offer(self, job: Job) -> Any:
        """Do what a gateway does for `Prefer: respond-async`."""
        return self.start(job, flags=JOB | ACCEPTANCE | PATIENT)

    def status(self) -> tuple[str, int, int]:
        (worker,) = self.virtual.result(self.start(Status())).workers
        return worker.state, worker.held, worker.left

    def done(self) -> list[int]:
        return self.worker.cells["worker"].actor.done

    def dead(self) -> dict[str, int]:
        return {reason: count for reason, count in self.pool.dead.items() if reason != "taken back"}

    def logged(self, event: str) -> list[dict[str, Any]]:
        return [fields for _, _, name, fields in self.virtual.logs if name == event]

    def end(self) -> None:
        assert_balanced(self.pool)
        assert Replay(self.sink.read(), "pool").run().difference is None


# --- jobs
@pytest.mark.parametrize("is_offered", [False, True])
def test_an_accepted_job_waits_as_long_as_it_takes(is_offered):
    pool = Pool()
    pool.virtual.pause("worker")
    jobs = [Job(number=number) for number in range(40)]
    offers = [pool.offer(job) for job in jobs] if is_offered else pool.tell(*jobs) or []
    pool.virtual.run(1)
    assert all(each.done and each.error is None for each in offers)

    pool.virtual.now_ns += 3 * 86_400 * SECOND_NS
    pool.virtual.resume("worker")
    pool.virtual.run(20)

    assert (sorted(pool.done()), pool.dead()) == (list(range(40)), {})
    pool.end()


def test_a_job_for_which_there_is_no_room_is_refused_or_a_dead_letter():
    pool = Pool(queue=5)
    offers = [pool.offer(Job(number=number)) for number in range(10)]
    pool.tell(*(Job(number=number) for number in range(10, 13)))
    pool.virtual.run(20)

    assert [type(each.error) for each in offers] == [type(None)] * 5 + [Overloaded] * 5
    assert (pool.done(), pool.dead()) == (list(range(5)), {"full": 3})
    pool.end()


def test_a_job_that_fails_is_a_dead_letter_and_one_that_is_refused_is_logged():
    pool = Pool()
    pool.tell(Parallel(number=-1), Parallel(number=-2))
    pool.virtual.run(1)

    assert pool.dead() == {"failed": 1}
    assert [each["error"] for each in pool.logged("refused")] == ["not this one"]
    pool.end()


def test_the_jobs_of_a_worker_that_dies_are_dead_letters():
    pool = Pool()
    pool.tell(*(Parallel(number=number, seconds=10) for number in range(3)))
    pool.virtual.run(1)
    pool.virtual.kill("worker")
    pool.virtual.run(1)

    assert pool.dead() == {"peer lost": 2}


@pytest.mark.parametrize(("seconds", "done"), [(0.2, 20), (4.0, 2)])
def test_a_stop_of_the_balancer_waits_for_its_jobs_takes_no_more_and_counts_the_rest(seconds, done):
    pool = Pool()
    pool.tell(*(Job(number=number, seconds=seconds) for number in range(20)))
    pool.virtual.run(0.01)
    pool.pool.stopping.stop_node("pool", "stopped")
    late = pool.offer(Job(number=20))
    pool.virtual.run(10.5)

    assert isinstance(late.error, Overloaded)
    assert (len(pool.done()), pool.pool.dead["stopped"]) == (done, 20 - done)
    assert ("18 messages were left" in pool.virtual.lives[-1][2]) == (done == 2)
    pool.end()


def test_a_worker_finishes_its_jobs_when_the_balancer_dies():
    pool = Pool()
    pool.tell(Parallel(number=1, seconds=1), Job(number=2, seconds=1))
    pool.virtual.run(0.1)
    pool.virtual.kill("pool")
    pool.virtual.run(3)

    assert sorted(pool.done()) == [1, 2]


@pytest.mark.parametrize(("seconds", "least", "most"), [(0.1, 100, 200), (18.1, 10, 40), (30, 0, 0)])
def test_the_log_bounds_the_jobs_that_are_lost_with_a_killed_balancer(seconds, least, most):
    pool = Pool()
    pool.pool.hooks.on_losses = lambda _dead, _lost: None
    pool.tell(*(Job(number=number) for number in range(100)))
    pool.virtual.run(seconds)
    events = [{"event": "jobs_held", "process": "pool"} | fields for fields in pool.logged("jobs_held")]

    losses = Losses([*events, {"event": "process_restarting", "process": "@launcher", "node": "pool"}])

    assert (list(losses), least <= losses.jobs["pool"] <= most, len(events) < 10) == ([], True, True)

    with_launcher = Losses(events)
    list(with_launcher)
    with_launcher.end_all()

    assert with_launcher.jobs == losses.jobs


def test_an_error_for_a_told_message_has_a_listener():
    pool = Pool()
    pool.tell(Postpone(refuses=True), Postpone(refuses=False), to="worker")
    pool.tell(Parallel(number=1, seconds=5), Job(number=-1), to="worker")  # the restart ends the other handler
    pool.virtual.run(1)

    assert pool.worker.dead == {"full": 1, "failed": 1}
    assert [each["error"] for each in pool.logged("refused")] == ["no"]
    assert_balanced(pool.worker)


# --- threads that outlive their requests
@pytest.mark.parametrize("is_shared", [False, True])
def test_left_threads_count_as_taken_places_until_they_return(is_shared):
    pool = Pool(is_shared=is_shared)
    pool.tell(Job(number=0), to="worker")  # as a gateway does, the caller connects to the worker
    pool.start(Threaded(), timeout_s=1)
    pool.virtual.run(2)
    assert pool.status() == ("well", 1, 1)

    pool.start(Threaded(), timeout_s=1)
    pool.virtual.run(2)
    waiting = pool.start(Threaded(), timeout_s=30)
    pool.virtual.run(2)
    assert (pool.status(), len(pool.threads)) == (("stuck", 2, 2), 2)
    assert pool.virtual.result(pool.start(GetCapacity(), to="worker")).is_stuck
    (warning,) = pool.worker.left_threads.warnings(pool.worker.cells["worker"]).values()
    assert warning.startswith("2 threads outlive their requests in call_a_library, and no further request can begin")

    pool.worker.complete(pool.threads[0], None, OSError("too late"))
    pool.virtual.run(1)
    pool.worker.complete(pool.threads[2], None, None)
    assert pool.virtual.result(waiting) is None
    assert [each["error"] for each in pool.logged("left_thread_failed")] == ["OSError"]

    pool.virtual.run(100)
    assert (pool.status(), pool.worker.fatal) == (("well", 1, 1), None)
    pool.end()


def test_a_cancelled_request_is_counted_once():
    pool = Pool()
    ask = pool.start(Threaded(), timeout_s=3)
    pool.virtual.run(1)
    pool.caller.cancel(ask)
    pool.virtual.run(1)
    assert pool.status()[1] == 1

    pool.virtual.run(2)
    assert pool.status()[1] == 1


@pytest.mark.parametrize(("message", "count"), [(Threaded(), 2), (SerialThreaded(), 3)])
@pytest.mark.parametrize("stuck_timeout_s", [0, 20])
def test_a_worker_that_stays_stuck_ends_its_process(message, count, stuck_timeout_s):
    pool = Pool(stuck_timeout=stuck_timeout_s * SECOND_NS)
    for _ in range(count):
        pool.start(message, timeout_s=1)
        pool.virtual.run(1.1)
    pool.virtual.run(19)
    assert pool.worker.fatal is None

    pool.virtual.run(2)

    assert (pool.worker.fatal or "").startswith("worker is stuck: ") == bool(stuck_timeout_s)


def test_a_stuck_worker_that_is_away_at_its_timeout_is_not_restarted():
    pool = Pool(stuck_timeout=20 * SECOND_NS)
    for _ in range(2):
        pool.start(Threaded(), timeout_s=1)
        pool.virtual.run(1.1)
    workers = pool.pool.cells["pool"].actor.linked_workers
    assert pool.status()[0] == "stuck"

    workers.down(Down(ref=workers.all["worker"].ref, reason="it restarts", final=False))
    pool.virtual.run(30)

    assert (pool.worker.fatal, pool.logged("worker_restarted")) == (None, [])


# --- advice and failures
def test_the_advice_for_a_silent_worker_fits_its_handler():
    silent = "worker was silent for 5.1 s"

    assert "needs in_thread" in str(lost("worker", silent, is_blocking=True))
    assert "in_thread" not in str(lost("worker", silent, is_blocking=False))
    assert "GIL" in str(lost("worker", silent, is_blocking=False))
    assert "GIL" not in str(lost("worker", "worker has ended", is_blocking=False))


@pytest.mark.parametrize("is_async", [False, True])
def test_the_cancelled_error_of_asyncio_is_a_failure_like_any_other(is_async):
    pool = Pool()

    with pytest.raises(ActorFailed, match="CancelledError"):
        pool.virtual.result(pool.start(Cancel(is_async=is_async)))
    assert pool.virtual.result(pool.start(Job(number=1))) is None
