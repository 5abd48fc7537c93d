"""`bin/fuzz` leaves out no trial and no mutant, and the tests that it names are there."""

from __future__ import annotations

import re

from tests.fuzz.campaigns import SeededTests, Trial
from tests.fuzz.subjects import CAMPAIGNS
from tests.fuzz.test_patches import FILES, mutants_of
from tests.nodes.raft.mutants import OF_MEMBERS
from tests.support.mutants import ROOT

TRIALS = [each for each in CAMPAIGNS if isinstance(each, Trial)]


def test_each_trial_is_a_campaign() -> None:
    files = [*ROOT.glob("configs/**/*-trial.yaml"), *ROOT.glob("tests/**/*-trial.yaml")]
    extended = {"configs/trials/streams-trial.yaml"}  # the campaign's own file includes it, and adds judges

    assert {str(path.relative_to(ROOT)) for path in files} - {each.source for each in TRIALS} == extended
    assert [each.source for each in TRIALS if not (ROOT / each.source).exists()] == []


def test_each_mutant_is_hunted() -> None:
    hunted = {mutant for each in CAMPAIGNS for mutant in each.mutants}
    others = set(OF_MEMBERS)  # a scripted test finds these

    assert {mutant.name for path in FILES for mutant in mutants_of(path) if mutant not in hunted | others} == set()


def test_a_name_means_one_campaign_and_one_of_its_mutants() -> None:
    assert len({each.name for each in CAMPAIGNS}) == len(CAMPAIGNS)
    assert [each.name for each in CAMPAIGNS if len({it.name for it in each.mutants}) < len(each.mutants)] == []


def test_the_tests_of_a_campaign_are_there_and_take_a_seed() -> None:
    missing = [path for each in CAMPAIGNS for path in each.units if not (ROOT / "tests" / path).exists()]
    for campaign in (each for each in CAMPAIGNS if isinstance(each, SeededTests)):
        argument = campaign.parameter.replace("zactor_seed", "simulated")
        for test in campaign.source:
            file, _, name = test.partition("::")
            if not re.search(rf"def {name}\([^)]*\b{argument}\b", (ROOT / "tests" / file).read_text()):
                missing.append(test)

    assert missing == []
