"""A client behind a slow link puts, gets and watches a large value, if its `give_up_s` allows that."""

from __future__ import annotations

import pytest

from nodes.kv.client import KvClient
from nodes.raft.actor import RaftPeer
from tests.nodes.kv.cluster import SCRIPTS, Run, Town, User
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated

VALUE = bytes(10**6)
SETTINGS = {"machine": "kv.store", "heartbeat": 10**9, "election_timeout": 3 * 10**9, "lease": 90 * 10**9}


class PatientUser(User):
    give_up_s: float

    def on_start(self) -> None:
        self._client = KvClient(self, self.peers, self.give_up_s)


@pytest.mark.extra
@pytest.mark.parametrize(
    ("call", "wire_s", "give_up_s"), [("put", 4, 30.0), ("put", 14, 140.0), ("get", 14, 140.0), ("watch", 14, 140.0)]
)
def test_a_large_value_crosses_a_slow_link(call: str, wire_s: int, give_up_s: float) -> None:
    async def script(kv: KvClient) -> None:
        if call == "put":
            assert (await kv.put(b"key", VALUE)).revision > revision
        elif call == "get":
            assert (await kv.get(b"key")).value == VALUE
        else:
            assert (await anext(aiter(kv.watch(b"key", start=revision)))).revision >= revision

    with Simulated(1, knobs=Knobs()) as stage:
        town = Town(stage, (), count=0)
        town.names = ["kv/0", "kv/1", "kv/2"]
        for name in town.names:
            stage.add(name, RaftPeer, peers=[each for each in town.names if each != name], **SETTINGS)
        stage.add("user", PatientUser, peers=town.names, give_up_s=give_up_s)
        revision = town.get(lambda kv: kv.put(b"key", VALUE)).revision
        stage.do("narrow", "user", others=("*",), bits_per_s=8 * len(VALUE) // wire_s)
        SCRIPTS.append(script)

        stage.ask("user", Run(number=len(SCRIPTS) - 1), 2 * give_up_s)

        assert town.stores()[0].items.by_key[b"key"].version == (2 if call == "put" else 1)
