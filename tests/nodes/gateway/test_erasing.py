"""Searches the disk for a message that has passed a gateway, a balancer, a publisher and a subscriber."""

from __future__ import annotations

import uuid

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, gateway, served

pytestmark = [pytest.mark.live, pytest.mark.extra]

TEXT = f"Quokkaweg-{uuid.uuid4().hex}"
"""It stands in no source file, since a release keeps this one with the code of the nodes."""

NODES = {
    "api": gateway("pool.Announce", tokens=False),
    "pool": {"kind": "balancer.broker", "links": {"workers": ["crier"]}},
    "crier": {"kind": "./passing.py:Crier", "keep": {"news": 10}},
    "ear": {"kind": "./passing.py:Ear", "subscribe": ["crier.news"]},
}


@pytest.mark.parametrize("is_recorded", [True, False])
def test_only_recordings_keep_a_message_that_has_passed(is_recorded):
    nodes = NODES if is_recorded else {name: node | {"record": "off"} for name, node in NODES.items()}
    with served(nodes, HERE / "passing.py") as running, running.connect() as http:
        assert http.post("/v1/pool/Announce", json={"text": TEXT}).json() == TEXT
        eventually(lambda: running.events("heard"))

        running.zactor("down")

        files = [path for path in running.place.folder.rglob("*") if path.is_file()]
        found = {path.suffix for path in files if TEXT.encode() in path.read_bytes()}
        assert found == ({".rec"} if is_recorded else set())
