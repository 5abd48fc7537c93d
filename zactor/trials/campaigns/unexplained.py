"""The account of a campaign: notes each kind of trouble once, and judges what only all seeds together can show."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from zactor.account.expectations import Expectations
from zactor.account.troubles import KINDS_MAX, Trouble
from zactor.sim.results.seen import UNEXPLAINED
from zactor.sim.runner import SeedResult
from zactor.topology.trials import Trial
from zactor.values.texts.phrases import counted

SHOWN_MAX = 20
"""The most kinds of trouble that a campaign prints. `--json` has the others, too."""

REMARKS_MAX = 8


class CampaignAccount:
    """Sums up the accounts of the seeds of a trial."""

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        self._expectations = Expectations()
        self._kinds: dict[str, Trouble] = {}
        self._seeds = 0  # those with a trouble
        self._remarks: dict[str, Trouble] = {}  # the first of each kind

    def add(self, result: SeedResult) -> None:
        """Add the expectations of a seed. One that has failed may have ended before it could meet them."""
        for each in result.remarks[: KINDS_MAX - len(self._remarks)]:
            self._remarks.setdefault(each.kind, each)
        if result.expectations:
            expectations = result.expectations
            self._expectations.merge(replace(expectations, lacks=()) if result.has_failed else expectations)

    def unmet(self) -> tuple[Trouble, ...]:
        """Return the expectations that no seed has met so far."""
        return self._expectations.unmet(self._trial.allow)

    def as_last(self, result: SeedResult) -> SeedResult:
        """Return the result of the campaign's last seed, which bears what no seed has met."""
        unmet = self.unmet()
        if unmet and self._trial.unexplained == "fail":
            result = replace(result, verdict="violation", rule=UNEXPLAINED, because=unmet[0].sentence())
        return replace(result, unexplained=(*unmet, *result.unexplained))

    def new_troubles(self, result: SeedResult) -> list[Trouble]:
        """Count the troubles of a seed, and return those to print, since no earlier seed has had their kinds."""
        self._seeds += bool(result.unexplained)
        new = []
        for each in result.unexplained:
            if each.kind not in self._kinds and len(self._kinds) < KINDS_MAX:
                self._kinds[each.kind] = each
                new += [each] if len(self._kinds) <= SHOWN_MAX else []
        return new

    def _remark_lines(self) -> Iterator[str]:
        """Yield what the runs without faults have shown, and what may be meant, under its heading."""
        if self._remarks:
            yield "perhaps meant:"
        yield from (f"  {each.sentence()}" for each in islice(self._remarks.values(), REMARKS_MAX))
        if len(self._remarks) > REMARKS_MAX:
            yield f"  and {len(self._remarks) - REMARKS_MAX} more, which --json has"

    def unused_allowances(self) -> Iterator[str]:
        """Name the entries of `allow` that have allowed nothing. Their trouble may be rare, so that fails nothing."""
        for sentence in self._expectations.unused(self._trial.allow, self._kinds.values()):
            yield f"sim.allow: {sentence}"

    def last_lines(self, seeds: int) -> Iterator[str]:
        """Yield the remarks, and the line that repeats the count of the troubles, if there are any."""
        yield from self._remark_lines()
        if self._kinds:
            hidden = f" ({SHOWN_MAX} are shown; --json has more)" if len(self._kinds) > SHOWN_MAX else ""
            at_least = "at least " if len(self._kinds) == KINDS_MAX else ""
            count = f"{at_least}{len(self._kinds)} unexplained{hidden}, in {self._seeds} of {counted(seeds, 'seed')}"
            yield count_line(count, self._trial)


def count_line(count: str, trial: Trial) -> str:
    """Return the last line of a command whose runs have troubles."""
    return (
        count
        if trial.unexplained == "fail"
        else f"{count}; without `unexplained: report` under `sim`, such a run fails"
    )


def verdict_text(verdict: str, rule: str, troubles: Sequence[Trouble]) -> str:
    """Return a verdict, with the count of the troubles that stand beside it."""
    return f"{verdict}, {len(troubles)} unexplained" if troubles and rule != UNEXPLAINED else verdict


def trouble_lines(troubles: Iterable[Trouble], because: str) -> Iterator[str]:
    """Yield each trouble with the way to allow it. The verdict's own reason was printed already."""
    for each in troubles:
        if each.sentence() != because:
            yield f"  {each.line()}"
        yield f"    {each.hint()}"
