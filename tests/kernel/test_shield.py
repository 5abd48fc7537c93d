"""No asker cancels a shielded handler, as one is by default that holds its actor. A stop still ends it."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.kernel.pools import PLACES, Double, Limited, Parse, Pool, Serial, Slow, Worker
from zactor import Actor, ActorStopped, DiskFull, Ref, method, on
from zactor.testing import Simulated, Stage


class Shielded(Worker):
    @on
    async def serial(self, message: Serial) -> int:
        await self.nap([message.n], message.seconds)
        if message.n < 0:
            raise DiskFull("no free space")
        self.batches.append([-message.n])
        return message.n

    @on(concurrency=3, shield=True)
    async def limited(self, message: Limited) -> int:
        return await self.serial(Serial(n=message.n))

    @on(batch=4, shield=True)
    async def slow(self, messages: list[Slow]) -> list[int]:
        return [await self.serial(Serial(n=each.n)) for each in messages]


class Overriding(Shielded):
    async def serial(self, message: Serial) -> int:
        return await super().serial(message)


def finished(pool: Pool) -> list[int]:
    return [-n for (n,) in pool.actor().batches]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", [Serial, Limited, Slow])
def test_the_asker_times_out_and_the_handler_goes_on(place: str, kind: Any) -> None:
    pool = Pool(place, Shielded)

    assert pool.outcomes(pool.start(kind(n=7), timeout_s=0.5)) == ["AskTimeout"]
    assert finished(pool) == []

    pool.end()
    assert (finished(pool), pool.actor().cancelled) == ([7], [])


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", [Serial, Limited, Slow])
def test_an_asker_that_cancels_gets_the_answer(place: str, kind: Any) -> None:
    pool = Pool(place, Shielded)
    asks = pool.start(kind(n=7))
    pool.run()

    pool.cancel(*asks)

    pool.end()
    assert (finished(pool), pool.actor().cancelled) == ([7], [])
    assert "relayed" in place or pool.outcomes(asks) == [7]


@pytest.mark.parametrize("worker", [Shielded, Overriding])
@pytest.mark.parametrize("kind", [Serial, Limited, Slow])
def test_the_handler_outlives_the_process_of_its_asker(worker: Any, kind: Any) -> None:
    pool = Pool("far", worker)
    pool.start(kind(n=7))
    pool.run()

    pool.virtual.kill("caller")
    pool.run(2.0)

    assert (finished(pool), pool.actor().cancelled) == ([7], [])


def test_an_ask_that_expires_in_the_mailbox_is_never_begun() -> None:
    pool = Pool("far", Shielded)

    assert pool.outcomes(pool.start(Serial(n=1), Serial(n=2), timeout_s=0.5)) == ["AskTimeout"] * 2

    pool.end()
    assert pool.actor().begun == [1]


def test_the_other_handlers_of_the_class_are_not_shielded() -> None:
    class Mixed(Worker):
        @on(shield=True)
        async def parse(self, message: Parse) -> int:  # type: ignore[override]
            return int(message.text)

    pool = Pool("far", Mixed)
    pool.outcomes(pool.start(Parse(text="1"), Double(n=1), Serial(n=2), timeout_s=0.5))
    pool.run()

    assert pool.actor().cancelled == [2]


@pytest.mark.parametrize("kind", [Serial, Limited, Slow])
@pytest.mark.parametrize(("timeout_s", "cancels", "warnings"), [(0.5, False, 1), (5.0, False, 0), (5.0, True, 0)])
def test_a_refusal_that_no_asker_gets_is_logged(kind: Any, timeout_s: float, cancels: bool, warnings: int) -> None:
    pool = Pool("far", Shielded)
    asks = pool.start(kind(n=-1), timeout_s=timeout_s)
    pool.run()
    if cancels:
        pool.cancel(*asks)

    pool.end()
    assert len(pool.logged("handler_unfinished")) == warnings


class Wrapped(Worker):
    @on
    def serial(self, message: Serial) -> int:  # as a decorator makes it that returns the coroutine
        return Shielded.serial(self, message)


def test_a_plain_def_that_returns_a_coroutine_runs_to_its_end() -> None:
    pool = Pool("far", Wrapped)
    pool.start(Serial(n=7), timeout_s=0.5)

    pool.run(2.0)

    assert (finished(pool), pool.actor().cancelled) == ([7], [])


@pytest.mark.parametrize(("seconds", "reports"), [(3.0, 0), (60.0, 1)])
def test_a_handler_that_holds_its_actor_long_after_its_request_is_reported_once(seconds: float, reports: int) -> None:
    pool = Pool("far", Shielded)
    kernel = pool.kernel("worker")
    pool.start(Serial(n=7, seconds=seconds), timeout_s=0.5)
    pool.run(30.0)
    shown = list(kernel.left_threads.warnings(kernel.cells["worker"]).values())

    pool.run(60.0)

    assert [each["because"] for each in pool.logged("handler_outlives_request")] == shown
    assert [bool(re.search(r"at pools\.py:\d+ in Worker\.nap .* shield=False", each)) for each in shown] == [
        True
    ] * reports
    assert (finished(pool), kernel.left_threads.warnings(kernel.cells["worker"])) == ([7], {})


class Sleeper(Actor):
    @method(idempotent=True)
    async def nap(self, seconds: float) -> float:
        await self.sleep(seconds)
        return seconds


class Clerk(Actor):
    sleeper: Ref[Sleeper]

    def on_start(self) -> None:
        self.slept: list[float] = []

    @method
    async def work(self, retry: bool = False) -> None:
        for _ in range(2):  # the second ask begins after the deadline of the handler's own
            self.slept.append(await self.ask(self.sleeper, Sleeper.nap(seconds=1.0), retry=retry))


class LoudClerk(Clerk):
    async def work(self, retry: bool = False) -> None:
        await super().work(retry)


@pytest.mark.parametrize("kind", [Clerk, LoudClerk])
@pytest.mark.parametrize("retry", [False, True])
def test_the_asks_of_a_shielded_handler_have_their_own_deadlines(virtual: Stage, kind: Any, retry: bool) -> None:
    clerk = virtual.add("clerk", kind, sleeper=virtual.add("sleeper", Sleeper))
    virtual.start_ask(clerk, Clerk.work(retry=retry), timeout_s=0.5)

    virtual.run(3.0)

    assert virtual.actor(clerk).slept == [1.0, 1.0]


def test_a_stop_ends_a_shielded_handler(simulated: Simulated) -> None:
    worker = simulated.add("worker", Shielded)
    answer = simulated.start_ask(worker, Serial(n=1, seconds=1000.0), timeout_s=2000.0)
    simulated.run(1.0)
    actor = simulated.actor(worker)
    kernel = simulated.kernel("worker")

    kernel.direct(kernel.cells["worker"], "stop", "asked to")

    with pytest.raises(ActorStopped):
        answer.result()
    assert (actor.begun, actor.batches) == ([1], [])


@pytest.mark.parametrize("place", ["near", "far"])
def test_a_tell_that_meets_a_full_disk_is_a_dead_letter(place: str) -> None:
    pool = Pool(place, Shielded)
    pool.caller.say("worker", Serial(n=-1))

    pool.end()
    assert dict(pool.kernel("worker").dead) == {"failed": 1}


def test_a_plain_def_has_no_shield() -> None:
    with pytest.raises(TypeError, match=r"Plain\.ping has shield=True, but only an async handler can be cancelled"):

        class Plain(Actor):
            @on(shield=True)
            def ping(self, message: Serial) -> int:
                return 0


def test_a_stream_has_no_shield() -> None:
    with pytest.raises(
        TypeError, match=r"Counting\.numbers has shield=True, but a streaming handler is always cancelled when"
    ):

        class Counting(Actor):
            @method(interleave=True, shield=True)
            async def numbers(self) -> AsyncIterator[int]:
                yield 1


def test_a_plain_def_may_override_a_shielded_method(virtual: Stage) -> None:
    class Idle(Clerk):
        def work(self, retry: bool = False) -> None:  # type: ignore[override]
            self.slept.append(0.0)

    clerk = virtual.add("clerk", Idle, sleeper=virtual.probe())
    virtual.ask(clerk, Clerk.work())

    assert virtual.actor(clerk).slept == [0.0]


@pytest.mark.parametrize("kind", [Serial, Slow])
def test_a_tell_is_handled_too(kind: Any) -> None:
    pool = Pool("near", Shielded)
    pool.caller.say("worker", kind(n=7))

    pool.end()
    assert finished(pool) == [7]
