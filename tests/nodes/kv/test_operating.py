"""A store with real processes in the hands of an operator: other replicas under load, a recovery, a restored file."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, Launched, command, eventually, private_runtime

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: operated
nodes:
  kv: {kind: KIND.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store}}
"""


@pytest.fixture(params=["raft", "paxos"])
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def store(kind: str, tmp_path: Path) -> Iterator[Launched]:
    with private_runtime(), Launched(tmp_path, TOPOLOGY.replace("KIND", kind)) as launched:
        yield launched.ready()


def run(store: Launched, *words: str, code: int = 0) -> str:
    done = subprocess.run(command(*words), cwd=store.folder, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def resize(store: Launched, before: int, after: int) -> str:
    (file,) = store.folder.glob("*.yaml")
    file.write_text(file.read_text().replace(f"replicas: {before}", f"replicas: {after}"))
    return run(store, "up", "-d", str(file))


def test_replicas_rise_and_fall_under_load_and_no_peer_that_stays_is_restarted(store: Launched) -> None:
    words = ("kv", "load", "--clients", "2", "--keys", "5", "--for", "10s", "--history", "h.jsonl")
    with subprocess.Popen(command(*words), cwd=store.folder, stdout=subprocess.DEVNULL) as load:
        said = resize(store, 3, 5) + resize(store, 5, 1)
        assert load.wait(PATIENCE_S) == 0

    assert "restarted" not in said
    assert "are linearizable" in run(store, "judge", "h.jsonl")


def test_after_a_recovery_and_a_restore_no_revision_is_given_again(store: Launched, kind: str) -> None:
    def put() -> int:
        return int(run(store, "kv", "put", "key", "value", "--timeout", "60s").split()[1])

    revisions = [put()]
    run(store, "kv", "save", "saved")
    run(store, "stop", "kv/1", "kv/2")
    assert "has no leader" in run(store, "kv", "status", code=1)
    run(store, kind, "recover", "kv/0", "--yes")
    run(store, "start", "kv/1", "kv/2")
    revisions.append(put())
    run(store, "kv", "restore", "saved", "--merge")
    revisions.append(put())

    assert revisions[0] + 10**15 < revisions[1] < revisions[2] - 1000 < 1 << 53
    assert "read the current values" in run(store, "kv", "watch", "key", "--start", str(revisions[1]), code=1)
    assert "--yes" in run(store, "kv", "delete", "--prefix", "", code=2)
    assert "1 deleted" in run(store, "kv", "delete", "--prefix", "", "--yes")
    eventually(lambda: any((store.home.state / "kv/1").glob("given-up.*")))
