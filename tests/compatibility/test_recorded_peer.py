"""Peers replay from the recordings of 0.2.0, whose journals named another version and had no file `length`.

Both archives are from f72aab8b, of one of three peers of a store in `zactor sim`. `peer.tar.xz` is from before and
after a power failure. In `peers_with_faults.tar.xz`, each peer meets a case for which a rule has changed since.
"""

import subprocess
from pathlib import Path

import pytest

from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from tests.live.running import unpack
from tests.support.older import python_with
from zactor.debug.replay import Replay
from zactor.recording.file import read

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _former_tokens(monkeypatch):
    """A first start draws another token today, for which there is no switch. All else is compared."""
    monkeypatch.setattr("zactor.replication.identity.draw_token", lambda rng: rng.getrandbits(52) + 1)


@pytest.mark.parametrize("file", ["kv.1.1.rec", "kv.1.2.rec"])
def test_a_peer_of_0_2_0_does_the_same_today(tmp_path, file):
    unpack(Path(__file__).with_name("peer.tar.xz"), tmp_path)

    outcome = Replay(read(tmp_path / file), "kv/1", RaftPeer).run()

    assert outcome.difference is None
    assert outcome.outputs > 20


@pytest.mark.parametrize(
    ("file", "node", "kind"),
    [
        ("paxos-elected.rec", "kv/1", PaxosPeer),
        ("raft-slow.rec", "kv/0", RaftPeer),
        ("raft-torn.rec", "kv/1", RaftPeer),
    ],
    ids=["a scout leads after its sync", "a slow disk", "a torn end"],
)
def test_a_peer_of_0_2_0_is_replayed_by_the_rules_that_it_had(tmp_path, file, node, kind):
    unpack(Path(__file__).with_name("peers_with_faults.tar.xz"), tmp_path)

    outcome = Replay(read(tmp_path / file), node, kind).run()

    assert outcome.difference is None
    assert outcome.outputs > 100


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize(("name", "kind"), [("raft", RaftPeer), ("paxos", PaxosPeer)])
def test_a_lone_peer_of_0_2_0_goes_on_ticking_in_its_replay(tmp_path, tmp_path_factory, name, kind):
    node = f"{{kind: {name}.peer, settings: {{machine: kv.store}}}}"
    sim = "{workload: kv.workload, clients: 1, settings: {rest_ms: 100}, for: 3s}"
    topology = f"name: lone\nnodes:\n  kv: {node}\n  fenced: {{kind: kv.fenced}}\nsim: {sim}\nnemesis: []\n"
    (tmp_path / "lone.yaml").write_text(topology)
    older = python_with("0.2.0", tmp_path_factory)
    subprocess.run([older, "-m", "zactor", "sim", "lone.yaml", "--seed", "1", "--record=full", "--dir=."], cwd=tmp_path)

    outcome = Replay(read(min(tmp_path.rglob("kv.*.rec"))), "kv", kind).run()

    assert outcome.difference is None
    assert outcome.outputs > 100
