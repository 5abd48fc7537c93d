"""Each bug of the textbook Raft is real: a schedule breaks the protocol with the bug, and not without it."""

from __future__ import annotations

import pytest

from tests.protocols.raft import AppendEntries, AppendResult, ElectionTimeout, RaftSafety, Request, Server
from tests.protocols.scripting import add_group, complaints_of, with_and_without
from zactor import Refused
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

NEVER = 3600.0


def servers(simulated, bug, *elections_s):
    """Add servers with these election timeouts, which decide who stands first."""
    return add_group(simulated, "s", Server, [{"bug": bug, "election_s": each} for each in elections_s])


def elect(simulated, server):
    """Let a server stand until it is the leader of a new term."""
    before = len(simulated.logged("became_leader", server))
    while len(simulated.logged("became_leader", server)) == before:
        assert simulated.now_ns < 100e9, f"{server} is never elected"
        simulated.until_timer(server, ElectionTimeout)
        simulated.run(0.3)


def terms(simulated, *names):
    return [[entry.term for entry in simulated.actor(name).entries[1:]] for name in names]


@with_and_without("commits_old_term")
def test_figure_8_an_entry_of_an_old_term_is_not_committed_by_counting(simulated: Simulated, bug):
    s1, s2, s3, s4, s5 = servers(simulated, bug, 1.0, NEVER, NEVER, NEVER, 5.0)
    complaints = complaints_of(simulated, RaftSafety())
    elect(simulated, s1)
    simulated.ask(s1, Request(value=1))
    simulated.kill(s1)
    elect(simulated, s1)

    # (a) S1 is leader, and partially replicates the log entry at index 2.
    simulated.hold(s1, [s3, s4, s5], AppendEntries)
    simulated.tell(s1, Request(value=2))
    simulated.until(lambda: terms(simulated, s1, s2, s3) == [[1, 2], [1, 2], [1]])

    # (b) S1 crashes. S5 is elected with votes from S3, S4 and itself, and accepts a different entry at index 2.
    simulated.kill(s1, stay=True)
    simulated.hold(s5, "s", AppendEntries)
    elect(simulated, s5)
    simulated.tell(s5, Request(value=3))
    simulated.run(0.5)
    assert terms(simulated, s5) == [[1, 3]]

    # (c) S5 crashes. S1 restarts, is elected, and continues replication. The entry of term 2 is now on a majority.
    simulated.kill(s5, stay=True)
    simulated.start(s1)
    simulated.release(s1, s3)
    elect(simulated, s1)
    simulated.run(1.0)
    assert terms(simulated, s1, s2, s3, s4) == [[1, 2], [1, 2], [1, 2], [1]]

    # (d) S1 crashes. S5 is elected with votes from S2, S3 and S4, and overwrites the entry with its own of term 3.
    simulated.kill(s1, stay=True)
    simulated.start(s5)
    simulated.release()
    elect(simulated, s5)
    simulated.until(lambda: terms(simulated, s2, s3, s4, s5) == [[1, 3]] * 4)

    lost = "the leader s/5 of term 5 lacks Entry(term=2, value=2), which was committed at index 2"
    assert complaints[:1] == ([] if bug == "none" else [lost])


@with_and_without("forgets_vote")
def test_a_server_that_restarts_does_not_vote_again_in_that_term(simulated: Simulated, bug):
    s1, s2, s3 = servers(simulated, bug, 1.0, 5.0, NEVER)
    complaints = complaints_of(simulated, RaftSafety())
    simulated.hold(s1, s2)
    elect(simulated, s1)

    simulated.kill(s3)
    simulated.until_timer(s2, ElectionTimeout)
    simulated.run(0.5)

    assert complaints[:1] == ([] if bug == "none" else ["term 1 has two leaders: s/1 and s/2"])


@with_and_without("ignores_log_length")
def test_a_shorter_log_of_the_same_term_gets_no_vote(simulated: Simulated, bug):
    s1, s2, _ = servers(simulated, bug, 1.0, 5.0, NEVER)
    complaints = complaints_of(simulated, RaftSafety())
    elect(simulated, s1)
    simulated.ask(s1, Request(value=1))
    simulated.until(lambda: terms(simulated, s2) == [[1]])
    simulated.hold(s1, s2)
    simulated.ask(s1, Request(value=2))

    simulated.kill(s1, stay=True)
    simulated.until_timer(s2, ElectionTimeout)
    simulated.run(0.5)

    assert bool(complaints) == (bug != "none")


@with_and_without("keeps_match_index")
def test_an_acknowledgement_of_an_earlier_term_is_no_copy(simulated: Simulated, bug):
    s1, s2, s3, s4, s5 = servers(simulated, bug, 1.0, NEVER, NEVER, NEVER, 5.0)
    complaints = complaints_of(simulated, RaftSafety())
    elect(simulated, s1)
    simulated.hold(s1, [s3, s4, s5])
    simulated.tell(s1, Request(value=1))
    simulated.tell(s1, Request(value=2))
    simulated.until(lambda: simulated.actor(s1).match_index[s2] == 2)
    elect(simulated, s5)
    simulated.ask(s5, Request(value=3))
    simulated.until(lambda: terms(simulated, s1, s2, s3, s4) == [[2]] * 4)

    simulated.kill(s5, stay=True)
    simulated.release()
    elect(simulated, s1)
    simulated.hold(s1, [s2, s4])
    simulated.tell(s1, Request(value=4))
    simulated.until(lambda: simulated.actor(s1).match_index[s3] == 2)
    simulated.kill(s1, stay=True)
    simulated.start(s5)
    elect(simulated, s5)

    assert bool(complaints) == (bug != "none")


@with_and_without("answers_by_index")
def test_a_write_whose_entry_was_replaced_does_not_succeed(simulated: Simulated, bug):
    s1, s2, _ = servers(simulated, bug, 1.0, 5.0, NEVER)
    elect(simulated, s1)
    simulated.hold(s1, "s", AppendEntries, AppendResult)
    write = simulated.start_ask(s1, Request(value=1), timeout_s=60.0)

    elect(simulated, s2)
    simulated.ask(s2, Request(value=2))

    if bug == "none":
        with pytest.raises(Refused, match="replaced"):
            write.result()
    else:
        assert write.result() == 2
