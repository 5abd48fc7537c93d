"""Which pods a launcher accepts, and which clusters and updates an export accepts. Without a cluster."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.launchers.virtual_runs import built, node, virtual
from zactor.kubernetes import launcher
from zactor.kubernetes.checks import of_nodes, of_quorums, of_volumes
from zactor.kubernetes.inside import Card, Inside, Keys, Speaks
from zactor.kubernetes.kubectl import is_ready
from zactor.kubernetes.layout import PodSet, Quorum, in_pods
from zactor.launchers.remote.connection import socket_of
from zactor.topology.model import Resources


class Tunnel:
    is_closed = False

    def close(self) -> None:
        self.is_closed = True


@virtual
async def test_of_two_pods_of_one_name_the_later_counts_and_a_foreign_one_never(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[Any] = []
    monkeypatch.setattr(launcher, "TunnelExchange", lambda _address, _key, *given: calls.extend(given))
    given = Inside("", "127.0.0.1", "", tmp_path, Keys("", "", ""), in_pods(built(node("n", 2)), "space"))
    board = launcher.Switchboard(given, lambda _text: None, lambda: calls.append("gave up"))
    old, new, other, foreign = (Tunnel() for _ in range(4))

    def greet(tunnel: Tunnel, pod: str, process: str, began_ns: int = 1, runs: bool = True, **speaks: Any) -> bytes:
        return calls[0](tunnel, msgspec.json.encode(Card(pod, process, began_ns, runs, Speaks(**speaks))))

    assert [greet(old, "t-n-0", "n/0"), greet(old, "t-n-0", "n/0"), old.is_closed] == [b"", b"", False]
    assert [greet(new, "t-n-0", "n/0", 2), old.is_closed] == [b"", True]
    assert b"newer pod" in greet(old, "t-n-0", "n/0")
    assert b"has no process" in greet(foreign, "t-n-1", "gone")
    assert b"cannot talk" in greet(other, "t-n-1", "n/1", runs=False, hand=0)
    assert (board.others, board.misfit, board.complete.is_set()) == ({foreign: "gone"}, "", False)
    assert [greet(other, "t-n-1", "n/1"), board.complete.is_set()] == [b"", True]
    assert b"cannot talk" in greet(Tunnel(), "t-n-1", "n/1", hand=0)
    assert calls[-1] == "gave up"

    calls[1](old)
    assert socket_of(tmp_path, "t-n-0").exists()
    for tunnel in (new, other, foreign):
        calls[1](tunnel)
    assert (socket_of(tmp_path, "t-n-0").exists(), board.others) == (False, {})


def made(quorum: Quorum, storage_class: str = "") -> Any:
    """Return what the checks need of the manifests. Each pod asks for one core and 1 GiB."""
    return SimpleNamespace(
        quorums=[quorum],
        sets=[PodSet(f"t-{each}", each, ()) for each in quorum.components],
        name=lambda component: f"t-{component}",
        requests=lambda _pods: Resources(1000, 1 << 30),
        options=SimpleNamespace(together=False, storage_class=storage_class),
    )


def computer(cpu: str = "1", memory: str = "1Gi", effect: str = "") -> dict[str, Any]:
    taints = [{"key": "dedicated", "effect": effect}] if effect else []
    return {"spec": {"taints": taints}, "status": {"allocatable": {"cpu": cpu, "memory": memory}}}


@pytest.mark.parametrize(
    ("there", "fits"),
    [
        (computer(), True),
        (computer("999m"), False),
        (computer(memory="1G"), False),
        (computer(effect="PreferNoSchedule"), True),
        (computer(effect="NoExecute"), False),
    ],
)
def test_a_pod_needs_a_computer_with_its_cores_and_its_memory(there: dict[str, Any], fits: bool) -> None:
    assert (not list(of_nodes(made(Quorum(("kv",), 1, 0, "", "")), [there]))) == fits


@pytest.mark.parametrize(
    ("pods", "spare", "copies", "needed"),
    [(2, 0, 0, 1), (3, 1, 0, 3), (5, 2, 0, 3), (4, 1, 0, 4), (9, 1, 2, 1), (9, 1, 3, 3), (9, 1, 4, 4), (9, 1, 5, 3)],
)
def test_a_quorum_needs_so_many_computers_that_it_can_lose_one(pods: int, spare: int, copies: int, needed: int) -> None:
    manifests = made(Quorum(("kv",), pods, spare, "", "", copies))

    accepted = [count for count in range(6) if not list(of_nodes(manifests, [computer()] * count))]

    assert accepted == list(range(needed, 6))


def test_a_named_storage_class_must_exist_or_have_volumes_made_by_hand() -> None:
    manifests = made(Quorum(("kv",), 1, 0, "", ""), "ssd")
    default = {"metadata": {"name": "slow", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}

    assert list(of_volumes(manifests, [default], [{"spec": {"storageClassName": "slow"}}]))
    assert not list(of_volumes(manifests, [{"metadata": {"name": "ssd"}}]))
    assert not list(of_volumes(manifests, [], [{"spec": {"storageClassName": "ssd"}}]))


def pod(name: str, ready: bool = True, revision: str = "old", **more: str) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"controller-revision-hash": revision}, **more}
    return {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": str(ready)}]}}


def test_a_pod_that_is_being_deleted_is_not_ready() -> None:
    assert [is_ready(each) for each in (pod("a"), pod("a", False), pod("a", deletionTimestamp="now"))] == [1, 0, 0]


@pytest.mark.parametrize(
    ("pods", "changed", "is_refused"),
    [
        ("ooo", "a", False),
        ("o-o", "", False),
        ("o-o", "a", True),
        ("oo-", "a", True),
        ("ooO", "a", True),
        ("ooN", "a", False),
        ("oNN", "a", False),
        ("oNn", "a", True),
        ("OoN", "a", True),
        ("ooN", "b", True),
        ("ooN", "ab", True),
    ],
)
@pytest.mark.parametrize("change", [{"replicas": 9}, {"template": {"containers": ["one", "two"]}}], ids=["size", "pod"])
def test_an_update_takes_no_second_pod_from_a_quorum(pods: str, changed: str, is_refused: bool, change: Any) -> None:
    """Each pod of the set `a` is old or new, a capital is not ready, and `-` is missing. The set `b` has no pods."""

    def sets(changed: str) -> list[dict[str, Any]]:
        status = {"currentRevision": "o", "updateRevision": "n"}
        specs = {"a": {"replicas": 3}, "b": {"replicas": 0}}
        return [
            {
                "kind": "StatefulSet",
                "metadata": {"name": f"t-{name}"},
                "spec": spec | {"template": {"containers": ["one"]}} | (change if name in changed else {}),
                "status": status,
            }
            for name, spec in specs.items()
        ]

    there = [pod(f"t-a-{index}", each.islower(), each.lower()) for index, each in enumerate(pods) if each != "-"]

    assert bool(list(of_quorums(made(Quorum(("a", "b"), 3, 1, "", "")), sets(changed), sets(""), there))) == is_refused
