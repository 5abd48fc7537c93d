"""Replicas of `paxos.peer` are one group without the link `peers`. Separate stores are never merged."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.running import eventually, private_runtime, tried, zactor
from zactor.errors import UserError
from zactor.launchers.control import Apply, ask_launcher
from zactor.live.home.folders import Home
from zactor.topology.read import load

pytestmark = pytest.mark.costly

TOPOLOGY = "name: apart\nnodes:\n  kv: {kind: %s.peer, replicas: 3, %ssettings: {machine: kv.store}}\n"
NAMES = ("kv/0", "kv/1", "kv/2")
ROLES = """name: roles
nodes:
  acceptor: {kind: paxos.acceptor, replicas: 3, links: {acceptors: %s, peers: kv}}
  kv: {kind: paxos.proposer, replicas: 2, links: {acceptors: acceptor, peers: kv}, settings: {machine: kv.store}}
"""


def test_only_a_peer_with_all_roles_is_linked_to_its_replicas(tmp_path: Path) -> None:
    (tmp_path / "peers.yaml").write_text(TOPOLOGY % ("paxos", ""))
    (tmp_path / "roles.yaml").write_text((ROLES % "acceptor").replace(", peers: kv}, settings", "}, settings"))

    assert load(tmp_path / "peers.yaml").nodes["kv"].links == {"peers": ("kv",)}
    with pytest.raises(UserError, match="it lacks kv/1, so the acceptors would discard values that only this proposer"):
        load(tmp_path / "roles.yaml")


def test_acceptors_that_do_not_know_each_other_are_refused(tmp_path: Path) -> None:
    (tmp_path / "roles.yaml").write_text(ROLES % "[]")

    with pytest.raises(UserError, match="it lacks acceptor/1, acceptor/2, so the acceptors could form separate groups"):
        load(tmp_path / "roles.yaml")


@pytest.mark.extra
@pytest.mark.parametrize("kind", ["paxos", "raft"])
@pytest.mark.parametrize("is_running", [False, True], ids=["after down", "while they run"])
def test_separate_stores_refuse_until_each_is_saved_and_one_is_chosen(tmp_path, kind: str, is_running: bool) -> None:
    def run(line: str, code: int = 0) -> str:
        done = zactor(*line.split(), folder=tmp_path, code=code)
        return done.stderr if code else done.stdout.strip()

    def up(links: str, *flags: str) -> str:
        (tmp_path / "apart.yaml").write_text(TOPOLOGY % (kind, links))
        done = tried("up", "-d", "apart.yaml", *flags, folder=tmp_path)
        return done.stdout + done.stderr

    with private_runtime():
        try:
            up("links: {peers: []}, ")
            for name in NAMES:
                run(f"kv put owner {name} -n {name}")
            (tmp_path / "apart.yaml").write_text(TOPOLOGY % (kind, ""))
            refused = tried("up", "-d", "apart.yaml", folder=tmp_path)
            assert (refused.returncode != 0, "cannot be linked while they run" in refused.stderr) == (True, True)
            if is_running:  # as in Kubernetes, where no command is in between
                home = Home(tmp_path / ".zactor" / "apart", "apart")
                ask_launcher(home, Apply(load(tmp_path / "apart.yaml"), False, 30.0))
            else:
                run("down")
                assert "3 degraded" in up("")
            eventually(lambda: tried(kind, "status", folder=tmp_path).stderr.count("are separate stores") == 3)
            for request in ("get owner --read eventual", "put owner nobody"):
                assert "kv save FILE" in run(f"kv {request} --timeout 2s", code=1)

            up("links: {peers: []}, ")
            assert tuple(run(f"kv get owner -n {name}") for name in NAMES) == NAMES
            run("kv save one.kv -n kv/1")
            run("down")
            up("", "--discard-state", "kv/1", "--discard-state", "kv/2")
            assert run("kv get owner -n kv/2") == "kv/0"
        finally:
            tried("down", folder=tmp_path)
