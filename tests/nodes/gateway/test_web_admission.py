"""Whom an HTTP gateway admits while tokens are made and revoked, and which pages may call it. Without sockets."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.gateway.errors import GatewayError
from nodes.gateway.exposure import Exposure
from nodes.gateway.http.admission import WebAdmission
from nodes.gateway.http.settings import WebSettings
from zactor.kernel.connections.rights import Rights
from zactor.live.home import client_keys
from zactor.servers.http.tokens import hash_of_token

OPEN = "192.0.2.1:443"
"""An address for documentation (RFC 5737). Nothing listens in these tests."""


class Keys:
    """The keys of a topology, as the client of a gateway hears of them. The token of a key is its name."""

    def __init__(self) -> None:
        self.book = SimpleNamespace(programs={})
        self._listeners: list[Callable[[], None]] = []

    def on_book(self, listener: Callable[[], None]) -> None:
        self._listeners.append(listener)

    def add(self, name: str, **rights: Any) -> None:
        self.use(client_keys.admitted(self.book.programs, hash_of_token(name.encode()), Rights(name, **rights)))

    def revoke(self, name: str) -> None:
        self.use(client_keys.revoked(self.book.programs, name))

    def use(self, programs: Any) -> None:
        self.book = SimpleNamespace(programs=programs)
        for listener in self._listeners:
            listener()


def gateway(keys: Any, **settings: Any) -> WebAdmission:
    return WebAdmission(WebSettings.among(settings), keys, follows_topology=True)


def status(check: Callable[..., object], *arguments: Any) -> int:
    try:
        check(*arguments)
    except GatewayError as error:
        return error.status
    return 200


def headers(**lines: str) -> dict[bytes, bytes]:
    return {name.replace("_", "-").encode(): value.encode() for name, value in lines.items()}


def post(admission: WebAdmission, token: str = "") -> int:
    return status(admission.admit, "POST", headers(authorization=f"Bearer {token}") if token else {})


# --- tokens
def test_revoking_the_last_token_opens_no_gateway_also_after_its_restart() -> None:
    keys = Keys()
    running = gateway(keys)
    assert post(running) == 200
    keys.add("ada")
    assert (post(running), post(running, "ada")) == (401, 200)

    keys.revoke("ada")

    for admission in (running, gateway(keys)):
        assert (post(admission), post(admission, "ada")) == (401, 401)
        assert status(admission.admit_websocket, {}, b"") == 401
        assert status(admission.admit_websocket, {}, b"ada") == 401


def test_a_running_gateway_stays_closed_when_the_topology_forgets_its_tokens() -> None:
    keys = Keys()
    keys.add("ada")
    admission = gateway(keys)

    keys.use({})

    assert (post(admission), post(admission, "ada")) == (401, 401)


def test_a_caller_that_was_admitted_follows_each_change_of_tokens() -> None:
    keys = Keys()
    admission = gateway(keys)
    nobody = admission.admit("GET", {})
    keys.add("ada", nodes=("shop",))
    keys.add("bob", may=("watch",))
    ada, bob = (admission.admit("GET", {}, token) for token in (b"ada", b"bob"))
    assert status(admission.rights_of, nobody) == 401
    assert [admission.may_ask(key, node) for key in (ada, bob) for node in ("shop", "bank")] == [True, *[False] * 3]

    keys.revoke("ada")

    assert (status(admission.rights_of, ada), status(admission.may_ask, ada, "shop")) == (401, 401)
    assert status(admission.rights_of, bob) == 200


@pytest.mark.parametrize("settings", [{"tokens": True}, {"listen": OPEN}], ids=str)
def test_a_gateway_that_needs_tokens_admits_nobody_before_there_is_one(settings: dict[str, Any]) -> None:
    assert post(gateway(Keys(), **settings)) == 401


def test_only_the_token_itself_admits() -> None:
    keys = Keys()
    keys.add("ada")
    admission = gateway(keys)

    assert {post(admission, wrong) for wrong in ("ad", "adam", "ADA", hash_of_token(b"ada"))} == {401}
    assert status(admission.admit, "POST", headers(authorization="Basic ada")) == 401
    assert status(admission.admit, "POST", headers(authorization="bearer ada")) == 200


def test_unsafe_settings_are_refused() -> None:
    def wrong(**settings: Any) -> list[str]:
        return [name for name, _ in WebSettings.among(settings).errors(checks_own_rights=False)]

    assert wrong(listen=OPEN) == ["listen"]
    assert wrong(listen=OPEN, certificate="site.pem", tokens=False) == ["tokens"]
    assert wrong(origins="*") == ["origins"]
    assert wrong(listen=OPEN, certificate="site.pem") == wrong(origins="*", tokens=True) == []


# --- pages
@pytest.mark.parametrize(
    ("origins", "inside", "outside"),
    [
        ("https://app.example", "https://app.example", "https://app.example.test https://app.example:8443"),
        ("https://app.example", "https://APP.example", "http://app.example https://my-app.example https://appxexample"),
        ("https://*.example", "https://a.example https://a.b.example", "https://example https://a.example.test"),
        ("http://localhost:*", "http://localhost http://localhost:3000", "http://localhost.test:3000 null"),
        ("http://a.test:30, http://b.test", "http://a.test:30 http://b.test", "http://a.test:3000 http://b.test:30"),
    ],
)
def test_a_listed_origin_means_its_own_pages_and_no_similar_ones(origins: str, inside: str, outside: str) -> None:
    admission = gateway(Keys(), origins=origins)

    for pages, expected in ((inside, 200), (outside, 403)):
        for page in (headers(origin=origin) for origin in pages.split()):
            page[b"host"] = b"127.0.0.1:8080"
            assert status(admission.admit, "POST", page) == expected, page
            assert status(admission.admit_websocket, page, b"") == expected, page
            assert status(admission.preflight, page) == expected, page
            assert (b"allow-origin" in admission.cors(page)) == (expected == 200), page


def test_without_tokens_only_the_own_names_of_a_gateway_are_served() -> None:
    admission = gateway(Keys(), domains="api.example")

    for host in ("localhost:80", "127.0.0.1", "[::1]:80", "app.localhost", "api.example"):
        assert status(admission.admit, "GET", headers(host=host)) == 200, host
    for host in ("localhost.test", "mylocalhost", "127.0.0.1.test", "api.example.test", "my.api.example"):
        assert status(admission.admit, "GET", headers(host=host)) == 403, host


def test_a_pattern_of_expose_serves_only_its_messages_at_its_node() -> None:
    exposure = Exposure("shop.Get*, pool.*")

    assert all(exposure.covers(*each) for each in (("shop", "GetCart"), ("shop/1", "Get"), ("pool", "Any")))
    assert not any(exposure.covers(*each) for each in (("shop", "Put"), ("shops", "Get"), ("shop", "getcart")))


@pytest.mark.parametrize(
    ("method", "lines", "expected"),
    [
        ("GET", {"sec_fetch_site": "cross-site", "sec_fetch_dest": "document"}, 200),
        ("POST", {"sec_fetch_site": "cross-site", "sec_fetch_dest": "document"}, 403),
        ("GET", {"sec_fetch_site": "cross-site", "sec_fetch_dest": "document", "origin": "http://a.test"}, 403),
        ("GET", {"sec_fetch_site": "cross-site", "sec_fetch_dest": "image"}, 403),
        ("GET", {"sec_fetch_site": "same-site", "sec_fetch_dest": "image"}, 403),
        ("POST", {"sec_fetch_site": "same-origin", "origin": "null"}, 200),
        ("POST", {"sec_fetch_site": "same-site", "origin": "http://localhost:80"}, 403),
        ("POST", {"origin": "http://localhost:80"}, 200),
        ("POST", {"origin": "http://localhost:81"}, 403),
    ],
    ids=str,
)
def test_without_tokens_another_page_can_only_link_to_a_gateway(method: str, lines: Any, expected: int) -> None:
    assert status(gateway(Keys()).admit, method, headers(host="localhost:80", **lines)) == expected
