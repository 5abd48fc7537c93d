"""Pools in virtual time, with what models and their libraries return and raise."""

from __future__ import annotations

import threading
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray

from nodes.balancer import Broker
from nodes.balancer.messages import lost
from zactor import Actor, ActorFailed, AskTimeout, Failure, Message, Overloaded, Ref, Refused, on

pytestmark = pytest.mark.costly


class Embed(Message[NDArray[np.float32]]):
    text: str


class Double(Message[int]):
    number: int
    extra: int = 0


class Scores(Message[list[float]]):
    pass


class Fail(Message[Any]):
    how: str


class Work(Message[float]):
    seconds: float


class Run(Message[list[float]]):
    pass


class Unprintable(Exception):
    def __str__(self):
        return self.missing


class TooLong(Refused):
    def __init__(self, *, tokens):
        super().__init__(f"{tokens} tokens")


class Model(Actor):
    @on(batch=8)
    async def embed(self, messages: list[Embed]) -> list[NDArray[np.float32]]:
        await self.sleep(1)
        return np.array([[len(each.text), 0] for each in messages], np.float32)

    @on(batch=8)
    def double(self, messages: list[Double]) -> list[int]:
        return 2 * np.array([each.number for each in messages] + [0] * messages[0].extra)

    @on
    def scores(self, message: Scores) -> list[float]:
        return np.ones(2)

    @on
    def fail(self, message: Fail) -> Any:
        if message.how == "return":
            return threading.Lock()
        errors = {"text": Unprintable(), "long": ValueError("x" * 10**6), "arguments": OSError(threading.Lock())}
        raise errors[message.how]

    @on(shield=False)
    async def work(self, message: Work) -> float:
        await self.sleep(message.seconds)
        return message.seconds


class Driver(Actor):
    pool: Ref[Work | Embed]

    @on
    async def run(self, message: Run) -> list[float]:
        tasks = [Work(seconds=seconds) for seconds in (30, *[1] * 12)]
        return [answer async for _, answer in self.map(self.pool, tasks, ordered=False)]


def pool_of(stage, count=1, **settings):
    pool = stage.add("pool", Broker, workers=[stage.add(f"model{n}", Model) for n in range(count)], **settings)
    stage.run(1)
    return pool


def test_a_batch_handler_may_return_an_array_with_a_row_for_each_message(simulated):
    pool = pool_of(simulated)

    rows = [simulated.start_ask(pool, Embed(text="x" * size)) for size in range(4)]
    numbers = [simulated.start_ask(pool, Double(number=number)) for number in range(4)]

    assert [each.result().tolist() for each in rows] == [[size, 0] for size in range(4)]
    assert [each.result() for each in numbers] == [0, 2, 4, 6]
    with pytest.raises(ActorFailed, match="a list of 2; expected a list with one answer for each message, here 1"):
        simulated.ask(pool, Double(number=1, extra=1))


def test_an_array_in_the_place_of_a_list_is_refused_with_its_fix(simulated):
    with pytest.raises(ActorFailed, match=r"write \.tolist\(\)"):
        simulated.ask(pool_of(simulated), Scores())


@pytest.mark.parametrize(
    ("how", "said"),
    [
        ("text", "Unprintable: <exception str"),
        ("long", "ValueError: xxx"),
        ("arguments", "OSError: <unlocked"),
        ("return", "a lock cannot be sent"),
    ],
)
def test_an_odd_exception_or_answer_fails_its_request_alone(simulated, how, said):
    pool = pool_of(simulated)

    with pytest.raises(ActorFailed) as raised:
        simulated.ask(pool, Fail(how=how))

    logged = "".join(each["error"] + each["traceback"] for each in simulated.logged("handler_failed"))
    assert len(logged) < 50_000
    assert simulated.ask(pool, Double(number=2)) == 4
    raised.match(said)


def test_a_refusal_keeps_its_class_past_a_balancer_that_does_not_know_it(monkeypatch):
    wire = TooLong.wire
    with monkeypatch.context() as at_the_balancer:
        at_the_balancer.delitem(Failure.by_wire, wire)
        at_the_balancer.delitem(globals(), "TooLong")  # a class is also found by its name in its module
        passed_on = Failure.from_wire(wire, "9 tokens: too many", "detail")

    arrived = Failure.from_wire(passed_on.wire, str(passed_on), passed_on.detail)

    assert (type(passed_on), type(arrived)) == (Refused, TooLong)
    assert (str(arrived), arrived.detail) == ("9 tokens: too many", "detail")
    assert str(Failure.from_wire(Refused.wire, "notes.txt: not found", "")) == "notes.txt: not found"


def test_one_long_task_holds_up_no_other(virtual):
    driver = virtual.add("driver", Driver, pool=pool_of(virtual, 2))

    assert virtual.ask(driver, Run(), timeout_s=60) == [*[1] * 12, 30]


def test_a_caller_that_gives_up_within_a_batch_disturbs_no_other(virtual):
    pool = pool_of(virtual)
    virtual.start_ask(pool, Embed(text="first"))
    virtual.run(0.5)

    gone, stays = (virtual.start_ask(pool, Embed(text="ab"), timeout_s=seconds) for seconds in (1, 5))

    assert stays.result().tolist() == virtual.ask(pool, Embed(text="cd")).tolist() == [2, 0]
    with pytest.raises(Failure):
        gone.result()


def test_steady_overload_is_refused_and_the_rest_is_answered_in_time(virtual):
    pool, asks, outcomes = pool_of(virtual, 2), [], []
    for _ in range(300):  # 30 a second, for workers that do 20
        asks.append(virtual.start_ask(pool, Work(seconds=0.1), timeout_s=2))
        virtual.run(1 / 30)

    for each in asks:
        try:
            outcomes.append(each.result())
        except Overloaded:
            outcomes.append(None)

    assert 190 < outcomes.count(0.1) < 230


def test_a_task_whose_time_is_over_is_named_and_frees_its_worker(virtual):
    pool = pool_of(virtual)

    with pytest.raises(AskTimeout, match=r"\.Work "):
        virtual.ask(pool, Work(seconds=20), timeout_s=10)

    assert virtual.ask(pool, Work(seconds=1)) == 1


def test_the_error_for_a_silent_worker_names_the_usual_cause():
    assert "needs in_thread" in str(lost("model", "model was silent for 5.5 s"))
    assert "in_thread" not in str(lost("model", "its connection has ended"))
