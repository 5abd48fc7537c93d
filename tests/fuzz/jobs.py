"""The state of a run: which seed each campaign and each hunt needs next, and whose turn it is. No input or output."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from tests.fuzz.campaigns import Campaign, Order, Trial, UnitTests
from tests.support.mutants import Mutant
from zactor.sim.runner import SeedResult, classes

SEEDS_MAX = 500
"""Within so many seeds a campaign must hit each of its marks, and find each of its mutants."""

SEEDS_ENOUGH = 100
"""So many seeds find a fault of 3 in 100 seeds with a chance of 95 %. Fewer say too little."""

MAIN_SUBJECTS = ("raft", "paxos", "balancer", "files")
"""The systems for which zactor is named."""

MAIN_TRIAL_SHARES = 6
"""A trial of a main subject runs so many times as long as the other campaigns of that subject."""

FAILURES_MAX = 3
"""After so many failures a campaign ends: more of them would most likely show the same bug."""

FOUND = ("violation", "stuck")
"""The verdicts with which a seed finds a mutant."""


class Failure(NamedTuple):
    """Something that fails the run, with the command that repeats it."""

    title: str
    because: str
    command: str
    hint: str = ""


class Job:
    """Seeds of one campaign, with or without a mutant, that workers run in turns."""

    def __init__(self, campaign: Campaign, seeds: range, mutant: Mutant | None = None) -> None:
        self.campaign = campaign
        self.mutant = mutant
        own_seeds = campaign.own_seeds(mutant)
        self.is_drawn = own_seeds is None
        self.seeds = seeds if own_seeds is None or seeds.stop <= own_seeds.stop else own_seeds
        self.spent_s = 0.0
        self.running = 0
        self.failures: list[Failure] = []
        self._begun = 0

    def wanted(self) -> Order | None:
        """Return the order that should run next, or None if there is none now."""
        if self._begun >= len(self.seeds) or (self.running and not self.is_drawn):  # an explorer needs the memory
            return None
        return Order(self.seeds[self._begun])

    def begin(self, order: Order) -> None:
        self.running += 1
        self._begun += not order.is_calm

    def end(self, order: Order, result: SeedResult) -> None:
        self.running -= 1

    def give_up(self, order: Order, because: str) -> None:
        """End a job whose worker cannot start."""
        self.running -= 1
        self.seeds = range(0)
        self._fail("it cannot run", because, order.seed, order.seed)

    @property
    def is_urgent(self) -> bool:
        """Whether the job goes before the others of its subject and sort."""
        return False

    @property
    def charged_s(self) -> float:
        """The time that counts against the share of the job, and against that of its subject."""
        return self.spent_s

    def _fail(self, what: str, because: str, first: int, last: int, hint: str = "") -> None:
        words = ["bin/fuzz", self.campaign.name, "--seeds", f"{first}" if first == last else f"{first}..{last}"]
        if self.mutant is not None:
            words += ["--mutants", self.mutant.name]
        if isinstance(self.campaign, UnitTests):
            words.append("--units")
        self.failures.append(Failure(f"{self.campaign.name}: {what}", because, shlex.join(words), hint))


class CampaignJob(Job):
    """Seeds of the code as it is. Each must be `ok`."""

    def __init__(self, campaign: Campaign, seeds: range) -> None:
        super().__init__(campaign, seeds)
        self.count = 0
        self.operations: list[int] = []  # of each seed that counts
        self.in_flight = 0
        self.faults = 0
        self.acted: Counter[str] = Counter()  # for each class of faults, the seeds in which it had an effect
        self.marks: Counter[str] = Counter()

    def wanted(self) -> Order | None:
        return super().wanted() if len(self.failures) < FAILURES_MAX else None

    def end(self, order: Order, result: SeedResult) -> None:
        super().end(order, result)
        self.count += 1
        self.faults += sum(result.faults.values())
        self.acted.update(classes(result.acted))
        self.marks.update(result.marks)
        if result.verdict == "ok":
            self.operations.append(result.operations)
            self.in_flight += result.in_flight
        else:
            what = f"seed {order.seed}: {result.verdict}" + (f" ({result.rule})" if result.rule else "")
            self._fail(what, result.because, order.seed, order.seed, self.campaign.hint(order.seed))
        if self.count == SEEDS_MAX and self.missed_marks():
            what = f"{SEEDS_MAX} seeds never hit these marks"
            self._fail(what, ", ".join(self.missed_marks()), self.seeds[0], self.seeds[SEEDS_MAX - 1])

    @property
    def charged_s(self) -> float:
        if isinstance(self.campaign, Trial) and self.campaign.subject in MAIN_SUBJECTS:
            return self.spent_s / MAIN_TRIAL_SHARES
        return self.spent_s

    @property
    def has_too_few_seeds(self) -> bool:
        """Whether the run says nothing about this campaign. A failure says enough, and an explorer draws no seeds."""
        return self.is_drawn and not self.failures and self.count < SEEDS_ENOUGH

    def missed_marks(self) -> list[str]:
        return sorted(name for name, count in self.marks.items() if not count)


class Hunt(Job):
    """Seeds with a mutant until one finds it, and then the same seeds without faults."""

    mutant: Mutant

    def __init__(self, campaign: Campaign, seeds: range, mutant: Mutant) -> None:
        super().__init__(campaign, seeds, mutant)
        self.seeds = self.seeds[:SEEDS_MAX]
        self.count = 0
        self.found_after = 0
        self.rule = ""
        self.is_found_calm = False
        self._calm_begun = 0
        self._calm_ended = 0

    def wanted(self) -> Order | None:
        if not self.found_after:
            return super().wanted()
        if self.campaign.has_faults and not self.is_found_calm and self._calm_begun < self.found_after:
            return Order(self.seeds[self._calm_begun], is_calm=True) if self.seeds else None
        return None

    def begin(self, order: Order) -> None:
        super().begin(order)
        self._calm_begun += order.is_calm

    def end(self, order: Order, result: SeedResult) -> None:
        super().end(order, result)
        if order.is_calm:
            self._calm_ended += 1
            self.is_found_calm |= result.verdict in FOUND
            return
        self.count += 1
        number = order.seed - self.seeds.start + 1
        if result.verdict in FOUND and not 0 < self.found_after < number:
            self.found_after = number
            self.rule = result.rule or result.verdict
        if self.has_survived and not self.mutant.may_survive:
            because = "The campaign has lost its strength, or the patch does no harm any more."
            self._fail(f"no seed finds the mutant {self.mutant.name!r}", because, self.seeds[0], self.seeds[-1])

    @property
    def has_survived(self) -> bool:
        """Whether all the seeds that the campaign may take have missed the mutant."""
        bound = self.campaign.own_seeds(self.mutant) or range(SEEDS_MAX)
        return not self.found_after and self.count >= len(bound)

    @property
    def needs_faults(self) -> bool:
        """Whether the seeds up to the find have all run without faults, and found nothing."""
        return not self.is_found_calm and 0 < self.found_after <= self._calm_ended

    @property
    def is_urgent(self) -> bool:
        return bool(self.found_after)


class UnitCheck(Job):
    """The unit tests of a campaign, with one of its mutants. `finder` is the test that has failed."""

    def __init__(self, campaign: Campaign, mutant: Mutant) -> None:
        super().__init__(UnitTests(campaign.name, campaign.units), range(1), mutant)
        self.finder: str | None = None

    def end(self, order: Order, result: SeedResult) -> None:
        super().end(order, result)
        self.finder = result.rule


def next_job(jobs: Sequence[Job]) -> Job | None:
    """Return the job whose turn it is: the subjects get equal times, and so do a subject's campaigns and its mutants.

    These are charged times, so the trials of the main subjects get more.
    Each campaign of a subject has a turn before the mutants. Of jobs that are level the first one goes.
    """
    waiting = [job for job in jobs if job.wanted()]
    by_subject: Counter[str] = Counter()
    by_sort: Counter[tuple[str, bool]] = Counter()
    for job in jobs:
        by_subject[job.campaign.subject] += job.charged_s
        by_sort[_sort_of(job)] += job.charged_s

    def rank(job: Job) -> tuple[object, ...]:
        has_had_turn = job.mutant is not None or job.spent_s > 0
        return by_subject[job.campaign.subject], has_had_turn, by_sort[_sort_of(job)], not job.is_urgent, job.charged_s

    return min(waiting, key=rank, default=None)


def _sort_of(job: Job) -> tuple[str, bool]:
    return job.campaign.subject, job.mutant is not None


def shuffled(jobs: Sequence[Job], rng: Random) -> list[Job]:
    """Return jobs in a random order, so that short runs try different ones. Mutants that may survive come last."""
    return sorted(rng.sample(jobs, len(jobs)), key=lambda job: job.mutant is not None and job.mutant.may_survive)
