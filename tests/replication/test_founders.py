"""A majority begins a group if the launcher has named it, and no schedule gives two groups."""

from __future__ import annotations

from random import Random

import pytest

from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from tests.replication.test_operators import SLOW, put_back, start, stop, until_whole
from zactor.kernel.queries.inspection import inspect
from zactor.replication.messages import Recover
from zactor.storage.setbacks import Setback, marking
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

both = pytest.mark.parametrize("kind", [Peers, PaxosPeers], ids=["raft", "paxos"])


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)


def unborn(stage: Simulated, kind: type[Peers], count: int = 3, **settings: int) -> Peers:
    """Return peers that are stopped, and have empty folders."""
    peers = kind(stage, count, **SLOW, **settings)
    stage.begin()
    stop(peers, *peers.names)
    wipe(peers, *peers.names)
    return peers


def wipe(peers: Peers, *names: str) -> None:
    for name in names:
        peers.stage.sim.machines[name].put_back({}, name)


def name_founders(peers: Peers, founders: list[str], told: list[str] | None = None) -> None:
    for name in founders if told is None else told:
        for operation in marking(name, Setback("new", 1, tuple(sorted(founders)))):
            peers.stage.sim.machines[name].do(operation)


def groups(peers: Peers) -> set[tuple[tuple[str, int], ...]]:
    """Return the first members of each peer that runs and has a group."""
    ready = [name for name in peers.names if name in peers.stage.launcher.members[name].ready]
    known = [peers.peer(name)._member_parts.founding.known for name in ready if peers.peer(name).has_group]
    return {tuple(each.genesis.items()) for each in known}


@both
def test_two_founders_of_three_serve_and_the_third_peer_joins_later(kind: type[Peers]) -> None:
    with Simulated(1) as stage:
        peers = unborn(stage, kind)
        name_founders(peers, ["kv/0", "kv/1"])
        start(peers, "kv/0", "kv/1")
        peers.do(b"a")

        start(peers, "kv/2")
        until_whole(peers)
        stop(peers, "kv/0")

        assert peers.look() == (b"a",)


@both
def test_founders_that_lose_their_folders_begin_no_second_group(kind: type[Peers]) -> None:
    with Simulated(1) as stage:
        peers = unborn(stage, kind)
        name_founders(peers, ["kv/0", "kv/1"])
        start(peers, *peers.names)
        until_whole(peers)
        stop(peers, *peers.names)
        wipe(peers, "kv/0", "kv/1")

        start(peers, "kv/0", "kv/1")
        stage.run(3.0)
        assert not groups(peers)
        start(peers, "kv/2")
        stage.run(3.0)
        assert (len(groups(peers)), peers.leaders()) == (1, [])


@pytest.mark.parametrize(
    ("kind", "count", "settings"), [(Peers, 4, {}), (PaxosPeers, 5, {}), (PaxosPeers, 3, {"phase1": 3, "phase2": 1})]
)
def test_founders_that_are_no_quorum_wait_for_all(kind: type[Peers], count: int, settings: dict[str, int]) -> None:
    with Simulated(1) as stage:
        peers = unborn(stage, kind, count, **settings)
        name_founders(peers, peers.names[:2])
        start(peers, *peers.names[:2])
        stage.run(2.0)
        assert not groups(peers)

        start(peers, *peers.names[2:])

        assert peers.do(b"a") == b"1"


def begin_at_random(kind: type[Peers], seed: int) -> int:
    """Return the number of founders. Launchers were interrupted while they named founders, and faults go on."""
    rng = Random(seed)
    with Simulated(seed) as stage:
        peers = unborn(stage, kind, rng.choice((3, 3, 5)))
        names, seen = peers.names, set()
        for _ in range(rng.randint(1, 3)):
            founders = rng.sample(names, rng.randint(len(names) // 2, len(names) - 1))
            name_founders(peers, founders, founders[: rng.choice((1, 9, 9))])

        def run(seconds: float) -> None:
            stage.run(seconds, lambda: bool(seen.update(groups(peers))))
            assert len(seen) <= 1, f"two groups: {seen}"

        stage.trouble(2.0, "partition", "power", "kill", "pause")
        for name in rng.sample(names, len(names)):
            stage.start(name)
            run(rng.choice((0.0, 0.0, 0.02, 0.5)))
        run(2.0)
        stage.heal()
        run(1.0)
        peers.do(b"a")
        until_whole(peers)
        run(0.1)
        assert peers.until_equal() == [b"a"]
        return len(seen.pop())


@pytest.mark.extra(but_every=21)
@both
@pytest.mark.parametrize("seed", range(1, 6))
def test_whatever_the_launchers_said_and_whatever_fails_one_group_begins(kind: type[Peers], seed: int) -> None:
    begin_at_random(kind, seed)


@both
@pytest.mark.parametrize("cause", ["", "lost"])
def test_peers_with_lost_folders_are_degraded_until_they_have_the_log(kind: type[Peers], cause: str) -> None:
    with Simulated(1) as stage:
        peers = kind(stage, **SLOW)
        peers.do(b"a")
        peers.until_equal()
        stop(peers, *peers.names)
        for name in peers.names[1:]:
            put_back(peers, name, {}, cause)
        start(peers, *peers.names)
        stage.run(1.0)

        def states() -> list[str]:
            return [inspect(stage.kernel(name))["actors"][0]["state"] for name in peers.names]

        assert states() == ["ready", "degraded", "degraded"]
        stage.ask("kv/0", Recover(), 10.0)
        stage.until(lambda: "degraded" not in states())
        assert [peers.items(name) for name in peers.names] == [[b"a"]] * 3
