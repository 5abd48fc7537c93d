"""The shortcut of `gateway.http` remembers admitted headers, and has no task. Neither lets a caller pass a change."""

from __future__ import annotations

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import gateway, post, raw, served, until_stats

pytestmark = [pytest.mark.live, pytest.mark.costly]


def test_a_connection_and_its_ask_in_flight_follow_each_change_of_tokens():
    nodes = {"shop": {"kind": "./shop.py:Shop"}, "api": gateway("shop.*")}
    with served(nodes) as topology, topology.connect() as http:

        def status(**headers):
            return http.post("/v1/shop/Greet", json={"name": "Ada"}, headers=headers).status_code

        assert [status(), status(origin="http://evil.example"), status()] == [200, 403, 200]
        token = topology.zactor("key new brief --token")
        eventually(lambda: status() == 401)
        http.headers["authorization"] = f"Bearer {token}"
        assert [status(), status(authorization="Bearer wrong"), status()] == [200, 401, 200]

        bearer = b"authorization: Bearer %b\r\n" % token.encode()
        with raw(http.base_url, post("/v1/shop/Wait", b'{"seconds": 600}', bearer)) as waiting:
            until_stats(http, open=1)
            assert status() == 200
            topology.zactor("key revoke brief")

            assert (waiting.recv(12), status()) == (b"HTTP/1.1 401", 401)
