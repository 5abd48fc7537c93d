"""One seed of the trial of streams. `bin/fuzz kernel/streams` runs more."""

from __future__ import annotations

import pytest

from tests.support.trials import verdict_of

pytestmark = pytest.mark.extra


@pytest.mark.parametrize("folder", ["configs/trials", "tests/kernel"])
def test_a_seed_finds_nothing_wrong(folder: str) -> None:
    assert verdict_of(f"{folder}/streams-trial.yaml", 3) == ("ok", "")
