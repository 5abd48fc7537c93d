"""Each bug of the textbook Paxos is real: a schedule chooses two values with the bug, and one value without it."""

from __future__ import annotations

import pytest

from tests.protocols.paxos import Accept, Agreement, Legislator, Prepare, Promise, Propose
from tests.protocols.scripting import add_group, complaints_of, with_and_without
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

A, B, C = "l/1", "l/2", "l/3"


@pytest.fixture
def complaints(simulated: Simulated, bug):
    """Add three legislators that begin a ballot only on request, and hold all their messages."""
    add_group(simulated, "l", Legislator, [{"bug": bug, "backoff_s": 3600.0}] * 3)
    simulated.hold("l", "l")
    return complaints_of(simulated, Agreement())


def propose(simulated, proposer, value):
    simulated.tell(proposer, Propose(decree=1, value=value))
    simulated.settle()


def phase_1(simulated, proposer, acceptor):
    simulated.deliver(proposer, acceptor, Prepare)
    simulated.deliver(acceptor, proposer, Promise)


def let_talk(simulated, *pair):
    simulated.release(pair, pair)
    simulated.settle()


@with_and_without("takes_any_accepted")
def test_the_value_of_the_highest_ballot_is_proposed(simulated: Simulated, complaints, bug):
    propose(simulated, A, 1)
    phase_1(simulated, A, B)  # only A accepts 1
    propose(simulated, B, 2)
    phase_1(simulated, B, C)
    simulated.deliver(B, C, Accept)  # 2 is chosen

    propose(simulated, A, 1)
    propose(simulated, A, 1)  # this ballot is above that of B
    let_talk(simulated, A, C)

    assert complaints == ([] if bug == "none" else ["both 2 and 1 are chosen for decree 1"])


@with_and_without("forgets_promise")
def test_a_promise_outlives_a_crash(simulated: Simulated, complaints, bug):
    propose(simulated, A, 1)
    simulated.deliver(A, B, Prepare)
    propose(simulated, B, 2)
    phase_1(simulated, B, C)

    simulated.kill(C)
    simulated.settle()
    simulated.deliver(B, A, Promise)
    simulated.deliver(A, C, Accept)
    simulated.deliver(B, A, Accept)

    assert complaints == ([] if bug == "none" else ["both 1 and 2 are chosen for decree 1"])


@with_and_without("accepts_without_promising")
def test_to_accept_a_ballot_shuts_out_lower_ones(simulated: Simulated, complaints, bug):
    propose(simulated, A, 1)
    simulated.deliver(A, C, Prepare)
    simulated.deliver(A, B, Prepare)
    simulated.lose(B, A, Promise)
    propose(simulated, B, 2)
    simulated.lose(B, C, Prepare)
    phase_1(simulated, B, A)
    simulated.deliver(B, C, Accept)  # 2 is chosen

    simulated.deliver(C, A, Promise)
    simulated.deliver(A, C, Accept)
    propose(simulated, C, 3)
    let_talk(simulated, A, C)

    assert complaints == ([] if bug == "none" else ["both 2 and 1 are chosen for decree 1"])


@with_and_without("counts_old_promise")
def test_a_promise_counts_only_for_its_ballot(simulated: Simulated, complaints, bug):
    propose(simulated, A, 1)
    simulated.deliver(A, B, Prepare)
    propose(simulated, B, 2)
    phase_1(simulated, B, C)
    simulated.deliver(B, C, Accept)  # 2 is chosen

    propose(simulated, A, 1)
    propose(simulated, A, 1)  # this ballot is above that of B
    simulated.deliver(B, A, Promise)
    let_talk(simulated, A, C)

    assert complaints == ([] if bug == "none" else ["both 2 and 1 are chosen for decree 1"])
