"""No cost grows faster than its row says.

A few scenes take seconds, and have no mark `extra` all the same: only they notice that a cost has become quadratic.
"""

from __future__ import annotations

import pytest

from tests.growth.measuring import Scene, counted, measure
from tests.growth.table import SCENES

pytestmark = pytest.mark.costly

IN_THE_GATE = {"judge register", "judge queue", "replay", "store on Raft", "commands: a log"}


@pytest.mark.parametrize(
    "scene",
    [
        pytest.param(each, id=each.name, marks=[] if each.name in IN_THE_GATE else [pytest.mark.extra])
        for each in SCENES
    ],
)
def test_each_row_holds_at_ten_times_its_size(scene: Scene) -> None:
    if lacking := scene.lacks():
        pytest.skip(lacking)

    measured = zip(scene.rows, measure(scene, counted), strict=True)

    assert {row.name: costs.excesses(row) for row, costs in measured if costs.excesses(row)} == {}
