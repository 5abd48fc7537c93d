"""A step asks the nodes of its own topology."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from pathlib import Path

import pytest

from tests.nodes.gateway.serving import served
from tests.stateful.workflows import askers
from tests.stateful.workflows.askers import Add, Adding, Counter, Counters, DurableCounter, Go
from zactor import (
    Actor,
    ActorStopped,
    AskTimeout,
    Attempt,
    Cancelled,
    ConnectionLost,
    Failure,
    Message,
    OutcomeUnknown,
    Refused,
    RunParked,
    Stream,
    Workflow,
    on,
)
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.workflows.messages import RetryRun
from zactor.testing import Simulated

pytestmark = pytest.mark.costly


def result_of(stage, key, **fields):
    stage.start(f"runs:{key}", Go(**fields), 30)
    return stage.result(f"runs:{key}", 60)


def add_nodes(stage):
    stage.add("plain", Counter)
    stage.add("durable", DurableCounter)
    stage.add("entities", Counters, shards=1)
    stage.add("runs", Adding, shards=1)


def test_a_step_asks_each_sort_of_node_and_a_key_makes_its_attempts_count_once(simulated):
    simulated.allow_failures(ConnectionError, "runs")
    add_nodes(simulated)

    assert result_of(simulated, 1, node="plain", has_key=False) == 2
    assert result_of(simulated, 2, node="durable") == 1
    assert result_of(simulated, 3, node="entities:ada") == 1
    assert result_of(simulated, 4, node="entities:ada", has_key=False) == 3


@pytest.mark.parametrize(
    ("fields", "error", "text"),
    [
        ({"node": "durable", "count": -1}, Refused, "^no$"),
        ({"node": "plain"}, RunParked, "plain is not durable"),
        ({"node": "nobody", "has_key": False}, Failure, "nobody"),
        ({"node": "durable", "count": -1, "is_async": False}, Refused, "^no$"),
    ],
)
def test_the_step_gets_the_error_of_its_ask(virtual, fields, error, text):
    virtual.allow_failures("Add", "nobody")
    add_nodes(virtual)

    with pytest.raises(error, match=text):
        result_of(virtual, 1, **fields)


async def add_and_fail(attempt: Attempt) -> int:
    total = await attempt.ask_async("durable", Add(), 30, idempotency_key=attempt.key)
    if outages:
        raise outages.pop()
    return total


outages: list[Exception] = []


class Added(Message[None]):
    result: int


class AddingRun(Workflow):
    async def run(self, go: Go) -> int:
        return await self.step(add_and_fail, retries=go.count, pause_s=60)


class AddingActor(Actor, durable=True):
    @on
    def go(self, _: Go) -> None:
        self.step(add_and_fail, then=Added)

    @on
    def added(self, _: Added) -> None:
        pass


@pytest.mark.parametrize("hours", [23, 48])
@pytest.mark.parametrize("kind", [AddingRun, AddingActor])
def test_a_retry_applies_no_ask_again_whose_key_has_expired(virtual, kind, hours):
    virtual.allow_failures(ConnectionError)
    virtual.allow_failures(OutcomeUnknown)
    virtual.add("durable", DurableCounter)
    address, keeper = ("adder:1", "adder#0") if kind is AddingRun else ("adder", "adder")
    virtual.add("adder", kind, **({"shards": 1} if kind is AddingRun else {}))
    outages[:] = [ConnectionError()]
    virtual.tell(address, Go(node="", count=0))
    virtual.run(hours * 3600)

    (parked,) = virtual.ask(keeper, ListAside())
    virtual.ask(keeper, GiveBack(number=int(parked.id.replace("#", ":").partition(":")[2])))
    virtual.run(1)

    assert virtual.ask("durable", Add(count=0)) == 1
    assert ["keys of its asks have expired" in each.because for each in virtual.ask(keeper, ListAside())] == [True] * (
        hours > 24
    )
    if kind is AddingRun and hours > 24:
        virtual.ask(address, RetryRun(repeats_asks=True))
        assert virtual.result(address) == 2


class Importer:
    def __init__(self, attempt):
        self.attempt = attempt

    def store(self, row):
        time.sleep(1)
        return self.attempt.ask("durable", Add(), 30, idempotency_key=f"{self.attempt.key} {row}")


def by_a_helper(go, attempt: Attempt):
    began_s = time.monotonic()
    return [Importer(attempt).store(row) for row in range(3)], round(time.monotonic() - began_s)


async def by_a_thread(go, attempt: Attempt):
    return await asyncio.to_thread(by_a_helper, go, attempt)


def without_an_ask(go, attempt: Attempt):
    return threading.current_thread() is threading.main_thread()


def by_a_hidden_name(go, attempt: Attempt):
    return getattr(attempt, "ASK".lower())("durable", Add())


class Importing(Workflow):
    async def run(self, go: Go):
        return await self.step(globals()[go.node], go)


def importing(stage, function):
    stage.add("durable", DurableCounter)
    stage.add("runs", Importing, shards=1)
    stage.start("runs:1", Go(node=function.__name__), 30)


@pytest.mark.parametrize("function", [by_a_helper, by_a_thread])
def test_a_def_asks_in_simulated_time_and_a_kill_ends_its_thread(function):
    threads = set(threading.enumerate())
    traces = []
    for _ in range(2):
        with Simulated(1) as stage:
            importing(stage, function)
            stage.run(1.5)
            stage.kill("runs")
            assert set(threading.enumerate()) <= threads
            totals, seconds = stage.result("runs:1", 60)
            assert (totals, seconds) == ([1, 2, 3], 3)
            stage.start("runs:2", Go(node=function.__name__))
            stage.run(0.5)
            traces.append(stage.trace)
        assert set(threading.enumerate()) <= threads
    assert traces[0] == traces[1]


def test_only_a_step_that_names_ask_leaves_the_thread_of_the_test(virtual):
    importing(virtual, without_an_ask)
    assert virtual.result("runs:1")

    virtual.start("runs:2", Go(node="by_a_hidden_name"))
    with pytest.raises(RunParked, match="in virtual time, call it from the step's function"):
        virtual.result("runs:2")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("is_stopping", "answer", "raised"),
    [
        (True, ActorStopped, Cancelled),
        (True, AskTimeout, Cancelled),
        (True, ConnectionLost, Cancelled),
        (False, ActorStopped, ActorStopped),
        (True, Refused, Refused),
    ],
)
def test_a_stop_that_takes_the_asked_node_away_is_no_failure_of_the_step(is_async, is_stopping, answer, raised):
    attempt = Attempt(is_stopping=is_stopping)
    attempt._asker = lambda ask: ask.settle(None, answer("away"))

    with pytest.raises(raised):
        asyncio.run(attempt.ask_async("plain", Add())) if is_async else attempt.ask("plain", Add())


def test_an_attempt_of_a_test_has_no_topology():
    with pytest.raises(RuntimeError, match="cannot ask nodes"):
        Attempt().ask("plain", Add())


@pytest.mark.extra
@pytest.mark.live
def test_a_thread_and_a_coroutine_ask_over_real_sockets():
    kinds = {"durable": "DurableCounter", "entities": "Counters", "runs": "Adding"}
    with served({node: {"kind": f"./askers.py:{kind}"} for node, kind in kinds.items()}, Path(askers.__file__)) as shop:
        cases = (("durable", "false", "1"), ("entities:ada", "false", "1"), ("entities:ada", "true", "2"))
        for key, (node, is_async, total) in enumerate(cases):
            shop.zactor(f"workflow start runs:{key} Go node={node} is_async={is_async}")
            assert shop.zactor(f"workflow result runs:{key} --timeout 60s") == total
        assert "differs" not in shop.zactor("replay runs:0") + shop.zactor("replay durable")


class Keep(Message[list[int]], idempotent=True):
    numbers: list[int]
    takes_s: float = 0.0


class Numbers(Stream[int]):
    pass


class Keeper(Actor):
    @on
    async def keep(self, message: Keep) -> list[int]:
        await self.sleep(message.takes_s)
        return message.numbers


async def changes_its_message(go, attempt: Attempt):
    numbers = [1]
    asking = asyncio.ensure_future(attempt.ask_async("keeper", Keep(numbers=numbers, takes_s=1)))
    await asyncio.sleep(0)
    numbers.append(2)
    return await asking


async def has_a_key_for_a_plain_actor(go, attempt: Attempt):
    return await attempt.ask_async("keeper", Keep(numbers=[1]), idempotency_key=attempt.key)


async def gives_up_an_ask(go, attempt: Attempt):
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(attempt.ask_async("keeper", Keep(numbers=[2], takes_s=2)), 1)
    return await attempt.ask_async("keeper", Keep(numbers=[1], takes_s=2))


def waits_too_long(go, attempt: Attempt):
    began_s = time.monotonic()
    with pytest.raises(AskTimeout):
        attempt.ask("keeper", Keep(numbers=[], takes_s=3), 1)
    return [round(time.monotonic() - began_s)]


def waits_between_asks(go, attempt: Attempt):
    began_s = time.monotonic()
    attempt.ask("keeper", Keep(numbers=[]))
    attempt.wait(1)
    attempt.ask("keeper", Keep(numbers=[]))
    return [round(time.monotonic() - began_s)]


async def would_block_the_loop(go, attempt: Attempt):
    with pytest.raises(RuntimeError, match="ask_async"):
        attempt.ask("keeper", Keep(numbers=[]))
    return [1]


async def has_a_key_for_nobody(go, attempt: Attempt):
    with pytest.raises(Failure, match="nobody"):
        await attempt.ask_async("nobody", Add(), idempotency_key=attempt.key)
    return [1]


@pytest.mark.parametrize(
    "function",
    [
        changes_its_message,
        has_a_key_for_a_plain_actor,
        gives_up_an_ask,
        waits_too_long,
        waits_between_asks,
        would_block_the_loop,
        has_a_key_for_nobody,
    ],
)
def test_an_ask_has_its_own_message_and_time_and_the_step_goes_on_after_its_error(simulated, function):
    simulated.add("keeper", Keeper, process="runs")
    importing(simulated, function)

    assert simulated.result("runs:1", 30) == [1]


@pytest.mark.parametrize(("node", "message"), [(17, Add()), ("plain", Add), ("plain", Numbers())])
def test_an_ask_takes_a_name_and_a_message_that_is_no_stream(node, message):
    with pytest.raises(TypeError, match=r"takes a target .* and a Message"):
        Attempt().ask(node, message)
