"""An export with fewer pods of a sharded node names the pods that would go, unless they were drained. No cluster."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from zactor.kernel.addresses import Sharding
from zactor.kubernetes.checks import going_instances, why_not_drained
from zactor.kubernetes.kubectl import Declined
from zactor.topology.model import Instance, NodeSpec, Process, Topology


def topology_with(replicas: int) -> Topology:
    node = NodeSpec("carts", "shop.cart", replicas, {}, {}, None, sharding=Sharding())
    processes = tuple(
        Process(name, 1, "tcp", (Instance(name, "carts", node.kind, "/t", {}, {}, None, sharding=node.sharding),))
        for name in node.instances()
    )
    return Topology("t", "t.yaml", "/t", {"carts": node}, processes, ())


def cluster_with(replicas: int, drained: set[str]) -> Any:
    def run(*words: str) -> None:
        if not drained.issuperset(words[words.index("--check") + 1 :]):
            raise Declined("command terminated with exit code 2")

    applied = {"metadata": {"name": "t-carts"}, "spec": {"replicas": replicas}}
    return SimpleNamespace(get=lambda _kind, *names: [applied] if "t-carts" in names else [], run=run)


def test_each_pod_that_goes_must_have_been_drained() -> None:
    wanted = topology_with(3)
    going = going_instances(wanted, cluster_with(5, set()))

    assert going == ["carts/3", "carts/4"]
    assert going_instances(wanted, cluster_with(3, set())) == going_instances(wanted, cluster_with(2, set())) == []
    assert "state drain carts/3 carts/4" in why_not_drained(wanted, cluster_with(5, {"carts/4"}), going, "")
    assert why_not_drained(wanted, cluster_with(5, set(going)), going, "") == ""
