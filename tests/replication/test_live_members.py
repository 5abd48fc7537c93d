"""Real processes: a removal is in the log with the launcher's stamp, and outlives a new name and a new launcher."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.live.running import eventually
from zactor.message import encode
from zactor.replication.members.membership import KeptOut

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """name: out
nodes:
  %s: {kind: raft.peer, replicas: %d, %s settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 1s}}
"""


@pytest.fixture
def place() -> Iterator[Place]:
    place = Place()
    yield place
    place.shell("zactor down")
    place.close()


def test_a_removed_peer_stays_out_until_it_has_left_the_topology(place: Place) -> None:
    def run(line: str) -> str:
        done = place.shell(f"zactor {line}")
        assert not done.code, done.err
        return done.out

    def up(node: str, replicas: int, more: str = "") -> None:
        (place.folder / "out.yaml").write_text(TOPOLOGY % (node, replicas, more))
        run("up -d out.yaml --timeout 120s")

    def voters() -> int:
        run("kv put key value")  # a leader serves, and has looked at its group
        peers = map(json.loads, run("raft status --json").splitlines())
        return next(len(each["members"]["voters"]) for each in peers if each["role"] == "leader")

    def newest(pattern: str) -> Path:
        return max(place.folder.rglob(pattern), key=lambda path: path.stat().st_mtime_ns)

    up("kv", 2)
    up("kv", 3)
    run("raft remove kv/2")
    stamp = json.loads(newest("book.json").read_text())["stamp"]
    assert encode(KeptOut(("kv/2",), stamp["series"], 1)) in b"".join(
        map(Path.read_bytes, place.folder.rglob("journal.1"))
    )
    for peer in ("kv/0", "kv/1"):
        run(f"replay {peer}")

    up("db", 3, "was: kv,")
    assert voters() == 2
    run("down")
    up("db", 3)
    assert voters() == 2

    up("db", 2)
    assert voters() == 2
    run("down")
    up("db", 3)
    eventually(lambda: voters() == 3, 60)
