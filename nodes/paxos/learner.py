"""A learner, which finds out which value is chosen ("Paxos Made Simple", 2.3).

A value is chosen when a quorum has accepted it *in one ballot*, even if nobody knows that yet. It is not enough that a
quorum has the same value from different ballots: a ballot between these ballots may have another value, and the next
proposer may find that ballot to be the highest. So the learner counts proposals, and not values.

A learner may have missed the acceptances, so it asks until it knows the value. But the answers may not show a choice:
an acceptor of the quorum is down, or has accepted a later ballot since. Then a proposer has to do another ballot (2.3).
"""

from __future__ import annotations

from collections.abc import Sequence

from zactor.sansio.effects import Effect, Note, Send

from .decree import Accepted, Chosen, Proposal, WhatAccepted
from .quorums import Quorums


class Learner:
    """One learner, which reports to `others`. `chosen`: the last proposal that it saw chosen."""

    def __init__(self, quorums: Quorums, others: Sequence[str]) -> None:
        self.quorums = quorums
        self.others = others
        self.chosen: Proposal | None = None
        self._accepted: dict[str, Proposal] = {}  # the last proposal of each acceptor

    def on_start(self) -> list[Effect]:
        """Ask for proposals that were accepted while the learner was not running."""
        return [Send(acceptor, WhatAccepted()) for acceptor in self.quorums.acceptors]

    @property
    def undecided(self) -> Proposal | None:
        """The highest proposal that an acceptor has reported, while no value is known to be chosen."""
        if self.chosen is not None:
            return None
        return max(self._accepted.values(), key=lambda proposal: proposal.ballot, default=None)

    def on_accepted(self, source: str, message: Accepted) -> list[Effect]:
        """Count an acceptance. Report each ballot that reaches a quorum, since its proposer waits for the report."""
        proposal = message.proposal
        known = self._accepted.get(source)
        if known is not None and proposal.ballot <= known.ballot:
            return []
        self._accepted[source] = proposal
        by = [acceptor for acceptor, accepted in self._accepted.items() if accepted == proposal]
        if proposal == self.chosen or not self.quorums.has_phase2(by):
            return []
        assert self.chosen is None or self.chosen.value == proposal.value, "P2: a value is chosen once"
        self.chosen = proposal
        because = f"{' and '.join(by)} have accepted it in ballot {proposal.ballot}"
        note = Note("value_chosen", {"value": proposal.value, "because": because, "rule": "Paxos 2.3"})
        return [note, *(Send(other, Chosen(value=proposal.value)) for other in self.others)]
