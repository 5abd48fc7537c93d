"""Entities as users reach them in running processes: by clients, commands and gateways. All share one topology."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import msgpack
import pytest
import zmq

from tests.cli.transcript import forking
from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import Served, gateway, served
from tests.stateful.entities.carts import KEYS, Add, AddSoon, Forget, Items, Remind, Whose
from zactor import AsyncClient, Client, Forbidden, IdempotencyKeyReused, OutcomeUnknown, UserError
from zactor.stateful.entities import client as entities
from zactor.stateful.entities.copies import RecoverShards
from zactor.stateful.entities.messages import EraseEntity

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("carts.py")
EXPOSED = ("carts.*", "ledger.*", "front.Order")
NODES = {
    "carts": {"kind": "./carts.py:Cart", "replicas": 2, "shards": 3, "active": 4},
    "ledger": {"kind": "./carts.py:Ledger", "copies": 3},
    "front": {"kind": "./carts.py:Front", "links": {"carts": "carts"}},
    "api": gateway(*EXPOSED, tokens=False),
    "plain": gateway(*EXPOSED, listen="tcp://127.0.0.1:*", keys=False) | {"kind": "gateway.zeromq"},
}
PROCESSES = {"one": {"nodes": ["carts/0", "ledger/0", "ledger/2"]}, "two": {"nodes": ["carts/1", "ledger/1", "front"]}}


@pytest.fixture(scope="module")
def shop() -> Iterator[Served]:
    with (
        served(NODES, FILE, processes=PROCESSES, hosts={"a": {"address": "127.0.0.1"}}) as running,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("XDG_RUNTIME_DIR", running.place.environment["XDG_RUNTIME_DIR"])
        yield running


@pytest.fixture(scope="module")
def client(shop: Served) -> Iterator[Client]:
    with Client("served") as joined:
        joined.ask("carts:first", Items(), PATIENCE_S)
        yield joined


@pytest.fixture(scope="module")
def http(shop: Served) -> Iterator[httpx.Client]:
    with shop.connect() as connected:
        yield connected


def refusal(shop: Served, line: str) -> str:
    done = shop.place.run(f"zactor {line}")
    assert done.code in (1, 2), done
    return done.err


def rows(shop: Served, line: str) -> list[dict[str, Any]]:
    return [json.loads(each) for each in shop.zactor(f"{line} --json").splitlines()]


# --- clients
def test_any_text_is_a_key_and_keys_are_listed_sorted_in_pages(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(entities, "PAGE", 2)
    keys = [f"l{key}"[:100] for key in KEYS]
    for key in keys:
        assert client.ask(client.ref("carts")[key], Add(item=key), PATIENCE_S) == 1

    assert client.ask("carts:l-unknown", Items()) == []
    assert list(client.keys("carts", prefix="l")) == sorted(keys)
    assert list(client.keys("carts", prefix="l", after="lada")) == [key for key in sorted(keys) if key > "lada"]


@pytest.mark.parametrize(
    ("address", "says"),
    [
        ("carts", "carts is keyed, so a message needs a key: write carts:KEY"),
        ("carts:", "the key of an entity of carts is empty"),
        ("carts:" + "é" * 101, "has 202 bytes, and at most 200 are allowed"),
        ("carts:\udce9", "is no valid Unicode"),
        ("front:ada", "front is not keyed"),
        ("ledger:ada", "ledger is not keyed"),
        ("cart:ada", "there is no node 'cart'. Did you mean 'carts'?"),
    ],
)
def test_a_wrong_address_is_refused_before_anything_is_sent(client: Client, address: str, says: str) -> None:
    for call in (client.ask, client.send, lambda name, message: list(client.map(name, [message]))):
        with pytest.raises(UserError, match=says):
            call(address, Add(item="tea"))


def test_an_entity_cannot_be_watched_and_a_plain_node_has_no_keys(client: Client) -> None:
    for name in ("carts:ada", "carts"):
        with pytest.raises(UserError, match=r"watch the node's processes instead: \w+/0, "):
            client.watch(name)
    with pytest.raises(UserError, match="the keyed nodes are: carts"):
        client.keys("ledger")


@pytest.mark.parametrize("address", ["carts:once", "ledger"])
def test_an_idempotency_key_gives_the_first_answer(client: Client, address: str) -> None:
    first = client.ask(address, Add(item="tea"), PATIENCE_S, idempotency_key="k")

    assert client.ask(address, Add(item="tea"), idempotency_key="k") == first
    with pytest.raises(IdempotencyKeyReused):
        client.ask(address, Add(item="jam"), idempotency_key="k")
    assert client.ask("carts:other", Add(item="jam"), idempotency_key="k") == 1
    assert list(client.map(address, [Add(item="x")] * 3)) == [first + 1, first + 2, first + 3]


def test_close_delivers_the_tells_that_wait(shop: Served, client: Client) -> None:
    async def send() -> list[str]:
        async with AsyncClient("served") as other:
            for number in range(200):
                await other.send("carts:told", Add(item=str(number)))
        async with AsyncClient("served") as other:
            return [key async for key in other.keys("carts", prefix="told")]

    assert asyncio.run(send()) == ["told"]
    assert client.ask("carts:told", Items()) == [str(number) for number in range(200)]


@pytest.mark.extra
def test_a_key_file_for_a_node_covers_its_entities(shop: Served, client: Client) -> None:
    shop.zactor("key new reader --node carts --may ask")
    path = shop.place.folder / "reader.key"

    with Client(path) as keyed:
        assert keyed.ask("carts:a/b:c", Whose(), PATIENCE_S) == "a/b:c"
        assert keyed.ask("carts:keyed", Add(item="tea"), idempotency_key="k") == 1
        assert list(keyed.keys("carts", prefix="keyed")) == ["keyed"]
        with pytest.raises(Forbidden):
            keyed.send("carts:ada", Forget())
        for name, message in {"ledger": Items(), "carts:keyed": EraseEntity(), "carts/0": RecoverShards()}.items():
            with pytest.raises(Forbidden):
                keyed.ask(name, message)


# --- gateways
def test_http_reaches_each_key_by_its_encoded_path(http: httpx.Client) -> None:
    for key in KEYS:
        assert http.post(f"/v1/carts:{quote(key, safe='')}/Whose").json() == key
    for path, key in {"carts:a/b": "a/b", "carts%3Aada": "ada", "carts:a+b": "a+b", "carts:%2541": "%41"}.items():
        assert http.post(f"/v1/{path}/Whose").json() == key
    assert http.post("/v1/carts:ada/Whose?x=/Whose").json() == "ada"
    assert http.get("/ready").status_code == 200


@pytest.mark.parametrize(
    ("path", "status", "says"),
    [
        ("carts/Whose", 400, "write carts:KEY"),
        ("carts:/Whose", 400, "is empty"),
        (f"carts:{'a' * 201}/Whose", 400, "at most 200"),
        ("carts:%FF/Whose", 400, "a key must be UTF-8"),
        ("ledger:ada/Items", 400, "ledger is not keyed"),
        ("front:ada/Order", 400, "front is not keyed"),
        ("carts:ada%2FWhose", 404, "/v1/NODE/Message"),
        ("carts/ada/Whose", 404, "Did you mean 'carts:KEY/Whose'?"),
        ("carts/0/Whose", 404, "does not serve"),
        ("carts%230/Whose", 404, "does not serve"),
        ("carts:ada/EraseEntity", 404, "does not serve"),
    ],
)
def test_http_names_what_is_wrong_with_an_address(http: httpx.Client, path: str, status: int, says: str) -> None:
    answer = http.post(f"/v1/{path}")

    assert (answer.status_code, says in answer.json()["detail"]) == (status, True), answer.text


def test_http_has_idempotency_keys_202_and_refusals_for_entities(shop: Served, http: httpx.Client) -> None:
    def add(item: str, **headers: str) -> httpx.Response:
        return http.post("/v1/carts:web/Add", json={"item": item}, headers=headers)

    key = {"Idempotency-Key": "k"}
    assert [add("tea", **key).json(), add("tea", **key).json(), add("jam", **key).status_code] == [1, 1, 422]
    assert add("jam", Prefer="respond-async").status_code == 202
    assert add("nothing").status_code == 409
    answer = http.post("/v1/carts:web/Items")
    assert answer.json() == ["tea", "jam"]
    assert "Items" in shop.zactor(f"trace {answer.headers['zactor-message-id']}")


def test_openapi_has_the_key_as_a_parameter_of_the_path(http: httpx.Client) -> None:
    paths = http.get("/openapi.json").json()["paths"]

    assert paths["/v1/carts:{key}/Add"]["post"]["parameters"][0].items() >= {"name": "key", "in": "path"}.items()
    assert "Idempotency-Key" in paths["/v1/ledger/Add"]["post"]["description"]
    assert list(paths["/v1/carts/Added"]) == ["get"]


def test_zeromq_reaches_each_key(shop: Served) -> None:
    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.rcvtimeo, socket.linger = int(PATIENCE_S * 1000), 0
        socket.connect(shop.url("plain"))

        def ask(*request: Any) -> Any:
            socket.send(msgpack.packb(request))
            return msgpack.unpackb(socket.recv())

        assert [ask(f"carts:{key}", "Whose")["answer"] for key in KEYS] == KEYS
        answers = [ask("carts:zmq", "Add", {"item": "tea"}, {"idempotency_key": "k"})["answer"] for _ in range(2)]
        assert answers == [1, 1]
        assert "write carts:KEY" in str(ask("carts", "Whose"))
        assert "front is not keyed" in str(ask("front:a", "Order", {"key": "a", "item": "b"}))


# --- commands
def test_state_shows_lists_saves_erases_and_restores_an_entity(shop: Served, client: Client) -> None:
    assert shop.zactor("ask 'carts:s/../x y' Add item=tea") == "1"
    shop.zactor("send 'carts:s/../x y' Remind seconds=3600")
    client.ask("carts:s\n\x1b", Add(item="jam"))

    state = json.loads(shop.zactor("state get 'carts:s/../x y'"))
    assert (state["items"], [each["message"] for each in state["$timers"]]) == (["tea"], ["Forget"])
    assert shop.zactor("state list carts --prefix s").splitlines() == [r"s\n\x1b", "s/../x y"]
    assert rows(shop, "state list carts --prefix s --limit 1") == [{"node": "carts", "key": "s\n\x1b"}]
    assert shop.zactor("state save 'carts:s/../x y'").endswith("in carts.s%2F..%2Fx%20y.state")
    assert shop.zactor("state erase 'carts:s/../x y' carts:none --yes").splitlines() == [
        "carts:s/../x y: erased",
        "carts:none: nothing is stored",
    ]
    assert "nothing is stored for carts:s/../x y" in refusal(shop, "state get 'carts:s/../x y'")
    shop.zactor("state restore 'carts:s/../x y' --yes")
    assert client.ask("carts:s/../x y", Items()) == ["tea"]
    assert "items" in json.loads(shop.zactor("state get ledger"))


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("ask carts Items", "write carts:KEY"),
        ("ask carts/0 Items", "write carts:KEY"),
        ("ask front:a Order", "front is not keyed"),
        ("state get carts", "zactor state list carts"),
        ("state get carts/0", "write carts:KEY"),
        ("state list ledger", "the keyed nodes are: carts"),
        ("state erase carts --yes", "write NODE:KEY"),
        ("state erase carts:ada", "add --yes"),
        ("state recover front", "front has no shards"),
        ("kill carts:ada", "an entity has no process of its own"),
        ("lost retry carts:7", "such as carts#7"),
        ("lost drop carts#999", "there is no parked message with the id carts#999"),
        ("key new one --node carts:ada", "write --node carts"),
        ("why carts", "Name one of its actors as carts:KEY"),
    ],
)
def test_a_wrong_command_names_cause_and_fix(shop: Served, line: str, says: str) -> None:
    assert says in refusal(shop, line)


def test_a_parked_message_is_listed_explained_and_dropped(shop: Served, client: Client) -> None:
    client.ask("carts:sick", AddSoon(item="poison"))

    eventually(lambda: rows(shop, "lost -n carts"))
    [parked] = [row for row in rows(shop, "lost -n carts") if row["reason"] == "set aside"]
    assert (parked["id"].startswith("carts#"), parked["target"]) == (True, "carts:sick")
    assert "ValueError" in shop.zactor("why carts:sick")
    assert "parked" in shop.zactor("why carts:sick")  # as under `ps`, which also names a full disk there
    assert "last failure: none" in shop.zactor("why carts:healthy")
    assert "stays parked" in refusal(shop, f"lost retry {parked['id']}")
    shop.zactor(f"lost drop {parked['id']}")
    assert parked["id"] not in shop.zactor("lost")


def test_ps_and_metrics_count_entities_and_name_no_key(shop: Served, client: Client) -> None:
    from zactor.launchers.prometheus import exposition

    client.ask("carts:private", Remind(seconds=3600))
    stored = len(list(client.keys("carts")))

    processes, shards = rows(shop, "ps -n carts"), rows(shop, "ps carts")
    assert sum(row["entities"]["stored"] for row in processes) == sum(row["stored"] for row in shards) == stored
    assert {row["leader"] for row in shards} == {"carts/0", "carts/1"}
    assert "SHARDS LED" in shop.zactor("ps")
    assert "ledger/2" in shop.zactor("ps ledger").splitlines()[1]
    assert len(rows(shop, "ps carts:private")) == 1
    text = exposition("served", processes, [client.inspect(name) for name in PROCESSES])
    assert ("zactor_entities_stored{" in text, "private" in text) == (True, False)


@pytest.mark.extra
def test_completion_offers_addresses_and_the_messages_of_entities(shop: Served) -> None:
    def offered(words: str) -> list[str]:
        return shop.place.shell(forking(f"ZACTOR_COMPLETE=1 zactor {words}")).out.split()

    assert offered("ask car")[0] == "carts:"
    assert offered("ask carts : ada Wh") == ["Whose"]


@pytest.mark.extra
def test_restart_tries_new_code_on_stored_entities_first(shop: Served, client: Client) -> None:
    client.ask("carts:fragile", Add(item="glass"))
    file = shop.place.folder / FILE.name
    upgrade = "    def upgrade(self, version):\n        assert self.key != 'fragile', 'it broke'\n\n"
    head = "class Cart(Actor, durable=True, keyed=True"
    file.write_text(FILE.read_text().replace(f"{head}):\n", f"{head}, version=2):\n{upgrade}"))
    try:
        for line in ("restart --changed", "up -d served.yaml --yes"):
            error = shop.place.shell(forking(f"zactor {line}")).err
            assert "nothing was changed: the code of carts cannot load the stored state of carts:fragile" in error
            assert "it broke" in error
    finally:
        file.write_text(FILE.read_text())


def test_tells_that_cannot_be_delivered_are_reported(shop: Served, client: Client, monkeypatch) -> None:
    monkeypatch.setattr("zactor.clients.aio.DELIVER_S", 0.05)
    shop.zactor("stop ledger/0 ledger/1")
    other = Client("served")
    other.send("ledger", Add(item="late"))

    with pytest.raises(OutcomeUnknown, match="1 for ledger"):
        other.close()
    assert "ledger/0 is missing, ledger/1 is missing" in refusal(shop, "ask ledger Items --timeout 1500ms")
