"""No value changes its meaning without a word: a sample of `crossing.py`. `bin/fuzz values` draws the rest."""

from __future__ import annotations

import pytest

from tests.stateful.checks.crossing import TYPES, Crossing, drawn, rested, travelled, wrong_cells
from tests.stateful.checks.places import Deployment

pytestmark = pytest.mark.costly

SEQUENCE = [row.type for row in TYPES].index("Sequence[int]")


def check(crossing: Crossing, monkeypatch: pytest.MonkeyPatch) -> None:
    deployment = Deployment(monkeypatch)
    assert wrong_cells(travelled(crossing) | rested(crossing, deployment)) == {}, crossing


@pytest.mark.parametrize("seed", range(4))
def test_each_place_keeps_the_meaning_or_names_the_change(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    check(drawn(seed), monkeypatch)


@pytest.mark.parametrize("seed", range(100, 160))
def test_another_version_gets_the_meaning_or_names_the_change(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    Deployment(monkeypatch)
    assert wrong_cells(travelled(drawn(seed))) == {}, drawn(seed)


@pytest.mark.parametrize(
    "crossing",
    [
        Crossing("named tuple", "none", "fields reordered"),
        Crossing("sparse struct", "list", "new default"),
        Crossing("sparse struct", "none", "new default and field", SEQUENCE),
        Crossing("dataclass", "generic model", "class moved"),
        Crossing("tagged struct", "typed dict", "another sort of class"),
        Crossing("dataclass", "generic alias", "another sort of class"),
        Crossing("dataclass", "union in a model", "former name"),
        Crossing("named tuple", "union in a model", "members reordered"),
        Crossing("named tuple", "union in a model", "class moved"),
        Crossing("dataclass", "union", "another sort of class"),
        Crossing("dataclass", "union in a model", "another sort of class", 3),
        Crossing("IntEnum", "union of classes", "members reordered"),
        Crossing("dataclass", "generic model", "name reused"),
        Crossing("Enum", "deque in a model", "members reordered"),
    ],
    ids=lambda crossing: "-".join(crossing[:3]).replace(" ", "_"),
)
def test_what_only_few_crossings_reach(crossing: Crossing, monkeypatch: pytest.MonkeyPatch) -> None:
    check(crossing, monkeypatch)
