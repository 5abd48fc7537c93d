"""The flags `--egress` and `--any-user` of an export. Network policies are judged by the rules of their API."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.kubernetes.exported import Project

pytestmark = pytest.mark.costly

SAVING = ("--save-to", "s3://backups/t/")
CLIENT = {"zactor/client-of": "t"}
STRANGER = {"app": "other"}
DENY_ALL = {"podSelector": {"matchLabels": {}}, "policyTypes": ["Ingress", "Egress"]}


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    project = Project(tmp_path, monkeypatch)
    project.put("t.yaml", "name: t\nnodes: {greeter: {kind: hello.greeter, replicas: 2}}")
    return project


def templates(project: Project) -> dict[str, Any]:
    objects = project.objects()
    return {
        "launcher": objects["Deployment", "t-launcher"]["spec"]["template"],
        "greeter": objects["StatefulSet", "t-greeter"]["spec"]["template"],
        "save": objects["CronJob", "t-save"]["spec"]["jobTemplate"]["spec"]["template"],
    }


def allows(policies: Iterable[Any], direction: str, own: Any, other: Any, port: int, protocol: str = "TCP") -> bool:
    """Return whether a policy for the pod with the labels `own` has a rule for a connection with `other`."""

    def selects(peer: Any, labels: Any) -> bool:
        return peer["podSelector"]["matchLabels"].items() <= labels.items()

    side = "to" if direction == "Egress" else "from"
    return any(
        (side not in rule or any(selects(peer, other) for peer in rule[side]))
        and ("ports" not in rule or {"port": port, "protocol": protocol} in rule["ports"])
        for policy in policies
        if direction in policy["policyTypes"] and selects(policy, own)
        for rule in policy.get(direction.lower(), ())
    )


@pytest.mark.parametrize("flags", [(), ("--egress",)])
def test_only_with_egress_do_pods_reach_each_other_and_dns_where_all_is_denied(project: Project, flags: Any) -> None:
    assert project.export("t.yaml", *SAVING, *flags).code == 0
    policies = [DENY_ALL, *(each["spec"] for (kind, _), each in project.objects().items() if kind == "NetworkPolicy")]
    launcher, greeter, save = (each.get("metadata", {}).get("labels", {}) for each in templates(project).values())

    def connects(source: Any, target: Any, port: int) -> bool:
        return allows(policies, "Egress", source, target, port) and allows(policies, "Ingress", target, source, port)

    needed = [(greeter, launcher, 5002), (launcher, greeter, 5000), (greeter, greeter, 5001), (save, launcher, 9464)]
    assert {connects(*each) for each in (*needed, (CLIENT, greeter, 5000))} == {bool(flags)}
    for pod in (launcher, greeter, save, CLIENT):
        dns = {allows(policies, "Egress", pod, {}, port, kind) for port in (53, 5353) for kind in ("UDP", "TCP")}
        assert dns == {bool(flags)}
        assert not allows(policies, "Egress", pod, STRANGER, 443)
    assert not allows(policies, "Ingress", greeter, STRANGER, 5000)
    assert not allows(policies, "Egress", STRANGER, {}, 53)


def test_egress_names_what_it_leaves_out_and_an_export_without_it_names_the_policy_to_delete(project: Project) -> None:
    assert any(
        "network policy for the URL of --save-to" in each for each in project.export("t.yaml", *SAVING, "--egress").err
    )

    assert project.export("t.yaml", *SAVING).err[-1].endswith("kubectl delete networkpolicy/t-clients")


def test_with_any_user_no_pod_names_a_user_or_a_group_and_none_may_be_root(project: Project) -> None:
    assert project.export("t.yaml", *SAVING, "--any-user").code == 0

    for template in templates(project).values():
        assert template["spec"]["securityContext"]["runAsNonRoot"]
        assert not re.search("'(runAsUser|runAsGroup|fsGroup)'", str(template))
