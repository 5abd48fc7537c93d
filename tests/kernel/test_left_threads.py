"""A worker is stuck only while the threads of cancelled handlers hold all places, or all threads."""

from __future__ import annotations

import operator

import pytest

from tests.kernel.pools import Limited, Parse, Peek, Pool, Serial, Worker
from zactor.actor import Actor, on
from zactor.kernel.actors.left_threads import ThreadsLeft
from zactor.kernel.queries.capacity import GetCapacity
from zactor.message import Ref
from zactor.sim import virtual


class Threaded(Worker):
    thread_pool_size: int = 0

    @on(concurrency=2)
    async def limited(self, message: Limited) -> int:
        return await self.in_thread(operator.floordiv, 1, message.n)

    @on(interleave=True)
    async def serial(self, message: Serial) -> int:
        return await self.in_thread(abs, message.n)

    @on(interleave=True)
    async def peek(self, message: Peek) -> int:
        return await anext(self.iterate(map, int, "x"))  # a generator takes no thread of the shared pool


@pytest.fixture(autouse=True)
def _slow_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual, "DISK_NS", 2_000_000_000)  # which is also the time of threads


@pytest.mark.parametrize(
    ("kinds", "own", "shared", "stuck"),
    [
        ([Limited], 0, 0, []),
        ([Limited, Limited], 0, 0, [Limited]),
        ([Limited, Serial], 0, 0, []),
        ([Limited, Limited, Serial], 0, 9, [Limited]),
        ([Limited, Serial], 2, 0, [Limited, Serial]),
        ([Limited, Serial], 3, 2, []),
        ([Limited, Serial], 0, 2, [Limited, Serial]),
        ([Limited, Serial], 0, 3, []),
    ],
)
def test_only_a_worker_without_a_place_or_a_thread_ends_its_process(kinds, own: int, shared: int, stuck) -> None:
    pool = Pool(kind=Threaded, given={"thread_pool_size": own})
    kernel = pool.kernel("worker")
    kernel.hooks.shared_threads = shared
    pool.start(*[kind(n=1) for kind in kinds], timeout_s=0.5)
    pool.run(0.4)
    assert kernel.left_threads.stuck(kernel.cells["worker"]) == ()
    pool.run(0.2)

    kernel.left_threads.end_if_stuck("worker")

    assert kernel.left_threads.stuck(kernel.cells["worker"]) == tuple(kind.wire for kind in stuck)
    assert (kernel.fatal is not None) == bool(stuck)


def test_a_worker_is_free_again_when_its_threads_end_and_their_errors_are_logged() -> None:
    pool = Pool(kind=Threaded)
    kernel = pool.kernel("worker")
    pool.start(Limited(n=0), Limited(n=1), Peek(), timeout_s=0.5)
    pool.run(3)

    kernel.left_threads.end_if_stuck("worker")

    assert (kernel.fatal, kernel.left_threads.warnings(kernel.cells["worker"])) == (None, {})
    assert [each["error"] for each in pool.logged("left_thread_failed")] == ["ZeroDivisionError"]


class Listener(Actor):
    def on_start(self) -> None:
        self.heard: dict[str, tuple[int, int]] = {}
        for name in ("worker", "other"):
            self.ask(Ref(name), GetCapacity())

    @on
    def left(self, notice: ThreadsLeft) -> None:
        self.heard[notice.worker] = len(notice.requests), len(notice.stuck)


@pytest.mark.parametrize(("own", "stuck", "text"), [(0, 1, "no further request"), (5, 0, "fewer requests")])
def test_workers_get_stuck_together_only_in_a_shared_pool_and_a_new_balancer_hears_of_it(own, stuck, text) -> None:
    pool = Pool("near", Threaded)
    kernel = pool.kernel("worker")
    kernel.hooks.shared_threads = 2
    other = kernel.life.spawn(Threaded, "other", thread_pool_size=own)
    pool.ask(GetCapacity())  # this asker has no handler for the notices
    pool.start(Limited(n=1), Peek(), timeout_s=0.1)
    pool.caller.ask(other, Serial(n=1), 0.1)
    pool.run(0.2)

    listener = kernel.life.spawn(Listener, "listener").cell.actor
    pool.run()
    assert listener.heard == {"worker": (2, stuck), "other": (1, stuck)}
    assert f"1 thread outlives its request in abs, and {text}" in str(kernel.left_threads.warnings(other.cell))

    kernel.life.stop("other")
    pool.run()
    kernel.left_threads.end_if_stuck("other")
    assert (listener.heard, pool.logged("handler_failed")) == ({"worker": (2, 0), "other": (0, 0)}, [])


def test_a_restarted_worker_is_stuck_until_the_threads_of_its_former_object_return() -> None:
    pool, abandoned = Pool("near", Threaded), []
    kernel = pool.kernel("worker")
    kernel.hooks.shared_threads, kernel.hooks.abandoned = 2, abandoned.copy
    pool.start(Serial(n=1), Peek(), timeout_s=0.1)
    pool.run(0.2)
    abandoned += [abs, max]
    pool.start(Parse(text="no number"))
    pool.run()

    for stuck, text in (((Serial.wire,), "in abs, max, and no further"), ((), "in abs, and fewer")):
        assert kernel.left_threads.stuck(pool.target.cell) == stuck
        assert text in kernel.left_threads.warnings(pool.target.cell)["threads_left"]
        abandoned.pop()
        kernel.waits.on_thread_freed()

    abandoned.append(min)  # of another actor
    assert kernel.left_threads.warnings(pool.target.cell) == {}
