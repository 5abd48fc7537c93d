"""A bundle finds the files of its trial in `configs/trials/`, also if it names the trial without that folder."""

import json
from pathlib import Path

import pytest

from tests.docs.pages import ROOT
from zactor.sim.results.bundle import read_bundle

CONFIGS = ROOT / "configs"


@pytest.mark.platform
def test_a_bundle_finds_the_files_of_its_trial(tmp_path):
    bundle = json.loads(next((ROOT / "tests" / "seeds").glob("*.json")).read_text())
    text = (CONFIGS / "trials" / "durable-trial.yaml").read_text().replace("include:", "# include:")
    (tmp_path / "old.json").write_text(json.dumps(bundle | {"file": f"{CONFIGS}/durable-trial.yaml", "text": text}))

    assert Path(read_bundle(tmp_path / "old.json").topology(tmp_path).folder) == CONFIGS / "trials"
