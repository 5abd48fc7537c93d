"""A message that has kept its wire name is served by that name, too, and that opens nothing else. Without sockets."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from nodes.gateway.exposure import Exposure
from nodes.gateway.http.openapi import document
from nodes.gateway.service import GatewayService
from zactor import Message
from zactor.actor import Actor, on
from zactor.kernel.contracts.describe import contract_of
from zactor.kernel.contracts.model import NodeContract


class Add(Message[int]):
    amount: int


class Counter(Actor):
    @on
    def add(self, message: Add) -> int:
        return message.amount


def handling(*behind: str, **wires: str) -> NodeContract:
    """Return the contract of a node whose messages have these names and wire names."""
    add = contract_of(Counter, lambda _message: ("#00000000", b"")).handled["Add"]
    handled = {name: msgspec.structs.replace(add, name=name, wire=wire) for name, wire in wires.items()}
    return NodeContract(handled, {}, {}, passes_on=bool(behind), behind=behind)


def service_of(expose: str, **contracts: NodeContract) -> GatewayService:
    """Return a service that is linked to the node `shop`, and has the routes of these contracts."""

    async def ask_kernel(node: str, _query: Any, _timeout_s: float) -> NodeContract:
        return contracts[node]

    async def settle() -> None:
        with service.following():
            await service.catalog.settled()

    nodes = dict.fromkeys(contracts, "main")
    book = SimpleNamespace(nodes=nodes, stopped=nodes, sharded={}, durable=())
    client: Any = SimpleNamespace(book=book, on_book=id, set_independent=id, ask_kernel=ask_kernel, gateway_name="api")
    service = GatewayService(client, ["shop"], Exposure(expose), 1.0, SimpleNamespace())  # type: ignore[arg-type]
    asyncio.run(settle())
    return service


def served(service: GatewayService) -> dict[str, str]:
    return {name: route.name for (_, name), route in service.catalog.routes.items()}


@pytest.mark.parametrize(
    ("expose", "wires", "routes"),
    [
        ("shop.*", {"add": "counter.Add"}, {"add": "add", "Add": "add"}),
        ("shop.Add", {"add": "counter.Add"}, {"Add": "add"}),
        ("shop.add", {"add": "counter.Add"}, {"add": "add"}),
        ("shop.*", {"add": "old.Add", "Add": "new.Other"}, {"add": "add", "Add": "Add", "Other": "Add"}),
        ("shop.*", {"one": "a.Add", "two": "b.Add"}, {"one": "one", "two": "two", "Add": "one"}),
        ("shop.Erase", {"Purge": "zactor.entity.Erase"}, {}),
        ("shop.Drain", {"DrainWorker": "balancer.Drain"}, {}),
        ("shop.Reset", {"_Reset": "counter.Reset"}, {}),
        ("shop.Reset, shop._Reset", {"_Reset": "counter.Reset"}, {"_Reset": "_Reset", "Reset": "_Reset"}),
    ],
)
def test_a_former_name_is_served_if_it_is_exposed_and_free_and_of_a_public_message_of_a_user(expose, wires, routes):
    assert served(service_of(expose, shop=handling(**wires))) == routes


def test_a_former_name_takes_no_route_from_a_worker_and_none_that_is_kept_for_operators():
    pool = handling("worker", Drain="balancer.Drain", add="counter.Add", drain="pool.Drain")

    service = service_of("shop.*", shop=pool, worker=handling(Add="worker.Add"))

    assert served(service) == {"Add": "Add", "add": "add", "drain": "drain"}


def test_the_document_and_the_metrics_have_only_the_present_name():
    service = service_of("shop.*", shop=handling(add="counter.Add"))

    assert list(document(service, None)["paths"]) == ["/v1/shop/add"]
    assert {route.to("shop:ada").label for route in service.catalog.routes.values()} == {"shop/add"}
