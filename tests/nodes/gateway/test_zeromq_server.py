"""The ZeroMQ gateway follows each change of keys, and ends each request once. The test plays routers and nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import copy_context
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from nodes.gateway.errors import error_of
from nodes.gateway.zeromq import server
from nodes.gateway.zeromq.protocol import ENVELOPE_BYTES_MAX
from zactor.errors import Refused
from zactor.kernel.connections.rights import Rights
from zactor.servers.http.tokens import hash_of_token
from zactor.servers.replies import RouterClient
from zactor.telemetry.current import caller_trace, make_current


class Router:
    """A router without a socket. `replies` has the envelope and the status of each error."""

    pauses_clients = False

    def __init__(self, secret: str) -> None:
        self.secret = secret
        self.clients: list[RouterClient] = []
        self.replies: list[tuple[Any, ...]] = []
        self.admitted: list[str] = []
        self.is_closed = False

    def admit(self, keys: dict[str, Rights]) -> None:
        self.admitted = list(keys)

    def send(self, _client: RouterClient, frames: list[bytes]) -> None:
        self.replies.append((*frames[:-1], msgpack.unpackb(frames[-1])["status"]))

    def close(self) -> None:
        self.is_closed = True

    def connect(self, key: str = "") -> RouterClient:
        self.clients.append(RouterClient(b"id", -1, key, is_req=False))
        return self.clients[-1]

    def ask(self, client: RouterClient, envelope: bytes, node: str = "shop") -> None:
        self.on_message(client, [envelope, msgpack.packb([node, "Add"])])


class Gateway:
    """The service behind a server. Its nodes never answer. `asked` has the owner and the future of each ask."""

    def __init__(self) -> None:
        self.keys: dict[str, Rights] = {}
        self.routers: list[Router] = []
        self.asked: list[tuple[str, asyncio.Future[Any]]] = []
        self.traces: list[bytes | None] = []
        self._listeners: list[Callable[[], None]] = []
        self.count_request = lambda _route, _status: None
        self.report = SimpleNamespace(requests=0)
        self.client = SimpleNamespace(on_book=self._listeners.append, set_independent=id, set_answers_paused=id)

    @property
    def router(self) -> Any:
        return self.routers[-1]

    def new_router(self, secret: str) -> Router:
        self.routers.append(Router(secret))
        return self.router

    async def use(self, keys: dict[str, Rights]) -> None:
        self.keys = keys
        for listener in self._listeners:
            listener()
        await asyncio.sleep(0)

    def known_route(self, _node: str, _name: str) -> Any:
        return SimpleNamespace(decode_json=id, label="shop/Add")

    def message_here(self, *_request: Any) -> Any:
        return SimpleNamespace(is_stream=False)

    def ask(self, _route: Any, _message: Any, _key: Any, owner: str, _body: bytes) -> tuple[int, Any]:
        self.traces.append(caller_trace())
        self.asked.append((owner, asyncio.get_running_loop().create_future()))
        return len(self.asked), self.asked[-1][1]

    def problem(self, exception: Exception, *_id: int, **_about: Any) -> Any:
        return error_of(exception, {})

    def cancelled(self) -> list[bool]:
        return [answer.cancelled() for _, answer in self.asked]


Story = Callable[[Gateway], Awaitable[None]]


@pytest.fixture
def serve(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Gateway]:
    gateway: Any = Gateway()

    @contextlib.asynccontextmanager
    async def listening(host: str, port: int) -> AsyncIterator[Any]:
        yield SimpleNamespace(getsockname=lambda: (host, port))

    monkeypatch.setattr(
        server,
        "sidecar",
        SimpleNamespace(
            listening=listening, server_key=str, NO_ANSWER=499, log=lambda *_: None, span_maker=lambda: None
        ),
    )
    monkeypatch.setattr(server, "RouterServer", lambda _listener, secret, _refused: gateway.new_router(secret))
    monkeypatch.setattr(server, "PlainRouterServer", lambda *_given: gateway.new_router(""))
    monkeypatch.setattr(server, "finish_s", float)

    async def main(story: Story, keys: bool | None = None) -> Gateway:
        running = asyncio.create_task(server.ZeroMQServer(gateway, keys).run("127.0.0.1", 0, id))
        await asyncio.sleep(0)
        await story(gateway)
        running.cancel()
        await asyncio.wait([running])
        return gateway

    return lambda *arguments: asyncio.run(main(*arguments))


# --- keys
def test_the_first_key_closes_the_open_router_and_no_later_change_opens_it(serve: Any) -> None:
    async def story(gateway: Gateway) -> None:
        first = gateway.router
        first.ask(first.connect(), b"early")
        await gateway.use({hash_of_token(b"page"): Rights("page")})
        assert (first.secret, first.is_closed) == ("", False)

        await gateway.use(gateway.keys | {"ada": Rights("ada")})
        assert (first.is_closed, first.replies, gateway.router.admitted) == (True, [(b"early", 401)], ["ada"])
        await gateway.use({})

    assert [bool(each.secret) for each in serve(story).routers] == [False, True]


@pytest.mark.parametrize(("setting", "keys"), [(True, {}), (False, {"ada": Rights("ada")})])
def test_the_setting_keys_holds_whatever_the_topology_has(serve: Any, setting: bool, keys: Any) -> None:
    gateway = serve(lambda gateway: gateway.use(keys), setting)

    assert [bool(each.secret) for each in gateway.routers] == [setting]


@pytest.mark.parametrize(
    ("rights", "status"),
    [(None, 401), (Rights("ada", ()), 401), (Rights("ada", ("watch",)), 403), (Rights("ada", nodes=("bank",)), 403)],
    ids=["forgotten", "revoked", "another right", "another node"],
)
def test_a_key_that_loses_its_right_loses_its_open_and_its_new_requests(serve: Any, rights: Any, status: int) -> None:
    async def story(gateway: Gateway) -> None:
        router = gateway.router
        await gateway.use({name: Rights(name) for name in ("ada", "bob")})
        ada, bob = router.connect("ada"), router.connect("bob")
        router.ask(ada, b"open")
        router.ask(bob, b"other")

        await gateway.use({"bob": Rights("bob")} | ({"ada": rights} if rights else {}))
        router.ask(ada, b"new")

        assert router.replies == [(b"open", status), (b"new", status)]
        assert ([owner for owner, _ in gateway.asked], gateway.cancelled()) == (["ada", "bob"], [True, False])

    serve(story, True)


# --- the ends of requests
def test_a_cancel_ends_only_its_own_request_and_a_stop_ends_the_others(serve: Any) -> None:
    async def story(gateway: Gateway) -> None:
        router = gateway.router
        own, other = router.connect(), router.connect()
        for client, envelope in ((own, b"a"), (own, b"b"), (other, b"a")):
            router.ask(client, envelope)

        router.on_message(own, [b"a", msgpack.packb("cancel")])

        assert gateway.cancelled() == [True, False, False]

    gateway = serve(story)

    assert (gateway.router.replies, gateway.report.in_flight()) == ([(b"a", 409), (b"b", 502), (b"a", 502)], 0)


def test_a_connection_is_refused_beyond_each_of_its_limits(serve: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "IN_FLIGHT_MAX", 2)

    async def story(gateway: Gateway) -> None:
        router = gateway.router
        busy, behind, wordy = (router.connect() for _ in range(3))
        for more in (0, 1):
            behind.backlog_bytes = server.BACKLOG_BYTES_MAX + more
            router.ask(behind, b"behind %d" % more)
            router.ask(wordy, bytes(ENVELOPE_BYTES_MAX + more))
        for envelope in (b"1", b"2", b"3"):
            router.ask(busy, envelope)

        assert (router.replies, len(gateway.asked)) == ([(b"behind 1", 503), (400,), (b"3", 503)], 4)

    serve(story)


def test_a_request_that_is_read_after_a_reply_does_not_get_the_trace_of_that_reply(serve: Any) -> None:
    async def story(gateway: Gateway) -> None:
        of_the_reply = copy_context()
        of_the_reply.run(make_current, b"\x01" * 25)
        of_the_reply.run(gateway.router.ask, gateway.router.connect(), b"next")

    assert serve(story).traces == [None]


PARENT = f"00-{'1' * 32}-{'2' * 16}-01"
TRACE = b"\x11" * 16 + b"\x22" * 8 + b"\x01"


@pytest.mark.parametrize(
    ("options", "trace"),
    [
        ({"traceparent": PARENT}, TRACE),
        ({"traceparent": PARENT, "tracestate": "a=1", "idempotency_key": "k"}, TRACE + b"a=1"),
        ({"traceparent": PARENT, "tracestate": 7}, TRACE),
        ({"traceparent": "nonsense"}, None),
        ({"traceparent": 7}, None),
        ({"tracestate": "a=1"}, None),
    ],
)
def test_a_trace_context_reaches_only_its_own_ask_and_a_malformed_one_refuses_nothing(
    serve: Any, options: Any, trace: Any
) -> None:
    async def story(gateway: Gateway) -> None:
        client = gateway.router.connect()
        gateway.router.on_message(client, [b"traced", msgpack.packb(["shop", "Add", {}, options])])
        gateway.router.ask(client, b"next")

    assert serve(story).traces == [trace, None]


def test_each_request_is_counted_once_by_its_route_and_its_status(serve: Any) -> None:
    counted = []

    async def story(gateway: Gateway) -> None:
        gateway.count_request = lambda *request: counted.append(request)
        router = gateway.router
        client = router.connect()
        for envelope in (b"refused", b"cancelled", b"left"):
            router.ask(client, envelope)
        router.on_message(client, [b"malformed", b"[]"])
        gateway.asked[0][1].set_exception(Refused("sold out"))
        await asyncio.sleep(0)
        router.on_message(client, [b"cancelled", msgpack.packb("cancel")])
        router.on_end(client)

    serve(story)

    assert counted == [("", 400), ("shop/Add", 409), ("shop/Add", 409), ("", 200), ("shop/Add", 499)]
