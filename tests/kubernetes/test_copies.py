"""`configs/shop` with three copies on a real Kubernetes of three computers."""

from __future__ import annotations

import shutil

import pytest

from tests.docs.pages import ROOT
from tests.hosts.test_copies import SHOP
from tests.kubernetes.applied import Applied
from tests.kubernetes.cluster import Cluster, missing
from tests.stateful.entities.shopping import shopping

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.cluster,
    pytest.mark.skipif(bool(missing()), reason=missing()),
]


def test_no_order_is_lost_while_a_computer_is_drained_a_volume_deleted_and_pods_come_and_go(cluster: Cluster) -> None:
    shutil.copy(ROOT / "configs/shop/shop.py", cluster.folder / "configs")
    counts = dict.fromkeys(SHOP, "3") | {"carts": '"${n}"'}
    lines = [f"  {node}: {{{kind}, replicas: {counts[node]}, copies: 3, shards: 4}}" for node, kind in SHOP.items()]
    (cluster.folder / "configs/shop.yaml").write_text("\n".join(["name: shop", "vars: {n: 3}", "nodes:", *lines]))
    with Applied(cluster, "shop") as shop:
        shop.apply()
        shop.ready()
        with shopping(cluster.enter, shop.key()) as goes_on:
            drain = "kubectl drain --delete-emptydir-data --pod-selector=app.kubernetes.io/instance=shop"
            cluster.sh(f"{drain} two --timeout=120s")
            goes_on("a computer is drained")
            second = cluster.sh(f"{drain},app.kubernetes.io/component=stock three --timeout=2s", check=False)
            cluster.sh("kubectl uncordon two three")
            assert "disruption budget" in second.stderr
            shop.ready()

            shop.kubectl("delete pvc state-shop-stock-0 --wait=false")
            shop.kubectl("delete pod shop-stock-0")
            shop.ready()
            shop.kubectl("delete pod shop-stock-1")
            shop.ready()
            goes_on("a volume is deleted, and then another pod")

            def pods():
                return {name: pod["metadata"]["uid"] for name, pod in shop.pods().items() if "launcher" not in name}

            before = pods()
            shop.apply("--set n=4")
            shop.ready()
            goes_on("a fourth pod has come")
            refused = cluster.sh(shop.export, check=False)
            assert refused.returncode == 2
            assert "zactor state drain carts/3 -t" in refused.stderr
            shop.zactor("state drain carts/3")
            shop.apply()
            shop.kubectl("wait --for=delete pod/shop-carts-3 --timeout=120s")
            shop.ready()
            goes_on("and has gone")
            assert pods() == before
