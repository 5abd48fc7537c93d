"""`export` compares a topology with its last export."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.launchers.keeping import Operator
from zactor.errors import UserError
from zactor.launchers.state.exports import check_export, remember_export
from zactor.topology.read import read

pytestmark = pytest.mark.platform

TARGET = "kubernetes-default"
NODES = {"shop": "Counter", "docs": "Filer", "shard": ("Shard", {"replicas": 2})}


def export(folder: Path, nodes: dict, *discard: str, **more: object) -> list[str]:
    operator = Operator(folder)
    topology = read(operator.text(nodes, **more), folder / "t.yaml")
    lines = check_export(operator.home, topology, TARGET, discard)
    remember_export(operator.home, topology, TARGET)
    return lines


@pytest.mark.parametrize(
    ("nodes", "more", "said", "name"),
    [
        (NODES, {"processes": {"one": {"nodes": ["shop"]}}}, "shop would leave its volume", "shop"),
        (NODES | {"shop": ("Counter", {"replicas": 2})}, {}, "shop/0 would start without the state of shop", "shop"),
        (
            NODES | {"shard": ("Shard", {"replicas": 1})},
            {},
            "shard/1 would be removed without the agreement of shard",
            "shard/1",
        ),
    ],
)
def test_a_change_that_loses_a_volume_is_refused_until_it_is_meant(tmp_path: Path, nodes, more, said, name) -> None:
    assert "nothing to compare with" in export(tmp_path, NODES)[0]
    assert export(tmp_path, NODES) == []

    with pytest.raises(UserError, match=f"(?s){said}.*--discard-state {name}"):
        export(tmp_path, nodes, **more)

    export(tmp_path, nodes, name, **more)
    assert export(tmp_path, nodes, **more) == []


def test_a_node_that_may_have_files_and_one_that_is_taken_out_are_named(tmp_path: Path) -> None:
    export(tmp_path, NODES)

    assert export(tmp_path, {"texts": ("Filer", {"was": "docs"}), "shard": NODES["shard"]}) == [
        (
            "texts would start without the state of docs, which stays in its volume "
            "(this matters only if the node stores files)"
        ),
        "shop: not in the file, and the state is kept in the volume",
    ]
