"""Quorums: the sets of acceptors that are enough for a phase.

A proposer must hear of each value that was chosen, so "Paxos Made Simple" uses majorities: any two share an acceptor.
But the argument needs only that each quorum of phase 1 intersects each quorum of phase 2 (Howard, Malkhi and
Spiegelman, "Flexible Paxos", 2016). So any sizes will do whose sum exceeds the number of acceptors.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from zactor.errors import UserError


class Quorums(msgspec.Struct, frozen=True, array_like=True):
    """Any `phase1` of the acceptors can promise, and any `phase2` of them choose. Raises `UserError`."""

    acceptors: tuple[str, ...]
    phase1: int
    phase2: int

    def __post_init__(self) -> None:
        count = len(set(self.acceptors))
        if not count or count < len(self.acceptors):
            raise UserError(
                f"acceptors: expected at least one name and no duplicates, found {', '.join(self.acceptors) or '-'}"
            )
        for name, size in (("phase1", self.phase1), ("phase2", self.phase2)):
            if not 1 <= size <= count:
                raise UserError(f"{name}: expected a quorum of 1 to {count} (the number of acceptors), found {size}")
        if self.phase1 + self.phase2 <= count:
            raise UserError(
                f"the quorums are too small: among {count} acceptors, quorums of {self.phase1} and {self.phase2} may "
                f"have no acceptor in common, so two values could be chosen; expected phase1 + phase2 > {count}, such "
                f"as phase1 = {count + 1 - self.phase2}"
            )

    def has_phase1(self, names: Iterable[str]) -> bool:
        """Return whether the promises of these acceptors are enough to propose."""
        return self._count(names) >= self.phase1

    def has_phase2(self, names: Iterable[str]) -> bool:
        """Return whether a value is chosen when these acceptors have accepted it in one ballot."""
        return self._count(names) >= self.phase2

    def _count(self, names: Iterable[str]) -> int:
        return len(set(self.acceptors).intersection(names))


def flexible(acceptors: Iterable[str], phase1: int = 0, phase2: int = 0) -> Quorums:
    """Return quorums of these sizes, where 0 is a majority. A small `phase2` makes values cheap, and ballots dear."""
    names = tuple(acceptors)
    majority = len(names) // 2 + 1
    return Quorums(names, phase1 or majority, phase2 or majority)
