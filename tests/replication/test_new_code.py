"""Peers with different code compare their results, and say whether a restart of their group may go on."""

from __future__ import annotations

import pytest

from tests.replication.machines import Group, Tally, both
from zactor import Actor, Message, Ref, Refused, on
from zactor.replication.guards import results
from zactor.replication.guards.lending import LOAN_NS, LendState, ReadLoan, borrow_state
from zactor.replication.guards.results import EntryResults
from zactor.replication.members.resizing import MayRestart, PeerStanding
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


class OtherForm(Tally):
    def digest(self):
        return -self.sum


class OtherSum(Tally):
    def add(self, body):
        return super().add(b"100" if body == b"7" else body)


class Borrow(Message[None]):
    peer: str


class Borrower(Actor):
    @on(interleave=True)
    async def borrow(self, message: Borrow) -> None:
        self.state = await borrow_state(self, Ref(message.peer), 5.0)


@pytest.fixture
def stage():
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def group_of(stage, monkeypatch):
    return lambda kind, machine, **settings: Group(stage, monkeypatch, kind, machine, **settings)


def settled(group: Group, name: str, *going: str) -> PeerStanding:
    for _ in range(100):
        standing = group.stage.ask(name, MayRestart(going=going))
        if standing.word != "wait":
            break
        group.stage.run(0.1)
    return standing


@both
@pytest.mark.parametrize("when", ["during the restart", "after the restart"])
def test_followers_whose_code_answers_differently_serve_nobody_until_they_have_the_leaders_code(group_of, kind, when):
    group = group_of(kind, Tally)
    group.do(b"1")
    leader, followers = group.peers.leader(), group.followers()
    for name in followers:
        group.stage.allow_failures("state_differs", name)
    group.deploy(OtherSum, followers[0])
    group.stop(followers[1])
    if when == "during the restart":
        group.do(b"7")
    group.start(followers[1])
    if when == "after the restart":
        group.do(b"7")
    group.stage.run(6.0)

    assert (group.degraded(), group.peers.leader(), group.query(b"")) == (followers, leader, b"8")
    assert f"differently than the code of {leader}" in settled(group, followers[0]).text

    for name in followers:
        group.deploy(Tally, name)
    assert (group.sums(), group.degraded()) == ([8, 8, 8], [])


@both
def test_code_with_other_digests_and_equal_answers_is_only_named(group_of, kind):
    group = group_of(kind, Tally)
    group.do(b"1")
    follower = group.followers()[0]

    group.deploy(OtherForm, follower)
    group.do(b"7")
    group.stage.run(6.0)

    assert (group.degraded(), settled(group, follower).word) == ([], "yes")
    assert f" in {follower}" in group.warnings(group.peers.leader())["code_differs"]
    group.deploy(OtherForm)
    assert [group.warnings(name) for name in group.names] == [{}, {}, {}]


@both
def test_a_leader_hands_over_before_it_may_restart(group_of, kind):
    group = group_of(kind, Tally)
    group.do(b"1")
    leader = group.peers.leader()

    assert (settled(group, leader).leads, group.peers.leader()) == (True, leader)
    standing = settled(group, leader, leader)

    assert (standing.word, standing.leads) == ("yes", False)


@both
def test_no_peer_may_restart_that_the_quorum_needs_now(group_of, kind):
    group = group_of(kind, Tally)
    group.do(b"1")
    leader, (away, needed) = group.peers.leader(), group.followers()
    group.stage.kill(away, stay=True)
    group.stage.run(0.5)

    assert [settled(group, leader, name).word for name in (needed, leader, away)] == ["no", "no", "yes"]


@both
def test_a_loan_has_the_stored_and_the_present_state_in_pages_and_ends_when_nobody_reads_it(
    group_of, kind, monkeypatch
):
    monkeypatch.setattr("zactor.replication.guards.lending.CHUNK_SIZE", 3)
    group = group_of(kind, Tally)
    group.do(b"1000000")
    leader = group.peers.leader()
    index = group.snapshot(leader)
    group.do(b"234")
    group.stage.add("borrower", Borrower)

    group.stage.ask("borrower", Borrow(peer=leader), 60.0)

    state = group.stage.actor("borrower").state
    assert (state.loan.index, state.stored[-1], state.present[-1]) == (index, b"1000000", b"1000234")
    assert (state.results.end, b"234" in state.entries[-1]) == (index + len(state.entries) + 1, True)
    loan = group.stage.ask(leader, LendState())
    group.stage.run(LOAN_NS / 1e9 + 1)
    with pytest.raises(Refused):
        group.stage.ask(leader, ReadLoan(token=loan.token))


def test_results_are_compared_where_both_have_them_and_only_the_latest_are_kept(monkeypatch):
    monkeypatch.setattr(results, "KEPT_SIZE_MAX", 32)
    long, short = EntryResults(), EntryResults(7)
    for index in (1, 2, 7, 9, 10):
        long.add(index, [(b"%d" % index,), Refused("in these words")])
    short.add(7, [(b"7",), Refused("in other words")])

    assert (long.first, long.end, long.first_difference(short), short.first_difference(long)) == (5, 11, None, None)
    short.add(9, [(b"nine",), None])
    assert (long.first_difference(short), short.first_difference(long)) == (9, 9)
