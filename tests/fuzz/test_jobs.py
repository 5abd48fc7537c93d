"""The rules of `bin/fuzz`, without processes: what fails, what is only not there yet, and whose turn it is."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from tests.fuzz.campaigns import Order, SeededTests, Trial
from tests.fuzz.jobs import FAILURES_MAX, SEEDS_ENOUGH, SEEDS_MAX, CampaignJob, Hunt, Job, UnitCheck, next_job
from tests.fuzz.report import summary
from tests.support.mutants import Mutant
from zactor.sim.runner import SeedResult

TRIAL = Trial("shop/trial", "shop.yaml", units=["shop"])
MUTANT = Mutant("a bug", "shop.py", "right", "wrong")
SEEDS = range(101, 10_000)


def run(job: Job, most: int, fields: Callable[[Order], dict[str, Any]] = lambda _order: {}) -> list[Order]:
    """Let a job have at most so many results, and return its orders."""
    orders = []
    while len(orders) < most and (order := job.wanted()):
        orders.append(order)
        job.begin(order)
        job.end(order, SeedResult(**{"seed": order.seed, "verdict": "ok"} | fields(order)))
    return orders


def said(*jobs: Job) -> str:
    return "\n".join(summary(jobs))


def found_by(*orders: Order) -> Callable[[Order], dict[str, Any]]:
    return lambda order: {"verdict": "stuck", "rule": "progress"} if order in orders else {}


def test_the_table_has_seeds_operations_faults_and_marks() -> None:
    job = CampaignJob(TRIAL, SEEDS)
    figures = {"in_flight": 2, "faults": {"kill": 4}, "acted": {"kill": 3, "cut": 1}, "marks": {"torn": 1, "full": 0}}

    run(job, 3, lambda order: figures | {"operations": 10 * order.seed})

    assert said(job, CampaignJob(Trial("shop/other", ""), SEEDS)).splitlines() == [
        "campaign    seeds  count  operations  lowest  in flight  faults  classes   marks",
        "shop/trial      3      3       1,020   1,010          6      12        2  1 of 2",
        "seeds in which a fault acted: cut 3, kill 3",
        "not yet hit in shop/trial: full",
        "too few seeds, under 100: shop/trial (3)",
        "not yet run: shop/other",
        "",
        "nothing failed, but 2 of 2 campaigns had too few seeds to say anything",
    ]


def test_nothing_has_failed_without_a_reservation_only_after_enough_seeds() -> None:
    job = CampaignJob(TRIAL, SEEDS)

    run(job, SEEDS_ENOUGH - 1)
    assert said(job).endswith("shop/trial (99)\n\nnothing failed, but there were too few seeds to say anything")
    run(job, 1)

    assert "too few" not in said(job)
    assert said(job).endswith("\nnothing failed")


@pytest.mark.parametrize("verdict", ["violation", "stuck", "idle", "unknown"])
def test_each_verdict_but_ok_fails_and_a_few_end_the_campaign(verdict: str) -> None:
    job = CampaignJob(TRIAL, SEEDS)

    assert len(run(job, 50, lambda _order: {"verdict": verdict})) == FAILURES_MAX
    assert job.failures[0].command == "bin/fuzz shop/trial --seeds 101"
    assert job.failures[0].hint == "bin/zactor sim shop.yaml --seed 101 --shrink"


def test_a_mark_that_was_not_hit_fails_only_at_the_bound() -> None:
    job = CampaignJob(TRIAL, SEEDS)

    run(job, SEEDS_MAX - 1, lambda _order: {"marks": {"full": 0}})
    assert job.failures == []
    run(job, 1)

    assert [each.command for each in job.failures] == ["bin/fuzz shop/trial --seeds 101..600"]
    assert "never hit in shop/trial: full" in said(job)


@pytest.mark.parametrize("may_survive", [False, True])
def test_a_mutant_that_was_not_found_fails_only_at_the_bound(may_survive: bool) -> None:
    hunt = Hunt(TRIAL, SEEDS, MUTANT._replace(may_survive=may_survive))

    run(hunt, SEEDS_MAX - 1)
    assert "a bug: not yet found after 499 seeds" in said(hunt)
    assert hunt.failures == []

    assert len(run(hunt, 50)) == 1
    assert "a bug: not found in 500 seeds" in said(hunt)
    assert bool(hunt.failures) != may_survive


def test_a_mutant_counts_if_the_same_seeds_miss_it_without_faults() -> None:
    counting, apart, unchecked = (Hunt(TRIAL, SEEDS, MUTANT._replace(name=name)) for name in "abc")

    orders = run(counting, 50, found_by(Order(102)))
    run(apart, 50, found_by(Order(103), Order(101, is_calm=True)))
    run(unchecked, 1, found_by(Order(101)))

    assert orders == [Order(101), Order(102), Order(101, is_calm=True), Order(102, is_calm=True)]
    assert said(counting, apart, unchecked).splitlines()[:5] == [
        "shop/trial: a: found after 2 seeds by progress",
        "shop/trial: b: found after 3 seeds by progress, and without faults, too",
        "shop/trial: c: found after 1 seed by progress; not yet run without faults",
        "3 mutants: 3 found, 0 not found, 0 not yet found, 0 not yet tried",
        "1 count, found after a median of 2 seeds; --units checks that the unit tests miss them",
    ]


@pytest.mark.parametrize(("finder", "words"), [("", "the unit tests miss it\n"), ("test_it", "also by test_it\n")])
def test_a_mutant_that_a_unit_test_finds_does_not_count(finder: str, words: str) -> None:
    hunt, check = Hunt(TRIAL, SEEDS, MUTANT), UnitCheck(TRIAL, MUTANT)

    run(hunt, 50, found_by(Order(101)))
    run(check, 50, lambda _order: {"rule": finder})

    assert words in said(hunt, check)
    assert ("1 count" in said(hunt, check)) == (not finder)


def test_the_lowest_seed_that_finds_a_mutant_counts_whichever_ends_first() -> None:
    hunt = Hunt(TRIAL, SEEDS, MUTANT)
    orders = [Order(101), Order(102), Order(103)]
    for order in orders:
        hunt.begin(order)

    for order in (orders[1], orders[0], orders[2]):
        hunt.end(order, SeedResult(seed=order.seed, verdict="violation"))

    assert hunt.found_after == 1


def test_subjects_get_equal_times_and_so_do_campaigns_and_mutants() -> None:
    hunts = [Hunt(TRIAL, SEEDS, MUTANT) for _ in range(10)]
    shop = [CampaignJob(Trial(f"shop/{part}", ""), SEEDS) for part in "ab"]
    bank = CampaignJob(Trial("bank/trial", ""), SEEDS)
    turns = []

    for _ in range(80):
        turns.append(next_job([*hunts, *shop, bank]))
        turns[-1].spent_s += 1

    assert turns[:3] == [shop[0], bank, shop[1]]
    assert Counter(turns) == {bank: 40} | dict.fromkeys(shop, 10) | dict.fromkeys(hunts, 2)


@pytest.mark.parametrize("subject", ["raft", "paxos", "balancer", "files"])
def test_a_trial_of_a_main_subject_gets_more_time_and_takes_none_from_its_mutants(subject: str) -> None:
    trial = CampaignJob(Trial(f"{subject}/trial", ""), SEEDS)
    cores = CampaignJob(SeededTests(f"{subject}/cores", []), SEEDS)
    hunt = Hunt(trial.campaign, SEEDS, MUTANT)
    bank = CampaignJob(Trial("bank/trial", ""), SEEDS)
    jobs = [trial, cores, hunt, bank]

    for _ in range(1300):
        next_job(jobs).spent_s += 1

    assert [job.spent_s for job in jobs] == pytest.approx([600, 100, 200, 400], abs=6)
