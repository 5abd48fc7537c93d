"""Paxos: a group agrees on one value, or on a log. Begin with `decree.py`, beside "Paxos Made Simple"."""

from __future__ import annotations

from zactor.actor import Actor

from .actor import AcceptorAlone, LearnerReplica, PaxosPeer, Replica
from .lesson.actors import LessonAcceptor, LessonLearner, LessonProposer
from .lesson.workload import LessonWorkload
from .workload import PaxosOperator

__all__ = ["PaxosPeer"]

KINDS: dict[str, type[Actor]] = {
    "paxos.peer": PaxosPeer,
    "paxos.acceptor": AcceptorAlone,
    "paxos.proposer": Replica,
    "paxos.learner": LearnerReplica,
    "paxos.restless": PaxosOperator,
    "paxos.lesson.acceptor": LessonAcceptor,
    "paxos.lesson.learner": LessonLearner,
    "paxos.lesson.proposer": LessonProposer,
    "paxos.lesson.workload": LessonWorkload,
}

COMMANDS = {"paxos": "nodes.paxos.cli:app"}
INVARIANTS = {
    "paxos.is_safe": "nodes.paxos.invariants:PaxosIsSafe",
    "paxos.agree": "nodes.paxos.invariants:agree",
    "paxos.lesson.one_value": "nodes.paxos.lesson.judging:OneValue",
}
JUDGES = {"paxos.lesson.answers": "nodes.paxos.lesson.judging:judge_answers"}
