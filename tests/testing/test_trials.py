"""`run_trial` returns the verdicts of a trial, and fails its test with the story of a failure."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.trials import tanks
from zactor.testing import run_trial

pytestmark = pytest.mark.costly


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTHONPATH", str(tanks.HERE.parents[2]))
    monkeypatch.chdir(tmp_path)
    path = tmp_path / "my trials" / "tanks.yaml"
    path.parent.mkdir()
    path.write_text(tanks.text(node="Gauge", given="most: 7").partition("nemesis")[0])
    return path


def test_a_failed_seed_fails_the_test_with_its_story(file: Path) -> None:
    with pytest.raises(pytest.fail.Exception) as failed:
        run_trial(file, range(1, 3))

    assert "0 of 2 seeds have passed" in str(failed.value)
    assert "answer to Fill: 8" in str(failed.value)
    assert "replay tank -r" in str(failed.value)


@pytest.mark.extra
def test_the_verdicts_of_passed_seeds_and_of_expected_failures_are_returned(file: Path) -> None:
    failed = run_trial(file, range(2, 4), check=False)
    [passed] = run_trial(file, range(1, 2), settings=["tank.step=0"])

    assert [(each.seed, each.verdict, each.rule) for each in failed] == [(n, "violation", "answer") for n in (2, 3)]
    assert (passed.verdict, passed.operations > 100) == ("ok", True)


def test_a_trial_that_cannot_run_fails_the_test_also_without_a_check(file: Path) -> None:
    with pytest.raises(pytest.fail.Exception, match="missing"):
        run_trial(file, settings=["tank.missing=1"], check=False)
    with pytest.raises(ValueError, match="consecutive seeds"):
        run_trial(file, range(0))
