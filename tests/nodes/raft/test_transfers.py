"""An operator's transfer begins only with a voter that can lead at once, and holds writes up for one timeout."""

from __future__ import annotations

import pytest

from nodes.raft.members import Members
from nodes.raft.messages import Heartbeat, TimeoutNow, Transfer
from nodes.raft.transfers import CANNOT_LEAD, PAUSE_TIMEOUTS
from tests.nodes.raft.scripted import NODES, TIMEOUT_S, Scene, empty, submit
from zactor.errors import Refused
from zactor.replication.log.saving import Full
from zactor.replication.messages import NotLeader, OpenSession

A, B, C, D, E = NODES


@pytest.mark.parametrize(
    ("full", "silent", "successor"), [((), (), D), ((3,), (), C), ((), (3,), C), ((2,), (3,), B)], ids=str
)
def test_the_default_successor_is_the_live_voter_with_room_that_has_the_most(
    virtual, monkeypatch, full, silent, successor
):
    monkeypatch.setattr("nodes.raft.membership.BEHIND_MAX", -1)  # the learner stays one
    group = Scene(virtual, Members((A, B, C, D), (E,)), count=5).elected()
    submit(virtual, A, b"x")
    group[1].stores = 3
    group[2].stores = 4
    group[3].stores = 5
    for _ in range(3):
        group.begin(OpenSession())
    for number in silent:
        group[number].answers = False
    group.run(TIMEOUT_S)
    for number in full:
        group.says(number, Full())

    assert group.ask(Transfer()) == successor
    assert group.logged("transfer_begun", "to", "term") == [(successor, 1)]


@pytest.mark.parametrize(
    ("to", "refusal"),
    [
        (B, f"^{A} remains the leader, because {B} {CANNOT_LEAD}: its disk is full$"),
        (C, f"^{A} remains the leader, because {C} {CANNOT_LEAD}: it has the log up to entry 0 of 4$"),
        (E, f"^{E} is no other voter; the voters are {A}, {B}, {C}, {D}$"),
        ("kv/9", "^kv/9 is no other voter"),
    ],
)
def test_a_peer_that_cannot_lead_at_once_is_refused_and_writes_go_on(virtual, monkeypatch, to, refusal):
    monkeypatch.setattr("nodes.raft.regrouping.BEHIND_MAX", 1)
    group = Scene(virtual, Members((A, B, C, D), (E,)), empty(1, 1, 1), count=5)
    group[2].stores = group[4].stores = 0
    group.elected().says(1, Full())

    with pytest.raises(Refused, match=refusal):
        group.ask(Transfer(to=to))

    assert group.ask(Transfer(to=A)) == A
    assert group.logged("transfer_begun") == []


def test_a_leader_without_another_voter_says_so(virtual):
    group = Scene(virtual, Members((A,)), count=2).elected()

    with pytest.raises(Refused, match="there is no other voter with free disk space"):
        group.ask(Transfer())


def test_a_silent_voter_is_waited_for_only_in_the_first_timeout_of_a_term(virtual):
    group = Scene(virtual)
    group[2].answers = False
    group.elected().says(1, Full())

    with pytest.raises(NotLeader, match=f"{A} was just elected, and {C} has not answered yet"):
        group.ask(Transfer())
    group.run(TIMEOUT_S)
    with pytest.raises(Refused, match="it does not answer the leader"):
        group.ask(Transfer(to=C))


def test_a_voter_counts_as_alive_from_its_first_acknowledgement_until_it_is_reported_down(virtual):
    group = Scene(virtual)
    group[1].answers_heartbeats = False
    group.elected().peer.regrouping.on_down(C)

    with pytest.raises(Refused, match="it does not answer the leader"):
        group.ask(Transfer(to=C))
    assert group.ask(Transfer(to=B)) == B


@pytest.mark.parametrize(("full", "told"), [((), [1]), ((1,), [2]), ((1, 2), [3]), ((1, 2, 3), [])], ids=str)
def test_a_leader_makes_way_only_while_a_majority_has_free_space(virtual, full, told):
    group = Scene(virtual, Members(NODES), count=5).elected()
    for number in full:
        group.says(number, Full())

    group.peer.let_another_lead()
    group.run(0.05)

    assert [number for number in range(1, 5) if group.got(number, TimeoutNow)] == told


def test_a_repeated_request_prolongs_no_transfer_and_a_failed_one_is_followed_by_a_pause(virtual):
    group = Scene(virtual, Members((A, f"{B}~new", C))).elected()
    assert group.ask(Transfer(to=B)) == B
    writing = group.begin(OpenSession())
    group.run(TIMEOUT_S - 0.02)

    assert (group.ask(Transfer(to=B)), writing.done) == (B, False)
    with pytest.raises(Refused, match=f"being handed over to {B}"):
        group.ask(Transfer(to=C))
    group.run(0.02)
    assert writing.done
    assert (bool(group.got(1, TimeoutNow)), group.got(2, TimeoutNow)) == (True, [])
    for seconds in (0, PAUSE_TIMEOUTS * TIMEOUT_S - 0.02):
        group.run(seconds)
        with pytest.raises(Refused, match="it was asked to, and has not won within 200ms"):
            group.ask(Transfer(to=B))
    group.run(0.02)

    assert group.ask(Transfer(to=B)) == B
    assert group.logged("transfer_begun", "to") == [(f"{B}~new",)] * 2


@pytest.mark.parametrize("is_new_term", [False, True])
def test_the_pause_holds_for_one_voter_in_one_term(virtual, is_new_term):
    group = Scene(virtual).elected()
    group.ask(Transfer(to=B))
    if is_new_term:
        group.says(1, Heartbeat(term=2, commit_index=0, round=1))
        group.says(1, TimeoutNow(term=2))
    else:
        group.run(TIMEOUT_S + 0.01)
    to = B if is_new_term else C

    assert group.ask(Transfer(to=to)) == to
    assert group.logged("transfer_begun", "to", "term") == [(B, 1), (to, 3 if is_new_term else 1)]
