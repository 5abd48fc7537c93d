"""A store on Paxos with real processes: the commands of the store do not notice, whatever is killed or lost."""

from __future__ import annotations

import json
import os
import signal
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from ruamel.yaml import YAML

from nodes.paxos.cli import roles_of
from tests.live.running import Launched, eventually, private_runtime, tried, zactor
from zactor import UserError
from zactor.topology.model import Topology
from zactor.topology.read import read

pytestmark = pytest.mark.live

CONFIGS = Path(__file__).parents[3] / "configs"
NAMES = ["kv/0", "kv/1", "kv/2"]


@pytest.fixture(scope="module", autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Launched]:
    topology = (CONFIGS / "paxos-kv.yaml").read_text()
    with Launched(tmp_path, topology.replace("replicas: 3\n", "replicas: 3\n    record: full\n")) as launched:
        yield launched.ready()


def run(launched: Launched, *arguments: str, code: int = 0) -> str:
    """The command's output, or its one line of error when it has to fail."""
    done = zactor(*arguments, folder=launched.folder, code=code)
    assert "Traceback" not in done.stderr
    return done.stderr if code else done.stdout


def status(launched: Launched) -> dict[str, dict[str, Any]]:
    """The status of each peer, by its own word."""
    done = tried("paxos", "status", "--json", folder=launched.folder)
    return {each["node"]: each for each in map(json.loads, done.stdout.splitlines())}


def leader(launched: Launched) -> str:
    """The leader's name, as soon as there is one."""
    return eventually(
        lambda: next((name for name, each in status(launched).items() if each.get("role") == "leader"), "")
    )


def all_have(launched: Launched, *keys: str) -> bool:
    """Whether every peer has these, and nothing else."""
    found = status(launched)
    if any("error" in each for each in found.values()):
        return False
    same = len({(each["applied"], each["digest"]) for each in found.values()}) == 1
    return same and [run(launched, "kv", "get", key).strip() for key in keys] == [key.upper() for key in keys]


def test_only_name_and_kind_differ_from_the_store_on_raft() -> None:
    ours, theirs = (YAML(typ="safe").load(CONFIGS / f"{name}.yaml") for name in ("paxos-kv", "raft-kv"))

    assert ours["nodes"]["kv"].pop("kind") == "paxos.peer"
    assert theirs["nodes"]["kv"].pop("kind") == "raft.peer"
    assert ours["nodes"] == theirs["nodes"]


@pytest.mark.extra
def test_leaders_that_are_killed_and_paused_are_replaced_and_every_peer_replays(group: Launched) -> None:
    run(group, "kv", "put", "a", "A")
    paused = leader(group)
    os.kill(group.pid(paused), signal.SIGSTOP)
    run(group, "kv", "put", "b", "B")
    os.kill(group.pid(paused), signal.SIGCONT)
    os.kill(group.pid(leader(group)), signal.SIGKILL)
    run(group, "kv", "put", "c", "C")
    resigned = leader(group)
    run(group, "paxos", "resign")
    eventually(lambda: leader(group) != resigned)
    eventually(lambda: all_have(group, "a", "b", "c"))

    run(group, "down")

    for name in NAMES:
        assert "outputs as recorded" in zactor("replay", name, "-t", str(group.file), folder=group.folder).stdout


@pytest.mark.extra
def test_without_a_quorum_a_put_says_so(group: Launched) -> None:
    run(group, "kv", "put", "a", "A")
    for name in [name for name in NAMES if name != leader(group)]:
        run(group, "stop", name)

    said = run(group, "kv", "put", "b", "B", "--timeout", "2s", code=1)

    assert "no replica can answer for the group" in said
    assert run(group, "kv", "get", "a", "--read", "eventual").strip() == "A"
    assert "nobody leads" in zactor("paxos", "status", folder=group.folder, code=1).stderr


@pytest.mark.parametrize(
    ("role", "of_a_peer", "alone"),
    [
        ("leader", "proposer, acceptor, learner (leader)", "proposer (leader)"),
        ("scout", "proposer, acceptor, learner (candidate)", "proposer (candidate)"),
        ("replica", "proposer, learner", "proposer"),
        ("acceptor", "proposer, acceptor, learner", "acceptor"),
    ],
)
def test_the_table_has_the_roles_of_the_paper(role: str, of_a_peer: str, alone: str) -> None:
    assert (roles_of(role, has_all_roles=True), roles_of(role, has_all_roles=False)) == (of_a_peer, alone)


def test_a_leader_that_reconfigure_has_left_out_is_not_listed_as_an_acceptor(group: Launched) -> None:
    name = leader(group)
    assert status(group)[name]["is_acceptor"] is True
    others = [each for each in NAMES if each != name]

    run(group, "paxos", "reconfigure", *others)

    eventually(lambda: [each for each, peer in status(group).items() if peer["is_acceptor"]] == others)
    [row] = [line for line in run(group, "paxos", "status").splitlines() if line.startswith(name)]
    assert "proposer, learner" in row


@pytest.mark.parametrize(("role", "doing"), [("leader", "leader"), ("scout", "candidate")])
def test_a_leader_or_scout_need_not_be_an_acceptor(role: str, doing: str) -> None:
    assert roles_of(role, has_all_roles=True, is_acceptor=False) == f"proposer, learner ({doing})"


def test_only_a_stored_topology_may_have_the_kind_paxos_replica(tmp_path: Path) -> None:
    text = """
        name: roles
        nodes:
          acceptor: {kind: paxos.acceptor, links: {acceptors: acceptor, peers: kv}}
          kv: {kind: paxos.proposer, links: {acceptors: acceptor, peers: kv}, settings: {machine: kv.store}}
    """
    topology = read(textwrap.dedent(text), tmp_path / "t.yaml")
    content = msgspec.json.encode(msgspec.structs.replace(topology, text=""))

    stored = msgspec.json.decode(content.replace(b"paxos.proposer", b"paxos.replica"), type=Topology)

    assert msgspec.json.encode(stored) == content
    with pytest.raises(UserError, match=r"there is no kind 'paxos\.replica'\. The kinds are: .* paxos\.proposer, "):
        read(textwrap.dedent(text).replace("paxos.proposer", "paxos.replica"), tmp_path / "t.yaml")


def test_a_proposer_stores_its_state_under_the_kind_paxos_replica(tmp_path: Path) -> None:
    topology = """
        name: roles
        nodes:
          acceptor: {kind: paxos.acceptor, links: {acceptors: acceptor, peers: kv}}
          kv: {kind: paxos.proposer, links: {acceptors: acceptor, peers: kv}, settings: {machine: kv.store}}
        processes: {all: {nodes: [acceptor, kv]}}
    """
    with Launched(tmp_path, textwrap.dedent(topology)) as launched:
        run(launched.ready(), "kv", "put", "greeting", "hello", "-n", "kv")
        run(launched, "save", str(tmp_path / "saved"))
        run(launched, "down")
    assert any(b"paxos.replica" in each.read_bytes() for each in tmp_path.rglob("kv/*") if each.is_file())

    with Launched(tmp_path, textwrap.dedent(topology)) as launched:
        assert run(launched.ready(), "kv", "get", "greeting", "-n", "kv") == "hello\n"
        assert "proposer (leader)" in run(launched, "paxos", "status")
        assert status(launched)["kv"]["role"] == "leader"
        run(launched, "down")
        run(launched, "restore", str(tmp_path / "saved"), "-t", str(launched.file), "--yes")
