"""One seed of the trial of feeds. `bin/fuzz feeds` runs more, and hunts the mutants."""

from __future__ import annotations

import pytest

from tests.support.trials import verdict_of

pytestmark = pytest.mark.extra


def test_each_reader_has_what_the_successful_attempts_emitted():
    assert verdict_of("tests/stateful/feeds/trial/feeds-trial.yaml") == ("ok", "")
