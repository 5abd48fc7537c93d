"""A step asks the nodes of its own topology."""

from __future__ import annotations

import pytest

from zactor import Actor, Attempt, Failure, Message, Ref, Refused, RunParked, Workflow, on


class Add(Message[int]):
    count: int = 1


class Go(Message[None]):
    node: str
    is_async: bool = True
    count: int = 1
    has_key: bool = True


class Counter(Actor):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        if message.count < 0:
            raise Refused("no")
        self.total += message.count
        return self.total


class DurableCounter(Counter, durable=True):
    pass


class Counters(Counter, durable=True, keyed=True):
    pass


def add(go: Go, attempt: Attempt) -> int:
    return _second_time(attempt, attempt.ask(go.node, Add(count=go.count), 30, idempotency_key=attempt.key))


async def add_async(go: Go, attempt: Attempt) -> int:
    key = attempt.key if go.has_key else None
    return _second_time(attempt, await attempt.ask_async(Ref(go.node), Add(count=go.count), 30, idempotency_key=key))


def _second_time(attempt: Attempt, total: int) -> int:
    if attempt.number == 1:
        raise ConnectionError("after the ask")
    return total


class Adding(Workflow):
    async def run(self, go: Go) -> int:
        return await self.step(add_async if go.is_async else add, go, retries=1, pause_s=0.01)


def result_of(stage, key, **fields):
    stage.start(f"runs:{key}", Go(**fields), 30)
    return stage.result(f"runs:{key}", 60)


def add_nodes(stage):
    stage.add("plain", Counter)
    stage.add("durable", DurableCounter)
    stage.add("entities", Counters, shards=1)
    stage.add("runs", Adding, shards=1)


def test_a_step_asks_each_sort_of_node_and_a_key_makes_its_attempts_count_once(simulated):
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
        ({"node": "durable", "is_async": False}, RunParked, "await attempt.ask_async"),
    ],
)
def test_the_step_gets_the_error_of_its_ask(virtual, fields, error, text):
    add_nodes(virtual)

    with pytest.raises(error, match=text):
        result_of(virtual, 1, **fields)


def test_an_attempt_of_a_test_has_no_topology():
    with pytest.raises(RuntimeError, match="belongs to no topology"):
        Attempt().ask("plain", Add())


@pytest.mark.extra
@pytest.mark.live
def test_a_thread_and_a_coroutine_ask_over_real_sockets(live):
    add_nodes(live)

    assert result_of(live, 1, node="durable", is_async=False) == 1
    assert result_of(live, 2, node="entities:ada", is_async=False) == 1
    assert result_of(live, 3, node="entities:ada") == 2
