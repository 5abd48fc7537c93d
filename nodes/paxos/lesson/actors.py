"""The roles of single-decree Paxos as actors: a `Shell` connects each pure core with messages, disk and time.

An actor thinks for about `pace` before it handles a message. That lets a reader follow, and lets proposers preempt each
other.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Iterator
from typing import Any, cast

from zactor.actor import Actor, NodeConfig, link, on
from zactor.context import Later
from zactor.errors import Refused, UserError
from zactor.message import Envelope, Message, Ref, Refs
from zactor.sansio.effects import Effect, Send
from zactor.sansio.shell import Due, Shell
from zactor.units import Duration, format_duration

from ..acceptor import Acceptor, AcceptorState
from ..ballots import ZERO, Ballot
from ..decree import (
    Accept,
    Accepted,
    Chosen,
    FinishBallot,
    OtherQuorums,
    Preempted,
    Prepare,
    Promise,
    Proposal,
    WhatAccepted,
)
from ..learner import Learner
from ..proposer import DOUBLINGS_MAX, Proposer
from ..quorums import Quorums, flexible
from .council import Council
from .messages import AskAgain, Propose, WhatChosen

ASKED_MAX = 1_000
"""Most users that wait for a proposer. Users that gave up still count."""

PATIENCE_NS_MIN = 10**6

ASK_AGAIN_S = 2.0
"""Seconds between two rounds of questions of a learner that knows of no chosen value."""


class LessonAcceptor(Actor):
    """An acceptor of one value: it promises and accepts, and tells learners."""

    learners: Refs[Accepted] = link(overflow="drop")
    pace: Duration = 0

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find an acceptor without learners."""
        return _alone(placed, "learners", "only a learner finds out which value is chosen")

    async def on_start(self) -> None:
        """Load the promise and the accepted proposal. Raises `Corrupt`: without them the acceptor takes no part."""
        self._shell = Shell(self, self.learners, explain)
        self._council = Council(self)
        await self._council.load()
        memory = await self._shell.recover(AcceptorState)
        self._acceptor = Acceptor(_names(self.learners), memory or AcceptorState())
        if memory is not None:
            self.log.info("remembered", what=self.status(), rule="Paxos 2.5: saved before it is sent to anybody")

    @on
    async def prepare(self, message: Prepare, envelope: Envelope) -> None:
        """Do phase 1 (b)."""
        await _think(self, self.pace)
        if await self._takes_part(message, envelope):
            self._shell.do(self._acceptor.on_prepare(_sender(envelope), message))

    @on
    async def accept(self, message: Accept, envelope: Envelope) -> None:
        """Do phase 2 (b)."""
        await _think(self, self.pace)
        if await self._takes_part(message, envelope):
            self._shell.do(self._council.stamped(self._acceptor.on_accept(_sender(envelope), message)))

    @on
    async def what_accepted(self, message: WhatAccepted, envelope: Envelope) -> None:
        """Repeat the accepted proposal for a learner that missed it."""
        if await self._takes_part(message, envelope):
            self._shell.do(self._council.stamped(self._acceptor.on_what_accepted(_sender(envelope), message)))

    async def _takes_part(self, message: Prepare | Accept | WhatAccepted, envelope: Envelope) -> bool:
        """Return whether a request is for the quorums of this acceptor's decree. Refuse any other."""
        because = await self._council.objection(message.quorums)
        if because:
            self._shell.do([Send(_sender(envelope), OtherQuorums(because=because))])
        return not because

    def on_synced(self, write_id: int) -> None:
        """Send the messages that waited for this write."""
        self._shell.on_synced(write_id)

    @property
    def memory(self) -> AcceptorState:
        """The state that the acceptor would still have after a crash."""
        return self._shell.saved or AcceptorState()

    def status(self) -> str:
        """Show the promise and the accepted proposal."""
        accepted = self._acceptor.accepted
        what = "nothing" if accepted is None else f"{accepted.value} in ballot {accepted.ballot}"
        return f"promised ballot {self._acceptor.promised}, accepted {what}"


class LessonProposer(Actor):
    """A proposer of one value.

    The actor proposes `value`, if set, at the start, and later the value of each `Propose`. `phase1`, `phase2`: how
    many acceptors have to promise, and to accept; 0 is a majority. `patience`: how long the first ballot may take.
    """

    acceptors: Refs[Prepare | Accept] = link(overflow="drop")
    value: str = ""
    phase1: int = 0
    phase2: int = 0
    patience: Duration = 1_000_000_000
    pace: Duration = 0

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find quorums that need not intersect, a proposer without acceptors, and one without patience."""
        yield from _wrong_quorums(placed)
        if placed.settings["patience"] < PATIENCE_NS_MIN:
            yield "patience", f"expected at least 1ms, found {format_duration(placed.settings['patience'])}"

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        """Find a proposer whose ballots all time out, or that no learner tells of the choice."""
        acceptors = placed.linked["acceptors"]
        # A ballot takes two messages of an acceptor and one of the proposer, each at least half of its pace.
        least_ns = placed.settings["pace"] // 2 + min((each.settings.get("pace", 0) for each in acceptors), default=0)
        if placed.settings["patience"] << DOUBLINGS_MAX < least_ns:
            yield f"its patience is too short for the pace: no ballot ends in less than {format_duration(least_ns)}"
        learners = [learner for acceptor in acceptors for learner in acceptor.linked.get("learners", ())]
        told = {name for learner in learners for name in learner.links.get("proposers", placed.instances)}
        untold = [name for name in placed.instances if name not in told]
        if untold:
            yield (
                f"no learner links to {', '.join(untold)}, so this proposer never learns the chosen value, and "
                "cannot answer its clients"
            )

    async def on_start(self) -> None:
        """Load the last ballot, and propose. Raises `UserError` if the quorums were changed."""
        self._shell = Shell(self, self.acceptors, explain)
        quorums = flexible(_names(self.acceptors), self.phase1, self.phase2)
        self._council = Council(self)
        await self._council.begin(quorums)
        ballot = await self._shell.recover(Ballot)
        self._proposer = Proposer(self.ref.name, quorums, self.patience, self.rng, ballot or ZERO)
        self._asked: list[Later[str]] = []
        if self.value:
            self._do(self._proposer.propose(self.value))

    @on
    def propose(self, message: Propose) -> Later[str]:
        """Propose a value. The answer comes when any value is chosen. Raises `Refused`."""
        if self._is_shut_out:
            raise Refused(self._council.trouble)
        if len(self._asked) >= ASKED_MAX:
            raise Refused(
                f"{ASKED_MAX} requests are already waiting for a value to be chosen; check that enough acceptors are "
                "running"
            )
        later: Later[str] = self.later()
        self._asked.append(later)
        self._do(self._proposer.propose(message.value))
        return later

    @on
    def finish_ballot(self, message: FinishBallot) -> None:
        """Do a ballot for a learner that cannot tell whether a value is chosen."""
        self._do(self._proposer.propose(message.value))

    def _do(self, effects: list[Effect]) -> None:
        self._shell.do(self._council.stamped(effects))

    @on
    def other_quorums(self, message: OtherQuorums, envelope: Envelope) -> None:
        """Note that an acceptor does not take part. Refuse the users if the other acceptors are too few."""
        self._council.on_refusal(_sender(envelope), message.because)
        while self._is_shut_out and self._asked:
            self._asked.pop().fail(Refused(self._council.trouble))

    @property
    def _is_shut_out(self) -> bool:
        quorums = self._proposer.quorums
        others = set(quorums.acceptors).difference(self._council.refusals)
        return not (quorums.has_phase1(others) and quorums.has_phase2(others))

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn of an acceptor that does not take part."""
        return _warnings(self._council)

    @on
    async def promise(self, message: Promise, envelope: Envelope) -> None:
        """Do phase 2 (a) when a quorum has promised."""
        await _think(self, self.pace)
        self._do(self._proposer.on_promise(_sender(envelope), message))

    @on
    def preempted(self, message: Preempted, envelope: Envelope) -> None:
        """Note that another proposer has a higher ballot."""
        self._do(self._proposer.on_preempted(_sender(envelope), message))

    @on
    def chosen(self, message: Chosen) -> None:
        """Stop proposing, and answer the users: a value is chosen."""
        self._do(self._proposer.on_chosen(message))
        asked = self._asked
        self._asked = []
        for later in asked:
            later.reply(message.value)

    @on
    def due(self, message: Due) -> None:
        """Try again."""
        if self._shell.is_due(message):
            self._do(self._proposer.on_timer())

    def on_synced(self, write_id: int) -> None:
        """Use the ballot, which is now durable."""
        self._shell.on_synced(write_id)

    def status(self) -> str:
        """Show the value and the ballot."""
        value = self._proposer.value
        return "idle" if value is None else f"wants {value}, ballot {self._proposer.ballot}"


class LessonLearner(Actor):
    """A learner of one value: it finds out which value is chosen, and tells the proposers.

    `phase1` and `phase2` must be the same as at the proposers.
    """

    acceptors: Refs[WhatAccepted] = link(overflow="drop")
    proposers: Refs[Chosen] = link(overflow="drop")
    phase1: int = 0
    phase2: int = 0

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find wrong quorums, as for proposers, which must have the same quorums of the same acceptors."""
        yield from _wrong_quorums(placed)
        yield from _alone(placed, "proposers", "proposers keep proposing until a learner tells them the chosen value")
        acceptors = set(placed.links["acceptors"])
        for proposer in placed.linked["proposers"]:
            theirs = set(proposer.links.get("acceptors", acceptors))
            if theirs != acceptors:
                yield (
                    "acceptors",
                    f"expected the same acceptors as {proposer.name!r} has: {', '.join(sorted(theirs)) or 'nobody'}",
                )
            for name in ("phase1", "phase2"):
                mine = placed.settings[name]
                other = proposer.settings.get(name)
                if mine != other:
                    yield name, f"expected {other} (the same value as in {proposer.name!r}), found {mine}"

    async def on_start(self) -> None:
        """Ask the acceptors what was accepted before. Raises `UserError` if the quorums were changed."""
        self._shell = Shell(self, (*self.acceptors, *self.proposers), explain)
        self._learner = Learner(flexible(_names(self.acceptors), self.phase1, self.phase2), _names(self.proposers))
        self._council = Council(self)
        await self._council.begin(self._learner.quorums)
        self._shell.do(self._council.stamped(self._learner.on_start()))
        self._undecided: Proposal | None = None  # as of the last round
        self._rounds = 0
        self.after(ASK_AGAIN_S, AskAgain())

    @on
    def ask_again(self, message: AskAgain) -> None:
        """Repeat the question until a value is known. Ask for another ballot if the answers decide nothing."""
        if self._learner.chosen is not None:
            return
        self.after(ASK_AGAIN_S, message)
        for acceptor in self.acceptors:
            self.tell(acceptor, WhatAccepted(quorums=self._council.quorums))  # not logged: it may go on for days
        undecided = self._learner.undecided
        if undecided is not None and undecided == self._undecided:
            self._rounds += 1
            proposer = self.proposers[self._rounds % len(self.proposers)]  # in turn, since any of them may be down
            self.tell(cast("Ref[FinishBallot]", proposer), FinishBallot(value=undecided.value))
        self._undecided = undecided

    @on
    def accepted(self, message: Accepted, envelope: Envelope) -> None:
        """Count an acceptance, unless it was made under other quorums."""
        if not self._council.differs(message.quorums):
            self._shell.do(self._learner.on_accepted(_sender(envelope), message))

    @on
    def other_quorums(self, message: OtherQuorums, envelope: Envelope) -> None:
        """Note that an acceptor does not take part."""
        self._council.on_refusal(_sender(envelope), message.because)

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn of an acceptor that does not take part."""
        return _warnings(self._council)

    @on
    def what_chosen(self, message: WhatChosen) -> str | None:  # noqa: ARG002 - the query has no fields
        """Answer with the chosen value, or with None if this learner knows of none."""
        return None if self._learner.chosen is None else self._learner.chosen.value

    @property
    def quorums(self) -> Quorums:
        """The quorums that choose a value."""
        return self._learner.quorums

    def status(self) -> str:
        """Show the chosen value."""
        chosen = self._learner.chosen
        return "nothing is chosen that it knows of" if chosen is None else f"{chosen.value} is chosen"


def _warnings(council: Council) -> dict[str, str]:
    return {"acceptor_refuses": council.trouble} if council.trouble else {}


def _alone(placed: NodeConfig, role: str, why: str) -> Iterator[tuple[str, str]]:
    if not placed.links[role]:
        yield role, f"expected at least one: {why}"


def _wrong_quorums(placed: NodeConfig) -> Iterator[tuple[str, str]]:
    yield from _alone(placed, "acceptors", "only acceptors can choose a value")
    try:
        flexible(placed.links["acceptors"], placed.settings["phase1"], placed.settings["phase2"])
    except UserError as error:
        if placed.links["acceptors"]:
            yield "phase1", str(error)


def _names(refs: Iterable[Ref[Any]]) -> tuple[str, ...]:
    return tuple(ref.name for ref in refs)


def _sender(envelope: Envelope) -> str:
    return "" if envelope.sender is None else envelope.sender.name


def _think(actor: Actor, pace_ns: int) -> Awaitable[None]:
    """Sleep between half and one and a half times the pace, so that each seed takes another course."""
    return actor.sleep(pace_ns * (512 + actor.rng.getrandbits(10)) / (1024 * 1e9))


# --- the log events: the meaning of each message, with its section of "Paxos Made Simple"
def explain(message: Message[None]) -> tuple[str, dict[str, object]] | None:
    """Return the log event for a message that is sent."""
    match message:
        case Prepare(ballot=ballot):
            means = "promise to accept nothing lower any more, and say what you have accepted"
            return _meant("promise_asked", ballot, means, "2.2, phase 1 (a)")
        case Promise(ballot=ballot, accepted=None):
            return _meant("promised", ballot, "and I have accepted nothing yet", "2.2, phase 1 (b)")
        case Promise(ballot=ballot, accepted=Proposal(before, value)):
            return _meant("promised", ballot, f"but I have accepted {value}, in ballot {before}", "2.2, phase 1 (b)")
        case Accept(proposal=Proposal(ballot, value)):
            means = f"accept {value}, unless you have promised a higher ballot"
            return _meant("acceptance_asked", ballot, means, "2.2, phase 2 (a)")
        case Accepted(proposal=Proposal(ballot, value)):
            return _meant("accepted", ballot, f"I have accepted {value}", "2.2, phase 2 (b)")
        case Preempted(promised=promised):
            return "refused", {"means": f"I have promised ballot {promised}", "rule": "Paxos 2.2, P1a"}
        case WhatAccepted():
            return "acceptance_looked_up", {
                "means": "what have you accepted? I may have missed it",
                "rule": "Paxos 2.3",
            }
        case Chosen(value=value):
            return "choice_told", {"means": f"{value} is chosen", "rule": "Paxos 2.3"}
    return None


def _meant(event: str, ballot: Ballot, means: str, rule: str) -> tuple[str, dict[str, object]]:
    return event, {"ballot": str(ballot), "means": means, "rule": f"Paxos {rule}"}
