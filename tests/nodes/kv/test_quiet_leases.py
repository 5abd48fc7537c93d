"""A lease in a store without other writes ends at its time, whatever happens to the peers, and shows the time now."""

from __future__ import annotations

import pytest

from nodes.kv import KvClient
from nodes.kv.invariants import leases_end
from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from nodes.raft.messages import Transfer
from tests.nodes.kv.cluster import SCRIPTS, Run, User
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

TTL_S = 12.0
SETTINGS = {"machine": "kv.store", "heartbeat": 250_000_000, "election_timeout": 750_000_000}


class QuietStore:
    """Peers with one lease, which was granted at `granted_ns`."""

    def __init__(self, stage: Simulated, kind: type, count: int) -> None:
        self.stage = stage
        self.names = [f"kv/{index}" for index in range(count)]
        for name in self.names:
            stage.add(name, kind, peers=[each for each in self.names if each != name], **SETTINGS)
        stage.add("user", User, peers=self.names)
        self.lease = self.do(lambda kv: kv.grant(TTL_S))
        self.do(lambda kv: kv.close())
        self.granted_ns = stage.now_ns

    def do(self, work):
        found = []

        async def script(kv: KvClient) -> None:
            found.append(await work(kv))

        SCRIPTS.append(script)
        self.stage.ask("user", Run(number=len(SCRIPTS) - 1), 60.0)
        return found[0]

    def lifetime_s(self) -> float:
        while self.do(lambda kv: kv.status()).leases:
            self.stage.run(0.25)
        return (self.stage.now_ns - self.granted_ns) / 1e9


@pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])
@pytest.mark.parametrize("count", [1, 3])
def test_a_restart_does_not_give_a_lease_its_time_again(simulated: Simulated, kind: type, count: int) -> None:
    store = QuietStore(simulated, kind, count)
    simulated.run(9.0)

    simulated.do("blink", *store.names)

    assert TTL_S <= store.lifetime_s() < TTL_S + 4.0


def test_changes_of_the_leader_do_not_keep_a_lease_alive(simulated: Simulated) -> None:
    store = QuietStore(simulated, RaftPeer, 3)
    for _ in range(20):
        simulated.run(0.5)
        simulated.ask(next(name for name in store.names if simulated.actor(name).is_serving), Transfer())

    assert TTL_S - 0.1 <= store.lifetime_s() < TTL_S + 1.5


@pytest.mark.parametrize("count", [1, 3])
def test_the_rest_of_a_lease_is_shown_as_it_is_now(simulated: Simulated, count: int) -> None:
    store = QuietStore(simulated, RaftPeer, count)
    for _ in range(4):
        simulated.run(0.7)
        left_s = store.do(lambda kv: kv.leased(store.lease)).left_ns / 1e9

        assert left_s == pytest.approx(TTL_S - (simulated.now_ns - store.granted_ns) / 1e9, abs=0.15)


def test_a_store_without_leases_writes_nothing(simulated: Simulated) -> None:
    store = QuietStore(simulated, RaftPeer, 1)
    store.lifetime_s()
    before = store.do(lambda kv: kv.status())

    simulated.run(5.0)

    after = store.do(lambda kv: kv.status())
    assert after.revision == before.revision
    assert (after.time_ns - before.time_ns) / 1e9 == pytest.approx(5.0, abs=0.1)


@pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])
@pytest.mark.parametrize("is_change", [True, False])
def test_a_leader_that_hangs_delays_a_client_not_much_longer_than_the_election(
    simulated: Simulated, kind: type, is_change: bool
) -> None:
    store = QuietStore(simulated, kind, 3)
    store.do(lambda kv: kv.keep_alive(store.lease))
    simulated.pause(next(name for name in store.names if simulated.actor(name).is_serving))
    began_ns = simulated.now_ns

    store.do(lambda kv: kv.keep_alive(store.lease) if is_change else kv.leased(store.lease))

    assert (simulated.now_ns - began_ns) / 1e9 < 3.5, "the connection ends only after 5 s"


def test_a_lease_counts_against_a_store_at_rest_unless_only_a_peer_that_was_left_out_has_it(
    simulated: Simulated,
) -> None:
    store = QuietStore(simulated, RaftPeer, 3)
    store.do(lambda kv: kv.put(b"key", b"value", lease=store.lease))
    simulated.run(1.0)
    peers = {name: simulated.actor(name) for name in store.names}
    assert "has 1 leases" in leases_end(peers)

    simulated.partition("kv/2")
    simulated.run(TTL_S + 5.0)

    assert [len(peer.hosted.leases.by_id) for peer in peers.values()] == [0, 0, 1]
    assert leases_end(peers) is None
