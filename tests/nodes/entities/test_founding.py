"""A node is founded once, by its first process and with all others, and never over lost folders. Pure."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.entities.census import Census
from nodes.entities.founding import PlacementMemory, has_failed, may_open, next_in_founding, plan_founders, planned_here
from nodes.entities.reports import ProcessReport
from tests.nodes.entities.censuses import A, census_with, copy, led, report

NEW = PlacementMemory(1)
FOUNDED = PlacementMemory(1, genesis=1)
OPEN = PlacementMemory(1, genesis=1, is_open=True)
IMPORTED = PlacementMemory(1, genesis=1, has_rows=True)


def empty(number: int, **fields: Any) -> ProcessReport:
    return report(number, **{"genesis": 0, "is_open": False} | fields)


def lost(number: int) -> ProcessReport:
    return empty(number, is_lost=True)


STEPS = {
    "all are new": (NEW, census_with(empty(0), empty(1), empty(2)), "found"),
    "it is not the founder": (NEW, census_with(empty(0), empty(1), empty(2), me=1), None),
    "one is missing": (NEW, census_with(empty(0), empty(1), empty(2), empty(3), down=(3,)), None),
    "too few for the copies": (NEW, census_with(empty(0), empty(1)), None),
    "a majority is lost": (NEW, census_with(lost(0), lost(1), empty(2)), None),
    "half are lost": (NEW, census_with(lost(0), lost(1), empty(2), empty(3)), "found"),
    "the node was never open": (NEW, census_with(lost(0), lost(1), empty(2, genesis=1)), "found"),
    "another knows the node": (NEW, census_with(empty(0), empty(1), report(2)), OPEN),
    "the founder has begun": (NEW, census_with(empty(0, genesis=1), empty(1), me=1), FOUNDED),
    "an open node goes before the founder": (NEW, census_with(empty(0, genesis=2), empty(1), report(2), me=1), OPEN),
    "the genesis is written": (FOUNDED, census_with(empty(0, genesis=1), empty(1), me=1), None),
    "the founder opens": (FOUNDED, census_with(empty(0, genesis=1, opens=True), empty(1), me=1), OPEN),
    "the founder has no genesis": (FOUNDED, census_with(empty(0), empty(1), me=1), None),
    "the founder has begun again": (FOUNDED, census_with(empty(0, genesis=2), empty(1), me=1), "undo"),
    "the founder waits for a second folder": (
        FOUNDED,
        census_with(empty(0, genesis=1, opens=True), empty(1, genesis=1)),
        None,
    ),
    "the founder is alone": (FOUNDED, census_with(empty(0, genesis=1)), OPEN),
    "an open node is never undone": (OPEN, census_with(report(0, genesis=2), report(1), me=1), None),
}


@pytest.mark.parametrize(("memory", "census", "action"), STEPS.values(), ids=STEPS)
def test_the_next_step_of_a_founding(memory: PlacementMemory, census: Census, action: object) -> None:
    assert next_in_founding(memory, census) == action


@pytest.mark.parametrize(
    ("memory", "census", "opens"),
    [
        (FOUNDED, led(), True),
        (FOUNDED, led(is_settled=False), False),
        (FOUNDED, led(by=""), False),
        (IMPORTED, led(by=""), True),
        (IMPORTED, census_with(None, None, me=1), False),
        (NEW, led(), False),
        (OPEN, led(), False),
    ],
)
def test_the_founder_opens_when_the_groups_are_placed(memory: PlacementMemory, census: Census, opens: bool) -> None:
    assert may_open(memory, census) == opens


@pytest.mark.parametrize(
    ("memory", "census", "begins_again"),
    [
        (FOUNDED, census_with(copy(A), None, None), True),
        (FOUNDED, census_with(copy(A), None, None, me=1), False),
        (FOUNDED, census_with(copy(A), None, None, down=(2,)), False),
        (FOUNDED, led(), False),
        (OPEN, census_with(copy(A), None, None), False),
        (IMPORTED, census_with(copy(A), None, None), False),
        (NEW, census_with(copy(A), None, None), False),
    ],
)
def test_a_founding_begins_again_only_if_no_row_can_be_lost(
    memory: PlacementMemory, census: Census, begins_again: bool
) -> None:
    assert has_failed(memory, census) == begins_again


def able(number: int, **fields: Any) -> ProcessReport:
    return empty(number, **{"may_found": True, "start": 10 + number} | fields)


PLANS = {
    "all can": (census_with(able(0), able(1), able(2)), True),
    "a zone is unknown": (census_with(able(0), able(1), able(2, zones={})), False),
    "one is older, or has imported rows": (census_with(able(0), able(1), empty(2)), False),
    "the founder has begun": (census_with(able(0, held=copy(A)), able(1), able(2)), False),
    "the founder is alone": (census_with(able(0, copies=1)), False),
    "copies of a failed founding": (census_with(able(0), able(1, genesis=2, held=copy(A)), able(2)), True),
}


@pytest.mark.parametrize(("census", "has_plan"), PLANS.values(), ids=PLANS)
def test_the_plan_names_the_start_of_each_first_leader(census: Census, has_plan: bool) -> None:
    assert plan_founders(census) == ((10 + census.wanted[0][0],) if has_plan else ())


@pytest.mark.parametrize(
    ("memory", "start", "shards"),
    [(FOUNDED, 11, [0]), (FOUNDED, 12, []), (PlacementMemory(1, genesis=2), 11, []), (OPEN, 11, [])],
    ids=["it is named", "it has started again", "the plan is for another genesis", "the node is open"],
)
def test_only_the_start_that_the_plan_names_founds_a_group(memory: PlacementMemory, start: int, shards: list) -> None:
    census = census_with(able(0, genesis=1, founders=(11,)), able(1, start=start), me=1)

    assert planned_here(memory, census) == shards


@pytest.mark.parametrize(
    ("fields", "begins_again"), [({}, False), ({"founded": 2}, False), ({"founded": 1}, True), ({"start": 12}, True)]
)
def test_a_missing_group_is_awaited_while_its_process_works_on_the_plan(fields: dict, begins_again: bool) -> None:
    census = census_with(able(0, genesis=1, founders=(11,)), able(1, genesis=1, **fields))

    assert has_failed(FOUNDED, census) == begins_again
