"""Settings and messages for the tests that play the peers of one member."""

from __future__ import annotations

from nodes.paxos.ballots import Ballot
from nodes.paxos.messages import NO_OP, AcceptSlots
from tests.nodes.paxos.scripted import MEMBER
from tests.nodes.paxos.test_counting import LOW
from zactor.testing.stage import Stage

PATIENT = {"heartbeat": "1s", "election_timeout": "9s"}


def tell(stage: Stage, *messages: object) -> None:
    for message in messages:
        stage.tell(MEMBER, message)
        stage.run(0.02)


def no_ops(count: int, chosen: int, ballot: Ballot = LOW) -> AcceptSlots:
    return AcceptSlots(ballot=ballot, first_slot=1, values=(NO_OP,) * count, chosen=chosen)
