"""The file system in the hands of operators: the trial passes, and finds a mistake about each thing that they do."""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec
import pytest

from nodes.files.metaserver import draining
from nodes.files.metaserver.leadership import MetadataLeadership
from nodes.files.metaserver.namespace import Namespace
from nodes.files.metaserver.repair import RepairPlanner
from tests.support.mutants import mistaken
from tests.support.mutation import TRIAL, WRONG
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

OPERATORS = TRIAL.with_name("files-operators-trial.yaml")


class Mistake(NamedTuple):
    """With `after` for `before` in a function, the code is wrong when an operator does `fault`. `seed` shows it."""

    name: str
    fault: str
    seed: int
    patch: tuple[Any, str, str, str]


MISTAKES = (
    Mistake(
        "an empty folder is refused as that of another server",
        "lose_folder",
        4,
        (RepairPlanner, "on_inventory", "is_another and inventory.used:", "is_another:"),
    ),
    Mistake(
        "what an older folder lacks is counted and not copied",
        "old_folder",
        14,
        (RepairPlanner, "_find_missing", "self._heal(server.name, chunk.chunk)", "1"),
    ),
    Mistake(
        "a server that stays after all is still leaving",
        "remove",
        12,
        (draining, "welcome", "is_leaving=False", "is_leaving=True"),
    ),
    Mistake(
        "servers go before they are empty",
        "replicas",
        38,
        (draining, "let_go", "if each.chunks or each.reserved", "if False"),
    ),
    Mistake(
        "the leader does not follow its link",
        "replicas",
        28,
        (MetadataLeadership, "relink", "self._stores, dict(stores),", "self._stores, self._stores,"),
    ),
    Mistake(
        "inodes are given again that the lost log has given",
        "recover",
        9,
        (Namespace, "_lead", "max(self.next_inode, least)", "self.next_inode"),
    ),
    Mistake(
        "a put goes on whose chunks went with the restore",
        "restore",
        31,
        (Namespace, "rewound", "sorted(self.writes.puts)", "()"),
    ),
)


def verdict_of(seed: int, *, is_calm: bool = False) -> tuple[str, str]:
    topology = load(OPERATORS)
    plan = plan_of(topology, seed)
    result = run(topology, msgspec.structs.replace(plan, faults=()) if is_calm else plan)
    return result.verdict, result.because


@pytest.mark.extra
@pytest.mark.parametrize("seed", sorted({each.seed for each in MISTAKES}))
def test_a_seed_with_operators_finds_nothing_wrong(seed: int) -> None:
    assert verdict_of(seed) == ("ok", "")


@pytest.mark.extra
@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_a_mistake_is_found_under_operators_and_not_without_them(mistake: Mistake) -> None:
    assert mistake.fault in {each.do for each in plan_of(load(OPERATORS), mistake.seed).faults}
    with mistaken(*mistake.patch):
        assert verdict_of(mistake.seed)[0] in WRONG
        assert verdict_of(mistake.seed, is_calm=True)[0] not in WRONG


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_a_mistake_about_operators_can_still_be_made(mistake: Mistake) -> None:
    right = getattr(*mistake.patch[:2])
    with mistaken(*mistake.patch):
        assert getattr(*mistake.patch[:2]) is not right
