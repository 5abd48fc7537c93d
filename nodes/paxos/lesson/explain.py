"""Log events of the lesson: the meaning of each message, with its section of "Paxos Made Simple"."""

from __future__ import annotations

from zactor.message import Message

from ..ballots import Ballot
from ..decree import Accept, Accepted, Chosen, Preempted, Prepare, Promise, Proposal, WhatAccepted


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
