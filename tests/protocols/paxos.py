"""Single-decree Paxos, by section 2 of Lamport 2001, "Paxos Made Simple". Each numbered decree is an instance.

Each legislator is a proposer and an acceptor. A proposer first gets its own promise, so it never uses a ballot twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Literal

from msgspec import Struct

from zactor import Actor, Failure, Later, Message, Refs, Workload, link, on

from .storage import StableStorage

Bug = Literal[
    "none",
    "takes_any_accepted",  # P2c: the proposer takes a reported value, but not that of the highest ballot
    "forgets_promise",  # 2.5: only accepted proposals are on stable storage
    "accepts_without_promising",  # an acceptor that missed the prepare accepts, and then accepts a lower ballot
    "counts_old_promise",  # a promise for an earlier ballot of the proposer counts for its current ballot
]

DECREE_NS = 250_000_000
"""The time for which the clients compete for one decree."""


class Ballot(Struct, frozen=True, order=True, array_like=True):
    round: int = 0
    proposer: str = ""


class Proposal(Struct, frozen=True, order=True, array_like=True):
    ballot: Ballot
    value: int


class AcceptorState(Struct, array_like=True):
    decree: int
    promised: Ballot = Ballot()
    accepted: Proposal | None = None


class Propose(Message[int]):
    """Proposes a value. The answer is the value that was chosen."""

    decree: int
    value: int


class NextBallot(Message[None]):
    decree: int


class Prepare(Message[None]):
    decree: int
    ballot: Ballot


class Promise(Message[None]):
    decree: int
    ballot: Ballot
    acceptor: str
    accepted: Proposal | None


class Accept(Message[None]):
    decree: int
    proposal: Proposal


class Accepted(Message[None]):
    decree: int
    ballot: Ballot
    acceptor: str


class Rejected(Message[None]):
    decree: int
    ballot: Ballot
    promised: Ballot


@dataclass
class Attempt:
    """The state of a proposer for one decree."""

    value: int
    clients: list[Later[int]] = field(default_factory=list)
    highest_round: int = 0
    ballot: Ballot | None = None  # None between a rejection and the next ballot
    promises: dict[str, Proposal | None] = field(default_factory=dict)
    proposal: Proposal | None = None  # None in phase 1
    acceptors: set[str] = field(default_factory=set)


class Legislator(Actor):
    """A proposer and an acceptor. After a rejection it waits for up to `backoff_s`, and tries a higher ballot."""

    bug: Bug = "none"
    backoff_s: float = 0.2
    peers: Refs[Prepare | Promise | Accept | Accepted | Rejected] = link(own=True, overflow="drop")

    async def on_start(self) -> None:
        self._storage = StableStorage(self, AcceptorState)
        self.states = {state.decree: state for state in await self._storage.recover()}
        self.attempts: dict[int, Attempt] = {}
        self._all = {each.name: each for each in (self.ref, *self.peers)}

    # --- the proposer
    @on
    def propose(self, message: Propose) -> Later[int]:
        later = self.later()
        self.attempts.setdefault(message.decree, Attempt(message.value)).clients.append(later)
        self.tell(self.ref, NextBallot(decree=message.decree))
        return later

    @on
    async def next_ballot(self, message: NextBallot) -> None:
        """Phase 1a."""
        attempt = self.attempts.get(message.decree)
        if attempt is None:
            return
        attempt.highest_round = max(attempt.highest_round, self._state(message.decree).promised.round) + 1
        attempt.ballot = Ballot(attempt.highest_round, self.ref.name)
        attempt.promises = {}
        attempt.proposal = None
        attempt.acceptors = set()
        prepare = Prepare(decree=message.decree, ballot=attempt.ballot)
        await self.prepare(prepare)
        for peer in self.peers:
            self.tell(peer, prepare)

    @on
    def promise(self, message: Promise) -> None:
        """Phase 2a."""
        attempt = self.attempts.get(message.decree)
        if attempt is None or attempt.ballot is None or attempt.proposal is not None:
            return
        if message.ballot != attempt.ballot and self.bug != "counts_old_promise":
            return
        attempt.promises[message.acceptor] = message.accepted
        if not self._is_majority(len(attempt.promises)):
            return
        reported = [proposal for proposal in attempt.promises.values() if proposal is not None]
        value = attempt.value
        if reported:
            value = reported[0].value if self.bug == "takes_any_accepted" else max(reported).value
        attempt.proposal = Proposal(attempt.ballot, value)
        for acceptor in self._all.values():
            self.tell(acceptor, Accept(decree=message.decree, proposal=attempt.proposal))

    @on
    def accepted(self, message: Accepted) -> None:
        attempt = self.attempts.get(message.decree)
        if attempt is None or attempt.proposal is None or message.ballot != attempt.proposal.ballot:
            return
        attempt.acceptors.add(message.acceptor)
        if self._is_majority(len(attempt.acceptors)):
            del self.attempts[message.decree]
            for client in attempt.clients:
                client.reply(attempt.proposal.value)

    @on
    def rejected(self, message: Rejected) -> None:
        attempt = self.attempts.get(message.decree)
        if attempt is not None and message.ballot == attempt.ballot:
            attempt.ballot = None
            attempt.highest_round = max(attempt.highest_round, message.promised.round)
            self.after(self.backoff_s * self.rng.uniform(0.1, 1), NextBallot(decree=message.decree))

    # --- the acceptor
    @on
    async def prepare(self, message: Prepare) -> None:
        """Phase 1b."""
        state = self._state(message.decree)
        if self._rejects(state, message.ballot):
            return
        state.promised = message.ballot
        if self.bug != "forgets_promise":
            await self._storage.save(state)
        promise = Promise(decree=state.decree, ballot=message.ballot, acceptor=self.ref.name, accepted=state.accepted)
        self.tell(self._all[message.ballot.proposer], promise)

    @on
    async def accept(self, message: Accept) -> None:
        """Phase 2b."""
        state = self._state(message.decree)
        ballot = message.proposal.ballot
        if self._rejects(state, ballot):
            return
        if self.bug != "accepts_without_promising":
            state.promised = ballot
        state.accepted = message.proposal
        await self._storage.save(state)
        self.log.info(
            "accepted", decree=state.decree, round=ballot.round, by=ballot.proposer, value=state.accepted.value
        )
        self.tell(self._all[ballot.proposer], Accepted(decree=state.decree, ballot=ballot, acceptor=self.ref.name))

    def _rejects(self, state: AcceptorState, ballot: Ballot) -> bool:
        if ballot < state.promised:
            self.tell(self._all[ballot.proposer], Rejected(decree=state.decree, ballot=ballot, promised=state.promised))
        return ballot < state.promised

    def _state(self, decree: int) -> AcceptorState:
        return self.states.setdefault(decree, AcceptorState(decree))

    def _is_majority(self, acceptors: int) -> bool:
        return 2 * acceptors > len(self._all)


class PaxosClient(Workload):
    """Proposes values for the decree of the present time. To a judge, a decree is a register that is set once."""

    model = "cas"
    legislators: Refs[Propose]

    async def run(self) -> None:
        for serial in count(1):
            proposal = Propose(decree=self.now_ns() // DECREE_NS, value=100 * serial + self.number)
            operation = self.invoke("cas", None, proposal.value, key=str(proposal.decree))
            self.answered(operation, await self._chosen(proposal) == proposal.value)
            await self.sleep(self.rng.uniform(0.01, 0.3))

    async def _chosen(self, proposal: Propose) -> int:
        while True:
            try:
                return await self.ask(self.rng.choice(self.legislators), proposal, timeout_s=1.0)
            except Failure:
                await self.sleep(0.05)


class Agreement:
    """Only a single value is chosen. A value is chosen when a majority has accepted a proposal with that value."""

    is_local = True

    def __init__(self) -> None:
        self._acceptors: defaultdict[tuple[int, Proposal], set[str]] = defaultdict(set)
        self._news: list[tuple[int, Proposal]] = []
        self._chosen: dict[int, int] = {}

    def hear(self, log: tuple[int, str, str, str, dict[str, Any]]) -> None:
        _, _, node, event, fields = log
        if event == "accepted":
            vote = (fields["decree"], Proposal(Ballot(fields["round"], fields["by"]), fields["value"]))
            self._acceptors[vote].add(node)
            self._news.append(vote)

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        for legislator in actors.values():
            assert isinstance(legislator, Legislator)
            while self._news:
                decree, proposal = self._news.pop()
                is_chosen = 2 * len(self._acceptors[decree, proposal]) > len(legislator.peers) + 1
                if is_chosen and self._chosen.setdefault(decree, proposal.value) != proposal.value:
                    return f"both {self._chosen[decree]} and {proposal.value} are chosen for decree {decree}"
        return None
