"""Mistakes that somebody could make in the cores of single-decree Paxos, for those who must find them."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import NamedTuple

from nodes.paxos.acceptor import Acceptor
from nodes.paxos.proposer import Proposer
from nodes.paxos.quorums import Quorums
from tests.support.mutants import mistaken


class Mutant(NamedTuple):
    """`before` stands once in the function of that name; with `after` in its place the core is wrong.

    `scope`: what the explorer finds it in; `is_deep`: that takes it more than 10,000 states.
    """

    name: str
    owner: type
    function: str
    before: str
    after: str
    scope: str = "majorities"
    is_deep: bool = False

    def made(self) -> AbstractContextManager[None]:
        """The core with that mistake in it."""
        return mistaken(self.owner, self.function, self.before, self.after)


MUTANTS = (
    Mutant(
        "a promise is not saved",
        Acceptor,
        "on_prepare",
        "return [self._save(), Send(",
        "return [Send(",
    ),
    Mutant(
        "a promise leaves before it is saved",
        Acceptor,
        "on_prepare",
        "return [self._save(), Send(source, Promise(ballot=self.promised, accepted=self.accepted))]",
        "return [Send(source, Promise(ballot=self.promised, accepted=self.accepted)), self._save()]",
    ),
    Mutant(
        "what was accepted is told before it is saved",
        Acceptor,
        "on_accept",
        "return [self._save(), *(Send(learner, Accepted(proposal=proposal)) for learner in self.learners)]",
        "return [*(Send(learner, Accepted(proposal=proposal)) for learner in self.learners), self._save()]",
    ),
    Mutant(
        "a proposal is accepted though a higher ballot was promised (P1a)",
        Acceptor,
        "on_accept",
        "if proposal.ballot < self.promised:",
        "if False:",
    ),
    Mutant(
        "a lower ballot is promised after a higher one",
        Acceptor,
        "on_prepare",
        "if message.ballot <= self.promised:",
        "if message.ballot == self.promised:",
    ),
    Mutant(
        "a promise does not tell what was accepted",
        Acceptor,
        "on_prepare",
        "accepted=self.accepted",
        "accepted=None",
    ),
    Mutant(
        "a proposer keeps to its own value (P2c)",
        Proposer,
        "_free_or_bound",
        "if not accepted:",
        "if self.value is not None:",
    ),
    Mutant(
        "a proposer adopts the lowest ballot's value, not the highest's",
        Proposer,
        "_free_or_bound",
        "max(accepted)",
        "min(accepted)",
        is_deep=True,
    ),
    Mutant(
        "promises of an older ballot count",
        Proposer,
        "on_promise",
        "message.ballot != self.ballot or ",
        "",
    ),
    Mutant(
        "a ballot is not saved before it is used (2.5)",
        Proposer,
        "_prepare",
        "return [why, Save(self.ballot), *requests,",
        "return [why, *requests,",
        "majorities, moody",
    ),
    Mutant(
        "quorums of phase 1 are one too small, and need not intersect those of phase 2",
        Quorums,
        "has_phase1",
        ">= self.phase1",
        ">= self.phase1 - 1",
    ),
    Mutant(
        "what was accepted is forgotten with the next promise",
        Acceptor,
        "on_prepare",
        "self.promised = message.ballot",
        "self.promised, self.accepted = message.ballot, None",
    ),
    Mutant(
        "to accept a proposal is no promise",
        Acceptor,
        "on_accept",
        "self.promised = proposal.ballot",
        "pass",
        is_deep=True,
    ),
)
