"""Ballots, which "Paxos Made Simple" calls proposal numbers. No two proposers share a ballot (2.2, 2.5)."""

from __future__ import annotations

import msgspec


class Ballot(msgspec.Struct, frozen=True, array_like=True, order=True):
    """The number of a proposal. Between equal numbers, the proposer's name decides the order."""

    number: int
    proposer: str

    def next_for(self, proposer: str) -> Ballot:
        """Return a higher ballot that belongs to `proposer`."""
        return Ballot(self.number + 1, proposer)

    def __str__(self) -> str:
        return f"{self.number} of {self.proposer}" if self.proposer else str(self.number)


ZERO = Ballot(0, "")
"""Lower than the ballot of any proposer. A new acceptor begins with this promise."""
