"""Drawn programs with tasks, threads, contexts and a handler of exceptions see the same as on asyncio's own loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import random

import anyio
import pytest

from zactor import AsyncioActor, method
from zactor.sim.asyncio_actor.failures import FailedFuture
from zactor.testing import Simulated

STEPS = 25
PLACE = contextvars.ContextVar("place", default=None)
WAYS = ("task", "gather", "wait_for", "future", "callback", "timer", "to_thread", "executor", "anyio")


class Program:
    """Begins work that may fail, and keeps, awaits or drops it. Each step ends when all of its work has ended."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.seen = []
        self.kept = []

    def handle(self, _loop, context):
        self.seen.append(("handled", context["exception"].args, "future" in context))

    def work(self, number, fails):
        self.seen.append(("ran", number, PLACE.get()))
        if PLACE.get() is not None:  # else it would stay in a real thread, which the pool may use again
            PLACE.set(-number)
        if fails:
            raise LookupError(number)
        return number

    async def wait_and_work(self, *values):
        await asyncio.sleep(0)
        return self.work(*values)

    def start(self, way, *values):
        loop = self.loop
        if way == "future":
            future = loop.create_future()
            future.set_exception(LookupError(values[0])) if values[1] else future.set_result(None)
            return future
        return {
            "task": lambda: loop.create_task(self.wait_and_work(*values)),
            "gather": lambda: asyncio.gather(self.wait_and_work(*values)),
            "wait_for": lambda: asyncio.ensure_future(asyncio.wait_for(self.wait_and_work(*values), 60)),
            "callback": lambda: loop.call_soon(self.work, *values),
            "timer": lambda: loop.call_later(0, self.work, *values),
            "to_thread": lambda: loop.create_task(asyncio.to_thread(self.work, *values)),
            "executor": lambda: loop.run_in_executor(None, self.work, *values),
            "anyio": lambda: loop.create_task(anyio.to_thread.run_sync(self.work, *values)),
        }[way]()

    async def take(self, rng, number):
        PLACE.set(number)
        way, fails = rng.choice(WAYS), rng.random() < 0.6
        started = self.start(way, number, fails)
        if asyncio.isfuture(started):
            await asyncio.wait([started])
            # When a thread's error frees its future depends on the garbage collector.
            may_drop = way in ("task", "gather", "future") or not fails
            self.kept.append((started, may_drop))
        del started
        while self.kept and rng.random() < 0.5:
            future, may_drop = self.kept.pop(rng.randrange(len(self.kept)))
            if not may_drop or rng.random() < 0.4:
                with contextlib.suppress(LookupError):
                    self.seen.append(("got", await future))
            del future


async def run(seed):
    rng = random.Random(seed)
    program = Program()
    program.loop.set_exception_handler(program.handle)
    notes = []
    for number in range(1, STEPS):
        await program.take(rng, number)
        for _ in range(3):
            await asyncio.sleep(0.001)
        notes.append((sorted(program.seen, key=str), PLACE.get()))
        program.seen.clear()
    for future, _ in program.kept:
        future.exception()
    return notes


class Drawer(AsyncioActor):
    @method(interleave=True)
    async def draw(self, seed: int) -> None:
        self.notes = await self.call(run(seed))


def simulated_notes(seed):
    with Simulated(seed) as stage:
        stage.allow_failures(LookupError)
        stage.add("a", Drawer)
        stage.ask("a", Drawer.draw(seed))
        return stage.actor("a").notes


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(each, marks=pytest.mark.extra) for each in range(2, 100))])
def test_a_drawn_program_sees_the_same_on_a_real_loop(seed):
    assert simulated_notes(seed) == asyncio.run(run(seed))


@pytest.mark.extra
def test_the_comparison_finds_a_planted_fault(monkeypatch):
    monkeypatch.setattr(FailedFuture, "is_held", lambda _self: True)

    assert simulated_notes(0) != asyncio.run(run(0))
