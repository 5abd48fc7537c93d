"""On a real Kubernetes: a gateway that hangs, the flags for strict clusters, and a new key for a topology."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.kubernetes.applied import Applied
from tests.kubernetes.cluster import Cluster, missing, until

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.cluster,
    pytest.mark.skipif(bool(missing()), reason=missing()),
]

WEB = """\
name: hanging
peer_timeout: 3s
liveness_timeout: 20s
nodes:
  web:
    kind: gateway.asgi
    replicas: 2
    stop_timeout: 1s
    settings: {listen: "0.0.0.0:8443", app: "./app.py:app", certificate: tls.pem, private_key: tls.key, tokens: false}
"""

APP = """\
import socket, time
async def app(scope, receive, send):
    if scope["type"] == "http":
        while scope["path"] == "/hang":
            time.sleep(1)
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": socket.gethostname().encode() + b"\\n"})
"""

CERTIFY = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=t -keyout tls.key -out tls.pem"


def test_a_hung_gateway_leaves_its_service_and_is_restarted_after_the_liveness_timeout(cluster: Cluster) -> None:
    folder = cluster.folder / "hanging"
    folder.mkdir()
    (folder / "hanging.yaml").write_text(WEB)
    (folder / "app.py").write_text(APP)
    cluster.sh(f"cd hanging && {CERTIFY}")
    with Applied(cluster, "hanging") as web:
        web.export = web.export.replace("configs/", "hanging/")

        def answering() -> set[str]:
            """Return the pods that answer 20 connections to the Service, and "none" if one gets no answer."""
            call = f"curl -sk -m 2 https://hanging-web-gateway.{web.space}.svc:8443/"
            return set(cluster.sh(f"for _ in $(seq 20); do {call} || {{ echo none; break; }}; done").stdout.split())

        def restarts() -> list[int]:
            pods = web.pods()
            return [
                pods[f"hanging-web-{number}"]["status"]["containerStatuses"][0]["restartCount"] for number in (0, 1)
            ]

        web.apply()
        web.ready()
        until(lambda: answering() == {"hanging-web-0", "hanging-web-1"})

        cluster.sh(f"curl -sk -m 5 https://hanging-web-0.hanging-web.{web.space}.svc:8443/hang", check=False)

        until(lambda: answering() == {"hanging-web-1"})
        assert restarts() == [0, 0]
        assert '"process_silent"' in web.kubectl("logs hanging-web-0")
        until(lambda: restarts() == [1, 0], every_s=3)
        until(lambda: answering() == {"hanging-web-0", "hanging-web-1"}, every_s=3)


USER = 1_000_680_000

ADMISSION = """\
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: SPACE}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: SPACE}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  matchConditions:
    - {name: no-user, expression: "!has(object.spec.securityContext) || !has(object.spec.securityContext.runAsUser)"}
  reinvocationPolicy: Never
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >
          Object{spec: Object.spec{securityContext: Object.spec.securityContext{runAsUser: USER, fsGroup: USER}}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: SPACE}
spec: {policyName: SPACE}
"""
"""Does what OpenShift does: a pod without a user gets the namespace's number as its user and as its volumes' group."""


def assign_users(applied: Applied) -> None:
    policy = Path(applied.cluster.folder, f"{applied.space}-users.yaml")
    policy.write_text(ADMISSION.replace("SPACE", applied.space).replace("USER", str(USER)))
    applied.kubectl(f"apply -f {policy}")
    applied.kubectl(f"label namespace {applied.space} pod-security.kubernetes.io/enforce=privileged --overwrite")
    trial = f"kubectl -n {applied.space} run trial --image=none --dry-run=server -o json"
    until(lambda: str(USER) in applied.cluster.sh(trial, check=False).stdout)
    applied.kubectl(f"label namespace {applied.space} pod-security.kubernetes.io/enforce=restricted --overwrite")


def test_a_store_runs_as_the_user_that_the_cluster_gives_and_its_egress_rules_are_accepted(cluster: Cluster) -> None:
    """No plugin of this cluster enforces network policies. `test_flags.py` checks what the rules allow."""
    with Applied(cluster, "raft-kv") as store:
        assign_users(store)
        store.apply("--any-user --egress")
        store.ready()

        assert store.kubectl("exec raft-kv-kv-0 -- id -u") == f"{USER}\n"
        store.zactor("kv put greeting hello")
        assert store.zactor("kv get greeting") == "hello\n"
        policies = json.loads(store.kubectl("get networkpolicies -o json"))["items"]
        assert [each["spec"]["policyTypes"] for each in policies] == [["Ingress", "Egress"], ["Egress"]]
        advice = cluster.sh(f"{store.export} --any-user").stderr
        assert "delete networkpolicy/raft-kv-clients" in advice


def test_a_topology_gets_a_new_key_and_keeps_its_state(cluster: Cluster) -> None:
    with Applied(cluster, "raft-kv") as store:
        store.apply()
        store.ready()
        file = store.key()
        cluster.sh(f"zactor kv put greeting hello -t {file} && mv {file} old-{file}")
        old = json.loads(store.kubectl("get secret raft-kv-keys -o json"))["data"]

        cluster.sh(f"kubectl delete -f {store.space} --cascade=foreground && rm {store.space}/1-keys.yaml")
        store.apply()
        store.ready()

        new = json.loads(store.kubectl("get secret raft-kv-keys -o json"))["data"]
        assert not set(old.values()) & set(new.values())
        assert cluster.sh(f"zactor kv get greeting -t old-{file}", check=False).returncode != 0
        store.zactor("key revoke load")
        assert cluster.sh(f"zactor kv get greeting -t {store.key()}").stdout == "hello\n"
