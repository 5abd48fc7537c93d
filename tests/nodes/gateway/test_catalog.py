"""A gateway's routes follow its nodes, and each request goes the way that its node needs. In virtual time."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from nodes.gateway.catalog import AGAIN_S, DESCRIBE_S
from nodes.gateway.errors import EVENTS_MAX, GatewayError, RefusalLog
from nodes.gateway.exposure import Exposure
from nodes.gateway.service import GatewayService
from tests.launchers.virtual_runs import virtual
from tests.nodes.gateway.test_former_names import handling
from zactor import Actor, Message, on
from zactor.errors import ActorStopped
from zactor.kernel.connections.rights import Rights
from zactor.kernel.contracts.describe import contract_of
from zactor.kernel.contracts.model import Acceptance, GetContract, NodeContract, WireValue
from zactor.servers.running import ServerReport

SHOP = handling(Add="shop.Add")
ADD = SHOP.handled["Add"]


class Note(Message[int]):
    amount: str


class Notes(Actor):
    @on
    def note(self, message: Note) -> int:
        return len(message.amount)


def shop_with(**changes: Any) -> NodeContract:
    return replace(SHOP, handled={"Add": replace(ADD, **changes)})


def pool_of(*workers: str) -> NodeContract:
    return replace(handling(*workers, Status="balancer.Status", Drain="balancer.Drain"), passes_on=True)


class Nodes:
    """A gateway's client. A node whose contract is None is away. `calls` has what was sent, without the message."""

    def __init__(self, contracts: dict[str, Any]) -> None:
        self.contracts = contracts
        self.delays_s: dict[str, float] = {}
        self.calls: list[tuple[Any, ...]] = []
        self.checks: list[Any] = []
        self.last_id = 0
        processes = {"main": SimpleNamespace(endpoint="ipc")}
        nodes = dict.fromkeys(contracts, "main")
        self.book = SimpleNamespace(nodes=nodes, processes=processes, stopped={}, sharded={}, durable=())
        self.set_independent = id

    def on_book(self, callback: Any) -> None:
        self.announce = callback

    def names(self, node: str) -> list[str]:
        return [name for name in self.book.nodes if name.partition("/")[0] == node]

    async def ask_kernel(self, node: str, query: Any, _timeout_s: float) -> Any:
        contract = self.contracts[node]
        await asyncio.sleep(self.delays_s.get(node, 0))
        if contract is None:
            raise ActorStopped(node)
        if isinstance(query, GetContract):
            return contract
        self.checks.append(query)
        return Acceptance(WireValue(b"\x91\x01", (), None))

    def _send(self, *call: Any) -> Any:
        self.calls.append(call)
        return asyncio.sleep(0)

    def ask(self, node: str, _message: Any, _timeout_s: float) -> Any:
        return self._send("ask", node)

    def ask_once(self, node: str, _message: Any, _timeout_s: float, *key: Any) -> Any:
        return self._send("once", node, *key)

    def offer(self, node: str, _message: Any, _timeout_s: float) -> Any:
        return self._send("offer", node)

    def send(self, node: str, _message: Any, _timeout_s: float) -> Any:
        return self._send("send", node)

    def taken(self, process: str, _timeout_s: float) -> Any:
        return self._send("taken", process)


@contextlib.asynccontextmanager
async def serving(contracts: dict[str, Any], *linked: str, expose: str = "*.*") -> AsyncIterator[tuple[Any, Any]]:
    nodes: Any = Nodes(contracts)
    service = GatewayService(nodes, linked or list(contracts), Exposure(expose), 1.0, ServerReport())
    with service.following():
        await service.catalog.settled()
        yield service, nodes


async def error_of(request: Any) -> GatewayError:
    with pytest.raises(GatewayError) as raised:
        await request
    return raised.value


# --- routes
@virtual
async def test_routes_follow_new_code_and_links_and_outlast_a_node_that_is_away() -> None:
    async with serving({"shop": SHOP, "bank": SHOP}, "shop") as (service, nodes):

        async def routes_with(contract: NodeContract | None) -> list[tuple[str, str]]:
            nodes.contracts["shop"] = contract
            nodes.announce()
            await service.catalog.settled()
            return list(service.catalog.routes)

        assert await routes_with(None) == [("shop", "Add")]
        assert await routes_with(handling(Pay="shop.Pay")) == [("shop", "Pay")]
        service.report.relink(["bank"])
        await service.route("bank", "Add")
        assert service.known_route("shop", "Pay") is None


@virtual
async def test_a_request_waits_for_the_newest_code_although_an_older_description_was_on_its_way() -> None:
    async with serving({"shop": SHOP}) as (service, nodes):
        nodes.delays_s["shop"] = 0.5
        nodes.announce()
        await asyncio.sleep(0.1)
        nodes.contracts["shop"] = handling(Pay="shop.Pay")
        nodes.announce()

        assert (await service.route("shop", "Pay")).name == "Pay"


@virtual
async def test_a_node_that_has_not_answered_is_unavailable_and_is_asked_again_without_a_new_book() -> None:
    async with serving({"shop": None, "bank": SHOP}, expose="*.Add") as (service, nodes):
        assert [(await error_of(service.route("shop", name))).status for name in ("Add", "Pay")] == [503, 404]
        await asyncio.sleep(3 * AGAIN_S)
        nodes.contracts["shop"] = SHOP
        await asyncio.sleep(2 * AGAIN_S)

        assert service.known_route("shop", "Add") is not None


@virtual
async def test_a_slow_node_keeps_back_no_route_of_another() -> None:
    async with serving({"shop": SHOP, "bank": SHOP}) as (service, nodes):
        nodes.delays_s["bank"] = DESCRIBE_S
        nodes.contracts["shop"] = handling(Pay="shop.Pay")
        nodes.announce()
        await asyncio.sleep(0.1)

        assert service.known_route("shop", "Pay") is not None


@virtual
async def test_a_pool_gets_the_messages_of_a_late_worker_and_keeps_them_without_workers() -> None:
    async with serving({"pool": pool_of(), "worker/0": SHOP}, "pool") as (service, nodes):
        nodes.announce()
        await service.catalog.settled()
        for pool in (pool_of("worker/0"), pool_of()):  # the pool gets its links after the gateway has got the book
            nodes.contracts["pool"] = pool
            await asyncio.sleep(2 * AGAIN_S)
            assert list(service.catalog.routes) == [("pool", "Add")]
            nodes.announce()


@pytest.mark.parametrize(("expose", "names"), [("pool.*", {"Add"}), ("pool.Status, pool.Drain", {"Status"})])
@virtual
async def test_of_a_balancers_own_messages_only_status_is_served_and_only_by_its_name(expose, names) -> None:
    async with serving({"pool": pool_of("worker"), "worker": SHOP}, "pool", expose=expose) as (service, _):
        assert {name for _, name in service.catalog.routes} == names


@virtual
async def test_the_nearest_node_has_a_message_and_only_nodes_with_the_same_class_check_it() -> None:
    contracts = {"front": handling("a", "b", "c", Add="shop.Add"), "a": shop_with(wire="a.Add"), "b": SHOP, "c": None}
    async with serving(contracts, "front") as (service, _):
        route = await service.route("front", "Add")

        assert (route.kind_at, service.catalog.nodes_with_class(route)) == ("front", ["front", "b"])


@pytest.mark.parametrize(("linked", "whole"), [(["shop/0"], []), (["shop/0", "shop/1"], ["shop"])])
@virtual
async def test_a_subscription_reaches_only_linked_replicas_and_exposed_messages(linked, whole) -> None:
    shop = replace(SHOP, published={"Sold": ADD, "Audited": ADD})
    async with serving({"shop/0": shop, "shop/1": shop}, *linked, expose="shop.Sold") as (service, _):
        assert set(service.catalog.topics) == {(each, "Sold") for each in linked + whole}
        assert (await error_of(service.route("shop/0:key", "Sold", "watch"))).status == 400
        assert (await error_of(service.route("shop/0", "Sold"))).status == 404


@pytest.mark.parametrize(
    ("up", "missing"),
    [(["pool", "b/1", "shop"], []), (["pool", "shop"], ["pool"]), (["a", "b/1"], ["pool", "shop"])],
)
@virtual
async def test_a_gateway_is_ready_when_each_node_has_answered_and_each_pool_has_a_worker(up, missing) -> None:
    contracts = {"pool": pool_of("a", "b/1"), "a": SHOP, "b/1": SHOP, "shop": SHOP, "silent": None}
    async with serving(contracts, "pool", "shop", "silent") as (service, _):
        assert service.catalog.not_ready([*up, "silent"]) == [*missing, "silent"]


@virtual
async def test_a_hint_names_no_node_beyond_the_rights_of_its_caller() -> None:
    async with serving({"shop": SHOP, "shop2": handling(Refund="shop.Refund")}) as (service, _):
        for rights in (None, Rights("page", nodes=("shop",))):
            error = await error_of(service.route("shop", "Refund", "ask", rights))
            assert ("shop2" in str(error)) == (rights is None)


@virtual
async def test_only_a_keyed_node_takes_a_key_and_each_request_keeps_its_own() -> None:
    async with serving({"shop": SHOP, "carts": SHOP}) as (service, nodes):
        nodes.book.sharded["carts"] = True
        routes = [service.known_route("carts:ada", "Add"), await service.route("carts:b:c", "Add")]

        assert [each.address for each in routes] == ["carts:ada", "carts:b:c"]
        for address in ("shop:ada", "carts", "carts:"):
            assert (await error_of(service.route(address, "Add"))).status == 400
            with pytest.raises(GatewayError):
                service.known_route(address, "Add")


@virtual
async def test_a_body_is_checked_by_the_newest_fields_of_its_own_node() -> None:
    notes = contract_of(Notes, lambda _message: ("#00000000", b"")).handled["Note"]
    async with serving({"shop": SHOP, "notes": SHOP}) as (service, nodes):
        nodes.contracts["notes"] = shop_with(fields=notes.fields)
        nodes.announce()
        await service.catalog.settled()

        for node, right, wrong in (("shop", 1, "a"), ("notes", "a", 1)):
            route = await service.route(node, "Add")
            message = await service.message(route, {"amount": right}, "plain")
            assert msgspec.msgpack.decode(message.body) == [right]
            assert (await error_of(service.message(route, {"amount": wrong}, "plain"))).status == 422


# --- requests
ONCE = ("k", "ada", b"body")


@pytest.mark.parametrize(
    ("address", "key", "calls"),
    [
        ("plain", None, [("send", "plain"), ("taken", "main")]),
        ("plain", "k", [("once", "plain", *ONCE)]),
        ("idempotent", "k", [("send", "idempotent"), ("taken", "main")]),
        ("durable", None, [("ask", "durable")]),
        ("durable", "k", [("once", "durable", *ONCE)]),
        ("carts:7", None, [("ask", "carts:7")]),
        ("carts:7", "k", [("once", "carts:7", *ONCE)]),
        ("pool", None, [("offer", "pool")]),
        ("proxy", None, [("send", "proxy"), ("taken", "main")]),
    ],
)
@virtual
async def test_a_tell_is_confirmed_by_a_commit_or_a_pool_or_else_by_its_process(address, key, calls) -> None:
    contracts = dict.fromkeys(("plain", "durable", "carts"), SHOP) | {"idempotent": shop_with(is_idempotent=True)}
    async with serving(contracts | {"pool": pool_of("plain"), "proxy": handling("plain")}) as (service, nodes):
        nodes.book.sharded["carts"] = True
        nodes.book.durable = ("durable",)
        route = await service.route(address, "Add")

        await service.tell(route, await service.message(route, b'{"amount": 1}', "json"), key, "ada", b"body")[1]

        assert nodes.calls == calls


@virtual
async def test_nothing_is_sent_to_a_stopped_node_but_one_running_replica_serves_entities() -> None:
    async with serving(dict.fromkeys(("shop", "carts/0", "carts/1"), SHOP), "shop", "carts") as (service, nodes):
        nodes.book.sharded["carts"] = True
        nodes.book.stopped = {"shop": "", "carts/0": ""}
        shop, cart = await service.route("shop", "Add"), await service.route("carts:7", "Add")
        message = await service.message(shop, {"amount": 1}, "plain")
        await service.ask(cart, message)[1]

        nodes.book.stopped["carts/1"] = ""
        for send in (service.ask, service.tell, service.stream):
            for route in (shop, cart):
                with pytest.raises(GatewayError, match="is stopped"):
                    send(route, message)
        assert nodes.calls == [("ask", "carts:7")]


@virtual
async def test_a_body_with_a_secret_goes_to_its_node_as_a_secret() -> None:
    body = '{"amount": "sésame"}'.encode()
    async with serving({"shop": shop_with(has_plain_fields=False, holds_secret=True)}) as (service, nodes):
        await service.message(await service.route("shop", "Add"), body, "json")

        assert [(each.content, each.secret.reveal().encode("latin-1")) for each in nodes.checks] == [(b"", body)]


@pytest.mark.parametrize(
    ("durable", "away_s", "is_checked"), [("shop", 0.5, True), ("shop", 2, False), ("", 0.5, False)]
)
@virtual
async def test_the_check_of_a_body_waits_for_the_restart_of_a_durable_node_in_time(durable, away_s, is_checked) -> None:
    async with serving({"shop": shop_with(has_plain_fields=False)}) as (service, nodes):
        nodes.book.durable = (durable,)
        nodes.contracts["shop"] = None
        asyncio.get_running_loop().call_later(away_s, nodes.contracts.update, {"shop": SHOP})

        check = service.message(await service.route("shop", "Add"), b"{}", "json")

        assert (await check).name == "shop.Add" if is_checked else (await error_of(check)).status == 503


@virtual
async def test_each_second_has_room_for_the_same_number_of_logged_refusals() -> None:
    log = RefusalLog()
    for _ in range(2):
        assert sum(log.count_refusal() for _ in range(2 * EVENTS_MAX)) == EVENTS_MAX
        await asyncio.sleep(1.5)


@virtual
async def test_a_pool_serves_no_name_that_means_other_messages_to_its_workers() -> None:
    pool = NodeContract({}, {}, {}, passes_on=True, behind=("north", "south"))
    contracts = {"pool": pool, "north": SHOP, "south": shop_with(wire="south.Add")}
    async with serving(contracts, "pool") as (service, _):
        assert "it may mean shop.Add or south.Add" in str(await error_of(service.route("pool", "Add")))
