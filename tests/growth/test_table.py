"""Each command and each judge is in the table, and the rule of the table tells flat, linear and quadratic apart."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.growth import histories
from tests.growth.measuring import FLAT, LINEAR, Growth, Row, Scene, counted, measure
from tests.growth.table import SCENES, WITHOUT_SIZE
from zactor.judges.judge import MODEL_NAMES, NAMES

SURFACE = Path(__file__).parents[1] / "cli/surface.txt"

GROUPS_THAT_WORK = {"lost", "runs"}
"""The commands that have commands below them, and also do something themselves."""


def test_each_command_has_a_row_or_a_reason() -> None:
    found = re.findall(r"^zactor((?: [a-z][a-z0-9-]*\b)+)", SURFACE.read_text(), re.MULTILINE)
    names = {name.strip() for name in found}
    groups = {name.rpartition(" ")[0] for name in names} - GROUPS_THAT_WORK
    lines = [row.command for scene in SCENES for row in scene.rows if row.command]
    measured = {max((name for name in names if f"{line} ".startswith(f"{name} ")), key=len) for line in lines}

    assert sorted([*measured, *WITHOUT_SIZE]) == sorted(names - groups)


def test_each_model_and_each_level_has_a_row() -> None:
    assert set(histories.LEVELS) == set(MODEL_NAMES)
    assert {row.name for scene in histories.SCENES for row in scene.rows} == set(NAMES)


def loop(count: int) -> None:
    for _ in range(count):
        pass


@pytest.mark.parametrize(
    ("work", "growth", "units"),
    [
        (lambda _size: loop(500), FLAT, []),
        (lambda size: loop(20 * size), FLAT, ["steps"]),
        (lambda size: bytes(10_000 * size), FLAT, ["bytes"]),
        (lambda size: (loop(20 * size), bytes(10_000 * size)), LINEAR, []),
        (lambda size: loop(2_000 + size * size), LINEAR, ["steps"]),
        (lambda size: bytes(100 * size * size), LINEAR, ["bytes"]),
    ],
)
def test_a_row_fails_in_the_unit_that_grows_too_fast(work: Callable[[int], object], growth: Growth, units: list[str]):
    row = Row("work", growth, work)

    (costs,) = measure(Scene("scene", 10, "things", nullcontext, [row]), counted)

    assert [text.partition(":")[0] for text in costs.excesses(row)] == units
