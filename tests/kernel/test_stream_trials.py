"""One seed of the trial of streams. `bin/fuzz kernel/streams` runs more."""

from __future__ import annotations

import pytest

from tests.support.trials import verdict_of

pytestmark = pytest.mark.extra


def test_a_seed_finds_nothing_wrong() -> None:
    assert verdict_of("configs/trials/streams-trial.yaml", 3) == ("ok", "")
