"""When a leader makes a node an acceptor, and when the former ones may stop."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.paxos.configs import ALPHA
from nodes.paxos.messages import NO_OP, AcceptSlots, Heartbeat, Reconfigure
from nodes.paxos.quorums import flexible
from nodes.paxos.regrouping import BEHIND_MAX
from tests.nodes.paxos.scripted import BEAT_S, MEMBER, among_scripted, leading
from zactor.actor import LinkChanged
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.testing.stage import Stage

YES = ResizeVerdict("yes")
CHANGING = ResizeVerdict("wait", "the acceptors are being changed")


def choose(stage: Stage, leader: Any, count: int) -> None:
    for _ in range(count):
        leader.core.propose(NO_OP)
    stage.run(BEAT_S)


def welcome(stage: Stage, name: str = "kv/2") -> str:
    """Return what `up` waits for after the next heartbeat, or "yes"."""
    stage.run(BEAT_S)
    verdict = stage.ask(MEMBER, Welcome(coming=(name,)))
    return verdict.text or verdict.word


def test_a_lost_disk_becomes_an_acceptor_when_it_is_close_and_counts_when_it_has_saved_that(virtual: Stage) -> None:
    leader, _, lost = leading(virtual)
    lost.claims = {"arrived": 0, "kept": 0}
    choose(virtual, leader, BEHIND_MAX + 1)
    assert leader.early_warnings(frozenset()) == {}
    lost.identity = "kv/2~new"

    assert welcome(virtual) == f"kv/2 has slots up to 0 of {BEHIND_MAX + 1}"
    assert "kv/2 has slots" in leader.early_warnings(frozenset())["member_behind"]
    assert leader.core.slots.last == BEHIND_MAX + 1
    lost.claims["arrived"] = 1
    assert welcome(virtual) == "kv/2 is not an acceptor yet"
    last_former = BEHIND_MAX + 1 + ALPHA
    lost.claims = {"kept": last_former - 1}
    assert welcome(virtual) == "kv/2 does not know the new acceptors yet"
    assert ("kv/2~new" in leader.core.quorums.acceptors, leader.regrouping.uninformed()) == (True, ["kv/2"])
    assert leader.core.slots.last > last_former  # a value with which it can save that
    assert "member_behind" in leader.early_warnings(frozenset())

    for claims in ({"kept": last_former}, {"kept": 0, "is_replica": False}):
        lost.claims = claims
        assert welcome(virtual) == "yes"
        last = leader.core.slots.last
        assert (welcome(virtual), leader.core.slots.last, leader.early_warnings(frozenset())) == ("yes", last, {})


def test_a_leader_that_has_not_saved_the_last_slot_of_the_former_acceptors_is_uninformed(virtual: Stage) -> None:
    leader, peer = leading(virtual, 2)
    peer.ignores = (AcceptSlots,)
    leader.core.reconfigure(flexible([leader.core.identity]))
    choose(virtual, leader, ALPHA - 2)

    peer.claims = {"arrived": ALPHA - 1, "accepted": ALPHA - 1}
    virtual.run(BEAT_S)

    assert (leader.core.quorums.phase2, leader.core.kept) == (2, ALPHA - 1)
    assert MEMBER in leader.regrouping.uninformed()


def test_an_acceptor_that_never_answered_is_awaited_without_a_warning(virtual: Stage) -> None:
    leader, _, silent = among_scripted(virtual)
    silent.ignores = (Heartbeat,)
    virtual.until(lambda: leader.is_serving)

    assert (welcome(virtual), welcome(virtual, MEMBER)) == ("kv/2 does not answer", "yes")
    assert (leader.early_warnings(frozenset()), leader.core.slots.last) == ({}, 0)


def test_no_change_begins_while_the_new_acceptors_that_count_are_no_live_quorum(virtual: Stage) -> None:
    leader, _, away, behind, lost = leading(virtual, 5, phase1=4, phase2=2)
    away.ignores = (AcceptSlots, Heartbeat)
    behind.claims = {"arrived": 0}
    choose(virtual, leader, BEHIND_MAX + 1)
    virtual.run(0.2)
    behind.identity, lost.identity = "kv/3~new", "kv/4~new"

    assert (welcome(virtual, "kv/4"), leader.core.slots.last) == ("kv/4 is not an acceptor yet", BEHIND_MAX + 1)
    assert "kv/4 is not an acceptor yet" in leader.early_warnings(frozenset())["member_behind"]
    away.ignores = ()
    welcome(virtual)
    virtual.run(BEAT_S)

    assert [name for name in leader.core.quorums.acceptors if name.endswith("~new")] == ["kv/4~new"]


@pytest.mark.parametrize(
    ("phase1", "phase2", "word"), [(0, 0, "yes"), (4, 2, "wait"), (2, 4, "wait"), (5, 1, "no")], ids=str
)
def test_an_acceptor_may_go_only_if_the_rest_has_both_quorums(
    virtual: Stage, phase1: int, phase2: int, word: str
) -> None:
    _, silent, *_ = leading(virtual, 5, phase1=phase1, phase2=phase2)
    silent.ignores = (Heartbeat,)
    virtual.run(0.25)

    assert virtual.ask(MEMBER, MayGo(going=("kv/4",))).word == word


def test_a_former_acceptor_is_needed_until_most_replicas_that_stay_have_saved_its_last_slot(virtual: Stage) -> None:
    leader, staying, _ = leading(virtual)
    staying.claims = {"kept": ALPHA - 1}

    assert virtual.ask(MEMBER, LetGo(going=("kv/2",))) == CHANGING
    virtual.run(BEAT_S)
    waits = ResizeVerdict("wait", f"the replicas that stay keep slots up to {leader.core.kept} of {ALPHA}")
    assert (virtual.ask(MEMBER, LetGo(going=("kv/2",))), leader.regrouping.voters) == (waits, {MEMBER, "kv/1"})

    for claims in ({"kept": ALPHA}, {"kept": 0, "is_replica": False}):
        staying.claims = claims
        virtual.run(BEAT_S)
        assert virtual.ask(MEMBER, LetGo(going=("kv/2",))) == YES


def test_an_acceptor_is_needed_while_the_one_that_stays_has_lost_its_disk(virtual: Stage) -> None:
    leader, lost, _ = leading(virtual)
    lost.claims = {"arrived": 0}
    choose(virtual, leader, BEHIND_MAX + 1)
    lost.identity = "kv/1~new"
    virtual.run(BEAT_S)

    assert virtual.ask(MEMBER, LetGo(going=("kv/2",))) == CHANGING


def test_a_replica_that_was_left_out_stays_out_and_is_needed_for_the_slots_that_it_covers(virtual: Stage) -> None:
    leader, staying, _ = leading(virtual)
    staying.claims = {"kept": ALPHA}
    virtual.ask(MEMBER, Reconfigure(acceptors=(MEMBER, "kv/1")))
    for _ in range(3):
        choose(virtual, leader, 1)
    leader.regrouping.look()
    last = leader.core.slots.last

    assert virtual.ask(MEMBER, LetGo(going=("kv/2",))).text.endswith(f" of {leader.core.covered}")
    assert leader.core.slots.last == last + 1  # a value with which the others save what they keep
    staying.claims = {}
    virtual.run(BEAT_S)
    assert (virtual.ask(MEMBER, LetGo(going=("kv/2",))), len(leader.core.configs.known)) == (YES, 2)
    staying.ignores = (AcceptSlots,)
    virtual.start_ask(MEMBER, Reconfigure(acceptors=(MEMBER, "kv/1", "kv/2")))
    virtual.run(BEAT_S)
    assert virtual.ask(MEMBER, LetGo(going=("kv/2",))) == CHANGING


def test_an_acceptor_that_left_the_topology_gets_no_mail_and_stays_while_the_rest_is_no_live_quorum(
    virtual: Stage,
) -> None:
    leader, staying, gone = leading(virtual)
    staying.ignores = (Heartbeat,)
    virtual.run(0.21)
    leader.peers = leader.peers[:1]
    virtual.tell(MEMBER, LinkChanged(link="peers", targets=leader.peers, added=(), removed=(gone.ref,)))

    virtual.ask(MEMBER, Welcome(coming=()))
    assert (list(leader.core.leadership.progress), leader.core.slots.last) == (["kv/1"], 0)
    assert welcome(virtual) != "yes"
    staying.ignores = ()

    virtual.until(lambda: leader.regrouping.voters == {MEMBER, "kv/1"}, within=2.0)
