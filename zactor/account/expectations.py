"""Sums up the things that must happen at least once in a campaign, such as an answer to each function of the clients.

One run may miss such a thing by chance. So a run only says what it has expected and what it has met.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from zactor.account.troubles import Trouble, merged
from zactor.values.texts.text import did_you_mean, one_line

MET_MAX = 10_000
"""The most met expectations that are remembered. A workload may make the names of its functions from numbers."""


class Expectations(msgspec.Struct):
    """The expectations of some runs: `lacks` were met by none of them, and `met` has the kinds of the others.

    `used` has the entries of `allow` that have allowed something in these runs.
    """

    lacks: tuple[Trouble, ...] = ()
    met: set[str] = set()
    used: set[str] = set()

    def expect(self, lack: Trouble, *, is_met: bool) -> None:
        """Note an expectation of this run, in the form of the trouble that it is if no run meets it."""
        if is_met:
            self.met.add(lack.kind)
        else:
            self.lacks += (lack,)

    def expect_answers(self, calls: Mapping[str, int], answered: Collection[str]) -> None:
        """Note that each function which the clients have called must be answered."""
        for function, count in calls.items():
            what = f"no {function} was answered"
            lack = Trouble(sort="unanswered", kind=what, what=what, allow=(str(function),), count=count)
            self.expect(lack, is_met=function in answered)

    def merge(self, other: Expectations) -> None:
        """Add the expectations of other runs."""
        if self.lacks or other.lacks:
            lacks = (*self.lacks, *other.lacks)
            self.lacks = merged(each for each in lacks if each.kind not in self.met and each.kind not in other.met)
        if len(self.met) < MET_MAX:
            self.met |= other.met
        self.used |= other.used

    def unmet(self, allow: Collection[str]) -> tuple[Trouble, ...]:
        """Return the lacks that a trial does not allow."""
        return tuple(each for each in merged(self.lacks) if not any(name in allow for name in each.allow))

    def unused(self, allow: Iterable[str], troubles: Iterable[Trouble]) -> Iterator[str]:
        """Yield a sentence for each entry of `allow` that has allowed nothing. `troubles` give names to suggest."""
        used = self.used.union(*(each.allow for each in self.lacks))
        names = {name for each in (*troubles, *self.lacks) for name in each.allow}
        for entry in allow:
            if entry not in used:
                hint = did_you_mean(entry, names) or (
                    "" if entry in _exceptions() else did_you_mean(entry, _exceptions())
                )
                yield f"{one_line(entry)!r} has allowed nothing.{hint}"


def _exceptions() -> set[str]:
    """Return the names of all classes of exceptions that this process has."""
    found = [BaseException]
    for kind in found:
        found += type.__subclasses__(kind)
    return {kind.__name__ for kind in found}
