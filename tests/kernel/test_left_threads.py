"""A worker is stuck only while the threads of cancelled handlers hold all places, or all threads."""

from __future__ import annotations

import operator

import pytest

from tests.kernel.pools import Limited, Pool, Serial, Worker
from zactor.actor import on
from zactor.sim import virtual


class Threaded(Worker):
    thread_pool_size: int = 0

    @on(concurrency=2)
    async def limited(self, message: Limited) -> int:
        return await self.in_thread(operator.floordiv, 1, message.n)

    @on(interleave=True)
    async def serial(self, message: Serial) -> int:
        return await self.in_thread(abs, message.n)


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
    pool.start(Limited(n=0), Limited(n=1), timeout_s=0.5)
    pool.run(3)

    kernel.left_threads.end_if_stuck("worker")

    assert (kernel.fatal, kernel.left_threads.warnings(kernel.cells["worker"])) == (None, {})
    assert [each["error"] for each in pool.logged("left_thread_failed")] == ["ZeroDivisionError"]
