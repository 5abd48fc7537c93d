"""A peer of Raft or Paxos behind 2 Mbit/s and a round trip of 150 ms catches up, and nothing is sent to it twice."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.paxos.admin import PaxosAdmin
from nodes.paxos.messages import HeartbeatReply, SlotsAccepted
from nodes.raft.admin import RaftAdmin
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from zactor.errors import AskTimeout
from zactor.kernel.connections.progress import RATE_MIN
from zactor.replication.clients.admin import STATUS_S
from zactor.replication.consensus.inflight import FIRST_SIZE, INFLIGHT_SIZE_MAX, LATE_NS, SIZE_MIN, SendWindow
from zactor.replication.consensus.laggards import OUTRUN
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

BITS_PER_S = 2_000_000
BYTES_PER_S = BITS_PER_S // 8


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Ledger, "digest", lambda ledger: len(ledger.items))  # the real one reads all bytes
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1, knobs=Knobs()) as stage:
        yield stage


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def kind(request: pytest.FixtureRequest) -> type[Peers]:
    return request.param


class FarPeer:
    """A group with one follower, `name`, behind the link."""

    def __init__(self, stage: Simulated, kind: type[Peers], bits_per_s: int = BITS_PER_S, **settings: int) -> None:
        self.peers = kind(stage, **settings)
        self.peers.do(b"x")
        self._stage = stage
        self.leader = self.peers.leader()
        self.name = next(name for name in self.peers.names if name != self.leader)
        stage.do("narrow", self.name, others=("*",), bits_per_s=bits_per_s)
        stage.do("far", self.name, others=("*",), by_ns=75_000_000)

    @property
    def carried_bytes(self) -> int:
        return self._stage.sim.network.way(self.leader, self.name).bottlenecks[0].passed_bytes

    @property
    def warning(self) -> str:
        return self.peers.peer(self.leader).early_warnings(frozenset()).get("member_behind", "")

    @property
    def has_caught_up(self) -> bool:
        if self.name not in self.peers.here() or not hasattr(self.peers.peer(self.name), "saving"):
            return False
        return self.peers.peer(self.name).applied == self.peers.peer(self.leader).applied

    def miss(self, sizes: list[int]) -> int:
        """Write entries of these sizes while the follower is down, and start it. Return their bytes."""
        self._stage.kill(self.name, stay=True)
        for size in sizes:
            self.peers.do(bytes(size))
        self._stage.start(self.name)
        return sum(sizes)


SIZES = {"small": [40_000] * 300, "large": [1_000_000] * 12, "mixed": [100, 70_000, 30_000, 500_000] * 20}


@pytest.mark.extra
@pytest.mark.parametrize(
    ("sizes", "needs_snapshot"), [("small", False), ("large", False), ("mixed", False), ("small", True)]
)
def test_a_follower_that_lacks_12_mb_gets_them_once_and_is_warned_of_meanwhile(
    stage: Simulated, kind: type[Peers], sizes: str, needs_snapshot: bool
) -> None:
    far = FarPeer(stage, kind, **({"snapshot_bytes": 1 << 20, "keep_bytes": 0} if needs_snapshot else {}))
    size = far.miss(SIZES[sizes])
    began_ns = stage.now_ns
    warned = []

    while not far.has_caught_up and len(warned) < 100:
        warned.append(far.warning.startswith(f"{far.name} has the log up to entry"))
        stage.run(1)

    assert far.carried_bytes < 1.1 * size
    assert (stage.now_ns - began_ns) / 1e9 < 1.3 * size / BYTES_PER_S
    assert bool(stage.logged("snapshot_installed", far.name)) == needs_snapshot
    assert all(warned[6:])
    assert OUTRUN not in far.warning
    stage.run(2)
    assert (far.warning, far.peers.leader()) == ("", far.leader)


@pytest.mark.extra
def test_a_snapshot_goes_on_where_its_connection_broke(stage: Simulated, kind: type[Peers]) -> None:
    far = FarPeer(stage, kind, snapshot_bytes=1 << 20, keep_bytes=0)
    size = far.miss([100_000] * 50)
    stage.until(lambda: far.carried_bytes > size // 2)

    stage.do("cut", far.leader, others=(far.name,))

    stage.until(lambda: far.has_caught_up)
    assert len(stage.logged("snapshot_sent")) == 2
    assert far.carried_bytes < 1.3 * size


@pytest.mark.parametrize("side", ["sender", "receiver"])
def test_reads_that_go_wrong_do_not_cost_the_transfer_of_a_snapshot(
    stage: Simulated, kind: type[Peers], side: str
) -> None:
    far = FarPeer(stage, kind, snapshot_bytes=1 << 20, keep_bytes=0)
    size = far.miss([100_000] * 24)
    stage.until(lambda: far.carried_bytes > size // 8)

    stage.do("misdirect", far.leader if side == "sender" else far.name, times=3)

    stage.until(lambda: far.has_caught_up)
    assert stage.sim.acted["misdirect"] == 3
    assert far.carried_bytes < 1.1 * size


def test_a_leader_replaces_a_snapshot_that_arrives_damaged(stage: Simulated, kind: type[Peers]) -> None:
    far = FarPeer(stage, kind, snapshot_bytes=1 << 18, keep_bytes=0)
    size = far.miss([100_000] * 8)
    stage.until(lambda: bool(stage.logged("snapshot_sent")))
    stage.run(0.01)

    machine = stage.sim.machines[far.leader]
    (snapshot,) = (key for key in machine.files if key[1].startswith("snapshot."))
    machine.flip(snapshot, 8 * 300_000)

    stage.until(lambda: far.has_caught_up)
    assert "snapshot cannot be used" in stage.logged("snapshot_not_sent")[0]["because"]
    assert far.carried_bytes < 2.2 * size


@pytest.mark.extra
def test_entries_that_were_lost_on_the_bulk_lane_are_sent_again(stage: Simulated, kind: type[Peers]) -> None:
    far = FarPeer(stage, kind)
    size = far.miss([100_000] * 30)
    stage.until(lambda: far.carried_bytes > size // 2)

    stage.do("cut", far.leader, others=(far.name,))

    stage.until(lambda: far.has_caught_up, within=15)
    assert far.carried_bytes < 1.3 * size


@pytest.mark.extra
def test_a_link_that_is_too_slow_for_the_writes_is_named_and_holds_nobody_up(
    stage: Simulated, kind: type[Peers]
) -> None:
    far = FarPeer(stage, kind)
    warnings = []

    for _ in range(100):
        began_ns = stage.now_ns
        far.peers.do(bytes(100_000))
        assert stage.now_ns - began_ns < 20_000_000
        stage.run(0.25)
        warnings.append(far.warning)

    assert all(OUTRUN in each for each in warnings[50:])
    stage.until(lambda: not far.warning)
    assert far.has_caught_up


@pytest.mark.extra
def test_a_follower_needs_one_snapshot_while_the_writes_are_slower_than_its_link(
    stage: Simulated, kind: type[Peers], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.replication.log.snapshot_transfer.SHARE", 8)
    far = FarPeer(stage, kind, snapshot_bytes=1 << 18, keep_bytes=0)
    far.miss([100_000] * 30)

    for _ in range(60):
        far.peers.do(bytes(40_000))
        stage.run(0.5)

    assert (len(stage.logged("snapshot_installed", far.name)), far.warning) == (1, "")


@pytest.mark.parametrize("trouble", ["none", "cut", "restart"])
def test_a_large_promise_crosses_the_link_once_and_elects_a_leader(stage: Simulated, trouble: str) -> None:
    peers = PaxosPeers(stage, heartbeat=100_000_000, election_timeout=800_000_000)
    peers.do(b"x")
    leader = peers.leader()
    near, far = (name for name in peers.names if name != leader)
    size = 3_000_000
    peers.begin(bytes(size))
    stage.until(lambda: any(each.window.is_bulk for each in peers.peer(leader).core.leadership.progress.values()))
    stage.hold("*", leader, SlotsAccepted, HeartbeatReply)  # both others accept the values, and nothing is chosen
    stage.run(0.2)
    stage.do("narrow", far, others=(near,), bits_per_s=BITS_PER_S)
    stage.do("far", far, others=(near,), by_ns=75_000_000)
    ways = [stage.sim.network.way(*ends).bottlenecks[0] for ends in ((near, far), (far, near))]

    stage.kill(leader, stay=True)
    stage.kill("user", stay=True)
    stage.run(3)
    if trouble == "cut":
        stage.do("cut", near, others=(far,))
    elif trouble == "restart":
        stage.kill(near if peers.peer(far).core.scout else far)
    stage.until(lambda: len(stage.logged("became_leader")) == 2, within=1.3 * size / BYTES_PER_S + 3)

    assert size < sum(way.passed_bytes for way in ways) < (1.1 if trouble == "none" else 1.4) * size
    stage.until(lambda: bool(peers.leaders()))
    assert len(peers.items(peers.leader())[-1]) == size


@pytest.mark.parametrize(
    ("took_ns", "size_max"), [(1, INFLIGHT_SIZE_MAX), (LATE_NS, FIRST_SIZE), (LATE_NS + 1, SIZE_MIN)]
)
def test_the_window_follows_the_time_of_the_acknowledgements(took_ns: int, size_max: int) -> None:
    window = SendWindow()

    for index in range(1, 20):
        window.add(index, window.size_max // 2, 0)
        window.acknowledged(index, took_ns)

    assert window.size_max == size_max


def test_a_follower_gives_its_status_in_time_while_it_catches_up(stage: Simulated, kind: type[Peers]) -> None:
    far = FarPeer(stage, kind)
    far.miss([500_000] * 6)
    stage.run(2)
    status = RaftAdmin.status_query if kind is Peers else PaxosAdmin.status_query

    with pytest.raises(AskTimeout):  # that second does not suffice to connect, too
        stage.ask(far.name, status, STATUS_S)
    stage.run(1)

    assert stage.ask(far.name, status, STATUS_S).applied < 7


@pytest.mark.extra
def test_a_follower_behind_the_slowest_link_gets_a_large_value_in_one_session(
    stage: Simulated, kind: type[Peers]
) -> None:
    far = FarPeer(stage, kind, 8 * RATE_MIN)
    link = stage.sim.processes[far.leader].kernel.peers.links[far.name]
    session = link.session

    far.peers.do(bytes(1_000_000))
    stage.run(1.5 * 1_000_000 / RATE_MIN)

    assert (far.has_caught_up, link.session) == (True, session)
