"""The trials stand in `configs/trials/`. Their old paths lead there, with a word."""

import json
import shutil
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import ROOT
from zactor.errors import UserError
from zactor.sim import runner
from zactor.sim.bundle import read_bundle
from zactor.topology.read import load, read

CONFIGS = ROOT / "configs"
TRIALS = sorted(each.name for each in (CONFIGS / "trials").glob("*.yaml"))


def test_configs_shows_what_one_would_run():
    assert len(TRIALS) >= 17
    assert not list(CONFIGS.glob("*-trial.yaml"))


@pytest.mark.parametrize("name", ["durable-trial.yaml", "entities-alone-trial.yaml", "streams-trial.yaml"])
@pytest.mark.platform
def test_an_include_by_the_old_path_finds_the_trial_with_its_files_and_says_so(name):
    topology = read(f"include: {name}\n", CONFIGS / "mine.yaml")

    runner.check(topology)  # finds workload, model, judges and what settles
    assert topology.nodes.keys() == load(CONFIGS / "trials" / name).nodes.keys()
    assert topology.notices == (f"{CONFIGS}/mine.yaml:1: {name} has moved to trials/{name}, which is read instead",)


def test_a_file_at_the_old_path_comes_first_and_a_missing_one_is_named(tmp_path):
    shutil.copytree(CONFIGS / "trials", tmp_path / "trials")
    (tmp_path / "ntp-trial.yaml").write_text("name: mine\nnodes: {a: {kind: hello.greeter}}\n")

    assert load(tmp_path / "ntp-trial.yaml").name == "mine"
    with pytest.raises(UserError, match=r"no-trial\.yaml: cannot be read"):
        load(tmp_path / "no-trial.yaml")


@pytest.mark.platform
def test_a_bundle_of_before_the_move_finds_the_files_of_its_trial(tmp_path):
    bundle = json.loads(next((ROOT / "tests" / "seeds").glob("*.json")).read_text())
    text = (CONFIGS / "trials" / "durable-trial.yaml").read_text().replace("include:", "# include:")
    (tmp_path / "old.json").write_text(json.dumps(bundle | {"file": f"{CONFIGS}/durable-trial.yaml", "text": text}))

    assert Path(read_bundle(tmp_path / "old.json").topology(tmp_path).folder) == CONFIGS / "trials"


@pytest.mark.extra
def test_a_command_with_the_old_path_says_where_the_trial_is():
    place = Place()
    try:
        done = place.command(f"zactor sim {CONFIGS}/paxos-trial.yaml --seed 1 --dir {place.folder}")
    finally:
        place.close()

    assert (done.code, " ok " in done.out) == (0, True), done
    assert f"has moved to {CONFIGS}/trials/paxos-trial.yaml" in done.err
