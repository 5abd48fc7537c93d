"""Waiters for slow answers share one timer, and each is woken by its tick or by its answer."""

from __future__ import annotations

import asyncio
from typing import Any

from zactor import Actor, Message, Ref, on
from zactor.replication.clients.waiting import TICK_S, AnswerWaiter


class Nap(Message[None]):
    seconds: float


class Await(Message[list[float]]):
    seconds: float
    gives_up: bool = False


class Sleeper(Actor):
    naps = 0

    @on(interleave=True)
    async def nap(self, message: Nap) -> None:
        await self.sleep(message.seconds)
        self.naps += 1


class Patient(Actor):
    """Answers with the times at which it was woken."""

    sleeper: Ref[Nap]

    def on_start(self) -> None:
        self.waiter = AnswerWaiter(self)
        self.began_ns = self.now_ns()

    @on(interleave=True)
    async def wait(self, message: Await) -> list[float]:
        answer = self.ask(self.sleeper, Nap(seconds=message.seconds))
        woken_s = []
        while (news := self.waiter.until_tick(answer)) is not None:
            await news
            woken_s.append(round((self.now_ns() - self.began_ns) / 1e9, 1))
            if message.gives_up:
                self.waiter.give_up(answer)
                return woken_s
        await answer
        return woken_s


def test_the_handlers_of_an_actor_are_woken_by_the_same_ticks_and_by_their_own_answers(virtual) -> None:
    virtual.add("patient", Patient, sleeper=virtual.add("sleeper", Sleeper))
    first = virtual.start_ask("patient", Await(seconds=1.3))
    virtual.run(0.2)
    second = virtual.start_ask("patient", Await(seconds=0.9))
    third = virtual.start_ask("patient", Await(seconds=0.7, gives_up=True))

    assert (first.result(), second.result(), third.result()) == ([0.5, 1.0, 1.3], [0.5, 1.0, 1.1], [0.5])
    assert virtual.actor("sleeper").naps == 2


def test_the_tasks_of_a_loop_share_a_tick_and_may_be_cancelled_or_answered_at_it(monkeypatch) -> None:
    ticks: list[Any] = []
    errors: list[Any] = []

    async def story() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _loop, context: errors.append(context))
        monkeypatch.setattr(loop, "call_later", lambda *timer: ticks.append(timer))
        waiter = AnswerWaiter(None)
        quick, slow, abandoned, punctual = answers = [loop.create_future() for _ in range(4)]
        news: list[Any] = list(map(waiter.until_tick, answers))
        quick.set_result(None)
        await asyncio.sleep(0)
        assert [each.done() for each in news] == [True, False, False, False]

        [(seconds, tick, argument)] = ticks
        news[2].cancel()
        waiter.give_up(abandoned)
        punctual.set_result(None)
        tick(argument)
        await asyncio.sleep(0)

        assert (seconds, [each.done() for each in news], abandoned.cancelled()) == (TICK_S, [True] * 4, True)
        assert (waiter.until_tick(quick), waiter.until_tick(slow) is None, len(ticks)) == (None, False, 2)

    asyncio.run(story())

    assert errors == []
