"""Manifests and their checks, without a cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from ruamel.yaml import YAML

from tests.docs.pages import ROOT
from zactor.errors import UserError
from zactor.kubernetes import checks, layout
from zactor.kubernetes.inside import Keys, Speaks
from zactor.kubernetes.manifests import SPEAKS, Manifests, Object, Options, as_yaml
from zactor.topology.model import Resources
from zactor.topology.read import read

pytestmark = pytest.mark.costly

KEYS = Keys("key", "token", "run")
CONFIGS = ROOT / "configs"


def made(base: str, more: str = "", **options: bool) -> Manifests:
    return Manifests(read(f"include: {base}.yaml\n{more}", CONFIGS / "t.yaml"), Options(image="i", **options))


def templates(manifests: Manifests) -> dict[str, Object]:
    return {name: objects[-1]["spec"]["template"] for name, objects in manifests.files(KEYS).items() if name > "4"}


def test_the_manifests_of_a_store(golden: Callable[[Path, str], None]) -> None:
    golden(Path(__file__).with_name("raft-kv.txt"), "".join(map(as_yaml, made("raft-kv").files(KEYS).values())))


def test_a_change_replaces_the_launcher_and_the_pods_of_its_node_alone() -> None:
    before, after = (
        templates(made("quickstart", more)) for more in ("", "nodes: {greeter: {settings: {salutation: Hi}}}")
    )

    assert [name for name in before if before[name] != after[name]] == ["4-launcher.yaml", "5-greeter.yaml"]


def test_manifests_do_not_depend_on_the_folder_of_the_project(tmp_path: Path) -> None:
    assert str(ROOT) not in str(made("bank").files(KEYS))
    text = (CONFIGS / "quickstart.yaml").read_text()
    here, there = (Manifests(read(text, each / "t.yaml"), Options(image="i")) for each in (CONFIGS, tmp_path))

    assert here.files(KEYS) == there.files(KEYS)


@pytest.mark.parametrize(
    ("base", "more", "quorums"),
    [
        ("raft-kv-5", "", [(("kv",), 5, 2)]),
        ("raft-kv", "nodes: {kv: {replicas: 2}}", [(("kv",), 2, 0)]),
        ("raft-kv", "processes: {two: {nodes: [kv/0, kv/1]}}", [(("kv-2", "two"), 2, 0)]),
        ("paxos-roles", "", [(("acceptor",), 3, 1)]),
        ("files", "", [(("metadata",), 3, 1), (("far", "near"), 4, 3)]),
        ("bank", "", []),
    ],
)
def test_quorums_know_how_many_pods_they_can_lose(base: str, more: str, quorums: list[object]) -> None:
    assert [each[:3] for each in made(base, more).quorums] == quorums


@pytest.mark.parametrize(
    ("more", "is_warned"),
    [
        ("", False),
        ("nodes: {kv: {replicas: 1}}", False),
        ("nodes: {kv: {replicas: 2}}", True),
        ("processes: {two: {nodes: [kv/0, kv/1]}}", True),
    ],
)
def test_a_budget_that_allows_no_drain_is_warned_of(more: str, is_warned: bool) -> None:
    manifests = made("raft-kv", more)
    budgets = [each for each in manifests.files(KEYS)["3-policies.yaml"] if each["kind"] == "PodDisruptionBudget"]
    blocking = [each["metadata"]["name"] for each in budgets if not each["spec"]["maxUnavailable"]]

    assert len(blocking) == len(manifests.warnings) == is_warned
    assert all(f"budget {name} allows no drain" in manifests.warnings[0] for name in blocking)


def test_a_new_liveness_timeout_replaces_all_pods_and_a_wrong_one_is_named() -> None:
    without, short, long = (
        templates(made("raft-kv", more))["5-kv.yaml"] for more in ("", "liveness_timeout: 1m", "liveness_timeout: 2m")
    )

    assert without != short != long
    with pytest.raises(UserError, match=r"t.yaml:2:19: liveness_timeout: .*1s"):
        made("raft-kv", "liveness_timeout: 10ms")


def test_a_file_server_has_the_zone_of_its_computer_and_room_for_its_capacity() -> None:
    manifests = made("quickstart", "hosts: {a: {address: 10.0.0.1}}\nnodes: {store: {settings: {capacity: 8GiB}}}")
    placed = {each.host: each for each in layout.in_pods(manifests.topology, "shop", "computer-7").processes}

    assert placed["quickstart-store-1"].instances[0].settings["zone"] == "computer-7"
    assert manifests.requests(manifests.sets[1]).disk_bytes == 11 << 30


@pytest.mark.parametrize("written", ["cpu: 0.5, memory: 512MiB, disk: 1GiB", "cpu: 500m, memory: 512Mi, disk: 1Gi"])
def test_resources_are_read_in_both_spellings(written: str) -> None:
    manifests = made("raft-kv", f"nodes: {{kv: {{resources: {{{written}}}}}}}")

    assert manifests.requests(manifests.sets[0]) == Resources(500, 512 << 20, 1 << 30)


@pytest.mark.parametrize(
    ("more", "says"),
    [
        ("name: 1st", "must begin with a letter"),
        (f"name: {'x' * 50}", "at most 52"),
        ("nodes: {launcher: {kind: hello.greeter}}", "rename launcher"),
        ("nodes: {a_b: {kind: hello.greeter}, a-b: {kind: hello.greeter}}", "both be called raft-kv-a-b"),
        ("nodes: {kv: {resources: {cpu: [1]}}}", "resources.cpu: expected a number of cores"),
        ("nodes: {kv: {resources: {memory: 1KiB}}}", "expected at least 64MiB"),
        (f"try: [{'x' * 250_000}]", "a ConfigMap holds at most 240KiB"),
    ],
    ids=lambda text: text[:30],
)
def test_what_kubernetes_would_refuse_is_named(more: str, says: str) -> None:
    with pytest.raises(UserError, match=says):
        made("raft-kv", more).files(KEYS)


@given(st.text("ab1 \n\r\t#:-'\"\\é\ufeff") | st.sampled_from(["on", "n", "1e3", "1_000", "0o17", "12:30"]))
def test_any_text_stays_itself_for_kubectl(text: str) -> None:
    objects = {"bare": text, "file": f"x{text}\n"}

    assert YAML(typ="safe", pure=True).load("%YAML 1.1\n" + as_yaml([objects])) == objects


def computer(*taints: str) -> Object:
    spec = {"taints": [{"key": key, "effect": "NoSchedule"} for key in taints]}
    return {"spec": spec, "status": {"allocatable": {"cpu": "1900m", "memory": "4000000Ki"}}}


def test_a_control_plane_holds_no_peer_and_a_drained_computer_will() -> None:
    two = [computer(), computer("node.kubernetes.io/unschedulable"), computer("node-role.kubernetes.io/control-plane")]

    assert "2 of 3 peers, since the cluster has only 2" in next(checks.of_nodes(made("raft-kv"), two))
    assert not list(checks.of_nodes(made("raft-kv", together=True), two))
    assert not list(checks.of_nodes(made("raft-kv"), [*two, computer()]))


def test_a_cluster_without_a_default_class_is_named() -> None:
    assert next(checks.of_volumes(made("bank"), [{"metadata": {"name": "ssd"}}])).endswith("--storage-class: ssd")
    assert next(checks.of_volumes(made("bank"), [])).endswith("install a provisioner of volumes")


@pytest.mark.parametrize(
    ("running", "fits"), [(Speaks(link=(1, 99)), True), (Speaks(link=(1, 1)), False), (Speaks(hand=0), False)]
)
def test_versions_need_a_protocol_in_common(running: Speaks, fits: bool) -> None:
    launcher = {"metadata": {"annotations": {SPEAKS: msgspec.json.encode(running).decode()}}}

    assert (not list(checks.of_version([launcher]))) == fits
