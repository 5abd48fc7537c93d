"""A bundle that is run again says whether its failure still happens, and keeps the failure's recordings if not."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.trials import tanks
from zactor.cli.main import run as zactor
from zactor.cli.output.campaigns import failures
from zactor.sim.results.bundle import read_bundle

pytestmark = pytest.mark.costly

BUNDLE = Path(".zactor/tanks/sim/seed-1.json")
RECORDED = BUNDLE.with_suffix("")
FAULTS = "{at: 0.1s, do: pause, node: tank, for: 0.1s}, {at: 0.3s, do: kill, node: tank}"
RUSTY = tanks.text(more="settings: {rusts: true}", faults=FAULTS, span="1s")


@pytest.fixture
def sim(tmp_path, monkeypatch, capsys):
    """Run `zactor sim` in a folder that has the bundle of a rusty tank. `first` is the output that made the bundle."""
    monkeypatch.chdir(tmp_path)

    def run(*words, code):
        assert zactor(["sim", *map(str, words)]) == code
        return capsys.readouterr()

    Path("tanks.yaml").write_text(RUSTY)
    run.first = run("tanks.yaml", "--seed", "1", code=3)
    return run


def change_topology(old, new):
    """Let the bundle run other code, as a change of the user's files would."""
    bundle = read_bundle(BUNDLE)
    replace(bundle, text=bundle.text.replace(old, new)).write(BUNDLE)


def recordings():
    return {path.name: path.read_bytes() for path in RECORDED.glob("*.rec")}


def test_a_failed_seed_names_the_flags_for_its_bundle(sim):
    assert "add --shrink to make the run small, and --story --changes to see" in sim.first.err
    assert "add --story --changes to see" in sim("tanks.yaml", "--seed", "1", "--shrink", code=3).err


def test_a_failure_that_comes_back_still_happens(sim):
    said = sim(BUNDLE, code=3)

    assert f"the failure in {BUNDLE} still happens\n" in said.err
    assert sorted(path.name for path in BUNDLE.parent.iterdir()) == ["seed-1", "seed-1.json"]


def test_a_short_run_passes_after_the_fix_and_leaves_the_recordings_of_the_failure(sim):
    before = recordings()
    change_topology("rusts: true", "rusts: false")

    said = sim(BUNDLE, code=0)

    assert said.out.split()[:3] == ["seed", "1", "ok"]
    assert f"the failure in {BUNDLE} no longer happens" in said.err
    assert f"stay in {RECORDED}\n" in said.err
    assert recordings() == before != {}
    assert zactor(["replay", "tank", "-r", f"{RECORDED}-again"]) == 0


def test_no_recordings_are_said_to_stay_beside_a_bundle_that_came_alone(sim):
    shutil.rmtree(RECORDED)
    change_topology("rusts: true", "rusts: false")

    assert "stay in" not in sim(BUNDLE, code=0).err


def test_the_json_of_a_fixed_failure_has_the_verdict_ok(sim):
    change_topology("rusts: true", "rusts: false")

    found = json.loads(sim(BUNDLE, "--json", "--record", "off", code=0).out)

    assert (found["verdict"], found["because"]) == ("ok", "")


def test_another_failure_is_not_taken_for_the_saved_one_until_it_is_shrunk(sim):
    before = recordings()
    change_topology(":Tank'", ":Sieve'")
    change_topology("settings: {rusts: true}", "")

    said = sim(BUNDLE, code=3)

    assert "the run still fails, but in another way" in said.err
    assert ":nothing_overflows: tank overflows\n" in said.err
    assert f"-r {RECORDED}-again --stop-at" in said.err
    assert recordings() == before
    assert f"-r {RECORDED} --stop-at" in sim(BUNDLE, "--shrink", code=3).err
    assert recordings() != before


def test_a_run_without_a_verdict_does_not_count_as_a_fix(sim, monkeypatch):
    undecided = replace(read_bundle(BUNDLE).result, verdict="unknown", wrong_ns=None)
    monkeypatch.setattr(failures.runner, "run", lambda *_values: undecided)

    assert "it is not known whether the failure in" in sim(BUNDLE, "--record", "off", code=1).err


@pytest.mark.extra
def test_shrinking_reports_only_the_numbers_that_have_shrunk(sim):
    first = sim(BUNDLE, "--shrink", code=3).out
    second = sim(BUNDLE, "--shrink", code=3).out

    assert "  shrunk from 2 planned faults to 1 and from " in first
    assert " 1 fault, 1 class acted\n" in second
    assert "  no fault and no client could be removed in " in second
