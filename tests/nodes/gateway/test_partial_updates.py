"""In running processes: `exclude_unset` knows what the caller of an app in `gateway.asgi` has left out."""

from __future__ import annotations

import pytest

from tests.nodes.gateway.serving import HERE, served

pytestmark = [pytest.mark.live, pytest.mark.platform]

NODES = {
    "worker": {"kind": "./profiles.py:Worker"},
    "pool": {"kind": "balancer.broker", "links": {"workers": "worker"}},
    "reviews": {"kind": "./profiles.py:Review", "shards": 1},
    "api": {
        "kind": "gateway.asgi",
        "links": {"nodes": ["worker", "pool", "reviews"]},
        "settings": {"app": "./profiles.py:app", "listen": "127.0.0.1:0"},
    },
}


def test_an_actor_a_pool_and_a_run_learn_which_fields_were_given():
    with served(NODES, HERE / "profiles.py") as topology, topology.connect() as http:
        for node in ("worker", "pool", "reviews:1", "reviews:1"):
            assert http.patch(f"/{node}", json={"city": None}).json() == ["city"], node
