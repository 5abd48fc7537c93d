"""One seed of each trial of limits. `bin/fuzz limits` runs more, and hunts the mutants."""

from __future__ import annotations

import pytest

from tests.support.trials import verdict_of

pytestmark = pytest.mark.extra


@pytest.mark.parametrize("name", ["limits-trial", pytest.param("limits-copies-trial", marks=pytest.mark.extra)])
def test_attempts_keep_the_limit_no_permit_is_lost_and_each_job_ends(name):
    assert verdict_of(f"tests/stateful/limits/trial/{name}.yaml") == ("ok", "")
