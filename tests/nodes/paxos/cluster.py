"""A council: proposers, acceptors and a learner, as cores, with disks and mail. A test decides what is taken, and when.

It carries out effects one by one, as an actor's shell does when its disk is quick, and counts them; whoever has carried
out the one with the number `crash_at` crashes and comes back. What is chosen is seen by counting, not by asking.
"""

from __future__ import annotations

from collections import defaultdict
from random import Random
from typing import Any, NamedTuple

from nodes.paxos.acceptor import Acceptor, AcceptorState
from nodes.paxos.ballots import ZERO
from nodes.paxos.decree import Accept, Accepted, Chosen, Preempted, Prepare, Promise, Proposal, WhatAccepted
from nodes.paxos.learner import Learner
from nodes.paxos.proposer import AGAIN, Proposer
from nodes.paxos.quorums import Quorums, flexible
from zactor.message import Message
from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer

ACCEPTORS = ("a0", "a1", "a2")
PROPOSERS = ("p0", "p1")
LEARNER = "learner"
PATIENCE_NS = 1_000


class Mail(NamedTuple):
    """A message on its way."""

    source: str
    target: str
    message: Message[None]


class Council:
    """`mail` is what nobody has taken; `timers` when a proposer tries again, by a clock that stands still."""

    def __init__(self, seed: int = 0, quorums: Quorums | None = None) -> None:
        self.quorums = quorums or flexible(ACCEPTORS)
        self.rng = Random(seed)
        self.mail: list[Mail] = []
        self.disks: dict[str, Any] = {}
        self.timers: dict[str, int] = {}
        self.notes: list[Note] = []
        self.wants = dict(zip(PROPOSERS, ("tea", "coffee"), strict=True))
        self.accepted: dict[Proposal, set[str]] = defaultdict(set)
        self.effects = self.crash_at = 0
        self.cores: dict[str, Any] = {}
        for name in (*ACCEPTORS, *PROPOSERS, LEARNER):
            self.start(name)
        self.take()
        self.effects = 0

    def start(self, name: str) -> None:
        """Somebody comes up with what is on his disk."""
        self.timers.pop(name, None)
        if name in ACCEPTORS:
            self.cores[name] = Acceptor([LEARNER], self.disks.get(name, AcceptorState()))
        elif name in PROPOSERS:
            self.cores[name] = Proposer(name, self.quorums, PATIENCE_NS, self.rng, self.disks.get(name, ZERO))
        else:
            self.cores[name] = Learner(self.quorums, PROPOSERS)
            self.do(name, self.cores[name].on_start())

    @property
    def chosen(self) -> set[str]:
        """The values that a quorum has accepted in one ballot, whoever knows it."""
        return {proposal.value for proposal, names in self.accepted.items() if self.quorums.has_phase2(names)}

    def propose(self, name: str) -> None:
        """Let a proposer get what it wants."""
        self.do(name, self.cores[name].propose(self.wants[name]))

    def wait(self, name: str) -> None:
        """Let a proposer's timer fire."""
        del self.timers[name]
        self.do(name, self.cores[name].on_timer())

    def do(self, name: str, effects: list[Effect]) -> None:
        """Carry effects out, in their order."""
        for effect in effects:
            self.effects += 1
            self._carry_out(name, effect)
            if self.effects == self.crash_at:
                self.crash_at = 0
                self.start(name)
                return

    def _carry_out(self, name: str, effect: Effect) -> None:
        match effect:
            case Save(state):
                self.disks[name] = state
            case Send(target, message):
                self.mail.append(Mail(name, target, message))
                if isinstance(message, Accepted):
                    self.accepted[message.proposal].add(name)
            case SetTimer(timer, delay_ns):
                assert timer == AGAIN
                self.timers[name] = delay_ns
            case CancelTimer():
                self.timers.pop(name, None)
            case Note():
                self.notes.append(effect)

    def take(self, *kinds: type[Message[None]], by: str = "") -> int:
        """Let all mail of these kinds be taken that is there now, by all or by one. Returns how much it was."""
        taken = [mail for mail in self.mail if isinstance(mail.message, kinds or Message) and by in ("", mail.target)]
        self.mail = [mail for mail in self.mail if mail not in taken]
        for mail in taken:
            self.give(mail)
        return len(taken)

    def give(self, mail: Mail) -> None:
        """Let one message be taken."""
        core = self.cores[mail.target]
        match mail.message:
            case Prepare() as prepare:
                self.do(mail.target, core.on_prepare(mail.source, prepare))
            case Promise() as promise:
                self.do(mail.target, core.on_promise(mail.source, promise))
            case Accept() as accept:
                self.do(mail.target, core.on_accept(mail.source, accept))
            case Accepted() as accepted:
                self.do(mail.target, core.on_accepted(mail.source, accepted))
            case Preempted() as preempted:
                self.do(mail.target, core.on_preempted(mail.source, preempted))
            case WhatAccepted() as question:
                self.do(mail.target, core.on_what_accepted(mail.source, question))
            case Chosen() as chosen:
                self.do(mail.target, core.on_chosen(chosen))

    def settle(self, turns_max: int = 1_000) -> None:
        """Let all mail be taken, and when there is none the next proposer try again, until nobody waits any more."""
        for _ in range(turns_max):
            if not self.take():
                if not self.timers:
                    return
                self.wait(min(self.timers, key=self.timers.__getitem__))
        raise AssertionError(f"no end after {turns_max} turns: {self.notes[-5:]}")
