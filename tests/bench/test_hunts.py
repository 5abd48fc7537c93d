"""The hunts of `bench sim` tell a find from a miss, and from a command that fails."""

from __future__ import annotations

import asyncio

import pytest

from tests.bench.sim.hunts import Hunt, hunt
from tests.protocols.bugs import Case

pytestmark = pytest.mark.extra


def test_a_hunt_ends_at_the_first_violation(tmp_path):
    found = asyncio.run(hunt(Case("abd", "stores_older_version"), tmp_path, 1, 60.0))

    assert found.is_find
    assert found.failure["rule"] == "linearizable"


def test_a_hunt_in_a_correct_protocol_ends_with_its_budget(tmp_path):
    found = asyncio.run(hunt(Case("abd", "none"), tmp_path, 1, 2.0))

    assert found.failure is None
    assert found.cpu_s >= 2.0


def test_a_command_that_fails_is_no_miss(tmp_path):
    with pytest.raises(RuntimeError, match="no_such_bug"):
        asyncio.run(hunt(Case("abd", "no_such_bug"), tmp_path, 1, 60.0))


@pytest.mark.parametrize(("verdict", "rule"), [("stuck", "progress"), ("violation", "mistake")])
def test_another_failure_is_no_find(verdict, rule):
    assert not Hunt({"verdict": verdict, "rule": rule}, 1.0).is_find
