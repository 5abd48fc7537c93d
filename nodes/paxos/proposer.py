"""A proposer, which gets a value chosen. Read it beside "Paxos Made Simple", 2.2, phases 1 (a) and 2 (a).

A proposer that always proposed its own value could overturn a choice of which nobody has learnt yet. So a proposer
takes the value of the highest ballot that the promises report (P2c; `_free_or_bound`). Suppose that a value was chosen
in ballot 5. The quorum that promises shares an acceptor with the quorum that chose, so ballot 5 or a higher ballot is
reported. And each ballot above 5 has followed the same rule, and so has the same value.

Two proposers can preempt each other for ever (2.4). That is safe, but nothing is chosen. So a preempted proposer waits
for a random time, which grows with each failure, until one proposer is alone for long enough.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer

from .ballots import ZERO, Ballot
from .decree import Accept, Chosen, Preempted, Prepare, Promise, Proposal
from .quorums import Quorums

if TYPE_CHECKING:
    from random import Random

AGAIN = "again"
"""The name of the timer that begins the next ballot."""

DOUBLINGS_MAX = 3
"""While ballots fail, the wait grows to eight times `patience_ns` at most."""


class Proposer:
    """One proposer. `ballot` is the highest ballot that it has begun or heard of.

    `patience_ns` is the time that the first ballot may take.
    """

    def __init__(self, me: str, quorums: Quorums, patience_ns: int, rng: Random, ballot: Ballot = ZERO) -> None:
        self.me = me
        self.quorums = quorums
        self.patience_ns = patience_ns
        self.rng = rng
        self.ballot = ballot
        self.value: str | None = None  # the proposer's own value, until any value is chosen
        self._promises: dict[str, Proposal | None] | None = None  # by acceptor; None outside of phase 1
        self._failures = 0  # ballots that failed since a value was chosen

    def propose(self, value: str) -> list[Effect]:
        """Begin a ballot for `value`, unless this proposer is already at work for an earlier value."""
        if self.value is not None:
            return []
        self.value = value
        return self._prepare("it was asked to propose")

    def on_timer(self) -> list[Effect]:
        """Begin another ballot: the last ballot has timed out, or a rival has had its time."""
        if self.ballot.proposer != self.me:
            return self._prepare(f"ballot {self.ballot} has had its chance")
        self._failures += 1
        return self._prepare(f"it has not learnt in time of a choice in ballot {self.ballot}")

    def _prepare(self, because: str) -> list[Effect]:
        """Phase 1 (a): ask for promises, in a new ballot above all known ballots."""
        self.ballot = self.ballot.next_for(self.me)
        self._promises = {}
        assert self.value is not None, "there is something to propose"
        why = _note("ballot_begun", self.ballot, self.value, because, "2.2, phase 1 (a)")
        requests = [Send(acceptor, Prepare(ballot=self.ballot)) for acceptor in self.quorums.acceptors]
        # 2.5: saved before it is used. Else one ballot could have two values after a crash.
        return [why, Save(self.ballot), *requests, SetTimer(AGAIN, self._patience_ns)]

    def on_promise(self, source: str, message: Promise) -> list[Effect]:
        """Phase 2 (a): ask the acceptors to accept a proposal, when a quorum has promised."""
        if message.ballot != self.ballot or self._promises is None:
            return []
        self._promises[source] = message.accepted
        if not self.quorums.has_phase1(self._promises):
            return []
        value, why = self._free_or_bound(self._promises)
        self._promises = None
        request = Accept(proposal=Proposal(self.ballot, value))
        return [why, *(Send(acceptor, request) for acceptor in self.quorums.acceptors)]

    def _free_or_bound(self, promises: dict[str, Proposal | None]) -> tuple[str, Note]:
        """P2c: return the value of the highest ballot that was accepted, or else the proposer's own value."""
        accepted = [(proposal.ballot, source, proposal.value) for source, proposal in promises.items() if proposal]
        if not accepted:
            assert self.value is not None, "it has asked for promises"
            because = f"{' and '.join(promises)} have accepted nothing, so nothing is chosen in a lower ballot"
            return self.value, _note("value_is_free", self.ballot, self.value, because, "2.2, P2c (a)")
        ballot, source, value = max(accepted)
        because = f"{source} has accepted it in ballot {ballot}, so it may be chosen already"
        return value, _note("value_is_bound", self.ballot, value, because, "2.2, P2c (b)")

    def on_preempted(self, source: str, message: Preempted) -> list[Effect]:
        """Give up a ballot that cannot win (end of 2.2), and let the rival go first (2.4)."""
        if message.promised <= self.ballot or self.value is None:
            return []
        given_up = self.ballot
        self.ballot = message.promised
        if given_up.proposer != self.me:
            return []  # the timer for the next ballot is set already
        self._promises = None
        delay_ns = self.rng.randrange(self._patience_ns)
        self._failures += 1
        because = f"{source} has promised ballot {self.ballot}"
        return [_note("ballot_given_up", given_up, self.value, because, "2.4"), SetTimer(AGAIN, delay_ns)]

    @property
    def _patience_ns(self) -> int:
        """The wait, which doubles with each failure, so that no proposer is too impatient for ever (2.4)."""
        return self.patience_ns << min(self._failures, DOUBLINGS_MAX)

    def on_chosen(self, message: Chosen) -> list[Effect]:  # noqa: ARG002 - whatever it is, there is nothing left to do
        """Stop proposing: a value is chosen."""
        self.value = None
        self._promises = None
        self._failures = 0
        return [CancelTimer(AGAIN)]


def _note(event: str, ballot: Ballot, value: str, because: str, rule: str) -> Note:
    return Note(event, {"ballot": str(ballot), "value": value, "because": because, "rule": f"Paxos {rule}"})
