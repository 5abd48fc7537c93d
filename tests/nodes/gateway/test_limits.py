"""The bounds of a gateway, without sockets: the memory of bodies, the form of requests, and replicas that are gone."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from nodes.gateway.catalog import ReplicaQueries
from nodes.gateway.errors import GatewayError
from nodes.gateway.http.requests import HELD_BYTES_MAX, SLOW_BYTES_MAX, SLOW_MAX, SMALL_BYTES, MemoryBudget, WebRequest
from nodes.gateway.zeromq.protocol import ZeroMQRequest, parse
from zactor import Message
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Refused


def request_of(budget: MemoryBudget, size: int = 0) -> WebRequest:
    exchange: Any = SimpleNamespace(whole_body=lambda: bytes(size))
    request = WebRequest(exchange, {}, {}, budget)
    request.task = SimpleNamespace(cancel=bool)
    return request


def ended(requests: list[WebRequest]) -> list[int]:
    return [index for index, each in enumerate(requests) if each.ended is not None]


# --- memory
def test_slow_bodies_beyond_their_bytes_end_the_oldest_but_never_the_only_one() -> None:
    budget = MemoryBudget()
    requests = [request_of(budget) for _ in range(4)]
    for index, size in ((0, 1), (1, 1), (2, SLOW_BYTES_MAX - 3), (0, 1)):
        budget.add_slow(requests[index], size)
    assert ended(requests) == []

    budget.add_slow(requests[2], 2)
    assert ended(requests) == [0]
    budget.add_slow(requests[2], SLOW_BYTES_MAX)
    assert ended(requests) == [0, 1]
    budget.remove_slow(requests[2])
    budget.add_slow(requests[3], SLOW_BYTES_MAX)
    budget.add_slow(request_of(budget), 0)
    assert ended(requests) == [0, 1]


def test_too_many_slow_bodies_end_the_oldest_with_503() -> None:
    budget = MemoryBudget()
    requests = [request_of(budget) for _ in range(SLOW_MAX + 1)]

    for request in requests:
        budget.add_slow(request, 0)

    assert (ended(requests), requests[0].ended.status) == ([0], 503)


def test_a_gateway_that_is_full_of_bodies_takes_only_small_ones() -> None:
    budget = MemoryBudget()
    budget.held_bytes = HELD_BYTES_MAX - SMALL_BYTES - 1

    async def main() -> None:
        await request_of(budget, SMALL_BYTES + 1).body()
        with pytest.raises(GatewayError, match="memory"):
            await request_of(budget, SMALL_BYTES + 1).body()
        await request_of(budget, SMALL_BYTES).body()

    asyncio.run(main())
    assert budget.held_bytes == HELD_BYTES_MAX + SMALL_BYTES


# --- requests of ZeroMQ
@pytest.mark.parametrize(
    "value",
    [
        ["shop"],
        ["shop", "Add", {}, {}, {}],
        [b"shop", "Add"],
        ["shop", b"Add"],
        ["shop", "Add", [1]],
        ["shop", "Add", {}, "key"],
        ["shop", "Add", {}, {"idempotency_key": 7}],
        ["shop", "Add", {}, {"wait": 0}],
        "cancelled",
    ],
    ids=str,
)
def test_no_part_of_a_malformed_request_is_ignored(value: object) -> None:
    with pytest.raises(GatewayError) as caught:
        parse(msgpack.packb(value))

    assert caught.value.status == 400


def test_the_options_of_a_request_reach_the_gateway() -> None:
    body = msgpack.packb(["shop", "Add", [], {"idempotency_key": "k", "wait": False}])

    assert parse(body) == ZeroMQRequest("shop", "Add", {}, "k", waits=False)


# --- replicas
class Query(Message[str]):
    node: str = ""


class Replicas:
    """A gateway's client with three replicas, which answer with their names unless they have a failure."""

    def __init__(self) -> None:
        nodes = dict.fromkeys(("shop/0", "shop/1", "shop/2", "other"), "process")
        self.book = SimpleNamespace(nodes=nodes, stopped=set(), processes={"process": SimpleNamespace(endpoint="x")})
        self.failures: dict[str, Exception] = {}
        self.asked: list[str] = []
        self._queries = ReplicaQueries(self)

    async def ask_kernel(self, name: str, query: Query, _timeout_s: float) -> str:
        self.asked.append(query.node)
        if name in self.failures:
            raise self.failures[name]
        return name

    def ask(self) -> str:
        return asyncio.run(self._queries.ask(["shop"], Query(), 3600.0))


def test_the_running_replicas_take_turns() -> None:
    replicas = Replicas()
    replicas.book.stopped.add("shop/1")

    assert [replicas.ask() for _ in range(4)] == replicas.asked == ["shop/0", "shop/2"] * 2


@pytest.mark.parametrize("kind", [ActorStopped, ConnectionLost, AskTimeout])
def test_a_query_fails_only_when_all_replicas_are_gone(kind: type[Exception]) -> None:
    replicas = Replicas()
    replicas.failures = {"shop/0": kind("gone"), "shop/1": kind("gone")}
    assert replicas.ask() == "shop/2"

    replicas.failures["shop/2"] = kind("gone")

    with pytest.raises(kind):
        replicas.ask()
    assert sorted(replicas.asked) == sorted(["shop/0", "shop/1", "shop/2"] * 2)


def test_the_refusal_of_a_replica_is_the_answer() -> None:
    replicas = Replicas()
    replicas.failures["shop/0"] = Refused("no")

    with pytest.raises(Refused):
        replicas.ask()
    assert replicas.asked == ["shop/0"]
