"""Random workflows get a deploy with a random change: it is refused, or means what it says. See `trial.py`."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from tests.stateful.workflows.deploys import programs, trial
from tests.stateful.workflows.deploys.campaign import result_of
from tests.stateful.workflows.deploys.changes import CHANGES
from tests.stateful.workflows.deploys.judging import RunFacts, RunJudge, Span, Wrong, judge_attempts
from tests.stateful.workflows.deploys.outside import Attempt
from tests.stateful.workflows.deploys.trial import run_seed
from zactor.stateful.workflows.checking import RunCheck


@pytest.mark.extra
@pytest.mark.parametrize("seed", range(1, 5))
def test_a_deploy_is_refused_or_gives_the_results_and_effects_of_the_new_code(seed):
    result = result_of(seed)

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.extra
def test_without_the_check_a_renamed_field_is_found_to_be_wrong(monkeypatch):
    monkeypatch.setattr(RunCheck, "objection", lambda _check: "")
    name = "field of the first message renamed"
    monkeypatch.setattr(trial, "draw_change", lambda code, rng: (name, CHANGES[name](code, rng)))

    assert run_seed(1).verdict == "violation"


def test_each_change_changes_the_source_or_the_settings():
    for name, change_of in CHANGES.items():
        codes = (programs.draw_code(random.Random(seed)) for seed in range(100))
        code, change = next((each, found) for each in codes if (found := change_of(each, random.Random(1))))
        versions = [(programs.sources(each, 0), each.settings) for each in (code, change.edited)]

        assert (versions[0] == versions[1]) == (name == "nothing"), name


def test_a_step_that_is_made_twice_needs_a_fault_between_its_attempts():
    attempts = [Attempt("pay", "1", 5, ("tea",), 0, "key", at_ns, 1.0, has_failed=False) for at_ns in (10, 20)]

    judge_attempts(attempts, [Span(15, 15)], 3.0, False, Counter())
    with pytest.raises(Wrong, match="made twice without a fault"):
        judge_attempts(attempts, [Span(25, 25)], 3.0, False, Counter())


@pytest.mark.parametrize("two_leaders", [[], [Span(5, 15)], [Span(15, 25)]])
def test_only_a_leader_that_has_missed_a_cancellation_may_begin_a_step_after_it(two_leaders):
    attempts = [Attempt(name, "1", 0, ("tea",), 0, name, 20, 1.0, has_failed=False) for name in ("undo", "pay")]
    facts = RunFacts("1", 0, cancelled_ns=10, status="cancelled", attempts=attempts, notes=Counter([0]))
    versions = [programs.draw_code(random.Random(1))]

    RunJudge(facts, versions, [Span(5, 25)], Counter())._judge_cancellation()
    with pytest.raises(Wrong, match="began after the cancellation"):
        RunJudge(facts, versions, two_leaders, Counter())._judge_cancellation()
