"""A step that has begun before its semaphore is named, and so is a wait for a global lock."""

from __future__ import annotations

import asyncio
from collections import defaultdict

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import fee

ACCOUNTS = defaultdict(asyncio.Lock)


class Locking(kinds.Scripted):
    pass


@pytest.fixture
def runs(virtual, shards):
    ACCOUNTS.clear()
    virtual.add("stock", kinds.Stock, shards=1)
    virtual.add("runs", Locking, stock="stock", other="other", shards=1)
    return shards


async def holding(lock, work):
    async with lock:
        await work


async def pay(self):
    await self.step(fee, 1)


def one_by_one(works):
    places = asyncio.Semaphore(1)
    return asyncio.gather(*(holding(places, work) for work in works))


@pytest.mark.parametrize(
    ("run", "text"),
    [
        (lambda self, go: one_by_one(pay(self) for _ in range(3)), ""),
        (lambda self, go: one_by_one(self.step(fee, 1) for _ in range(3)), "has begun before"),
        (lambda self, go: one_by_one(self.sleep(0) for _ in range(3)), ""),
        (lambda self, go: one_by_one([self.step(fee, 1)] * 2), ""),
        (lambda self, go: self.gather(*(one_by_one([pay(self), self.step(fee, 1)]) for _ in "ab")), "has begun before"),
    ],
)
def test_a_lock_without_effect_has_one_warning_with_its_line(virtual, runs, run, text):
    runs.finish(run)

    warnings = virtual.logged("lock_without_effect")
    assert len(warnings) == bool(text)
    assert all(text in each["because"] and each["place"].startswith("test_useless_locks.py") for each in warnings)


def test_a_run_that_waits_for_a_lock_in_a_global_dict_is_parked_and_does_not_hang(runs):
    async def run(self, go):
        async with ACCOUNTS["ada"]:
            await asyncio.sleep(0.9)

    runs.stage.allow_failures(TypeError, "runs")
    runs.begin(run)
    runs.begin(run, "2")
    assert "all runs share the Lock `ACCOUNTS`" in runs.status("2").error
    runs.result()
