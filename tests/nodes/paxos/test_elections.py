"""When a proposer runs for leader, what acceptors answer and log, and how long a scout waits for a large promise."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA, Config, Configs, encode_quorums
from nodes.paxos.core import ASKS_PER_TIMEOUT, YIELD_TIMEOUTS, MultiPaxos, PaxosSettings
from nodes.paxos.messages import (
    NO_OP,
    VALUE_SIZE_MAX,
    BallotPreempted,
    HeartbeatReply,
    PrepareSlots,
    PromiseSlots,
    PValue,
    Reminder,
    ReminderReply,
    Resigned,
)
from nodes.paxos.quorums import flexible
from nodes.paxos.slots import Slots
from tests.nodes.paxos.test_acceptor import HIGHER, NEW, OLD, TIMEOUT_NS, accept, beat
from tests.nodes.paxos.test_counting import HIGH, LOW, NAMES, NOW_NS, hear, promise_of, stand, sync
from tests.nodes.paxos.test_leader import HEARTBEAT_NS, elected
from zactor.replication.consensus.inflight import slowest_ns
from zactor.replication.requests.batches import BULK_SIZE

LONGEST_NS = 2 * TIMEOUT_NS - 1
"""The longest wait of a proposer that knows no leader."""


class Unlucky(Random):
    """Always draws the longest wait."""

    def randrange(self, stop: int) -> int:
        return stop - 1


def member(name: str = "p2", count: int = 3, slots: Slots | None = None, **more: Any) -> MultiPaxos:
    """Return one of five peers, of which the first `count` are acceptors. `more` has roles and settings."""
    roles = {role: more.pop(role) for role in list(more) if role.startswith("is_")}
    configs = Configs([Config(1, flexible(NAMES[:count]))])
    return MultiPaxos(name, name, NAMES, configs, slots or Slots(), PaxosSettings(**more), Unlucky(), 0, **roles)


def noted(paxos: MultiPaxos, field: str = "because") -> list[tuple[str, object]]:
    """Return the events since the last call, each with one field."""
    notes = paxos.notes
    paxos.notes = []
    return [(event, fields.get(field)) for event, fields in notes]


@pytest.mark.parametrize(
    ("name", "roles", "role"),
    [
        ("p2", {}, "acceptor"),
        ("p4", {}, "replica"),
        ("p4", {"is_replica": False, "is_proposer": False}, "acceptor"),
        ("p2", {"is_acceptor": False}, "replica"),
        ("p4", {"is_acceptor": False, "is_proposer": False}, "learner"),
    ],
)
def test_a_replica_is_called_an_acceptor_only_while_it_counts(name: str, roles: dict[str, bool], role: str) -> None:
    assert member(name, **roles).role == role


# --- timeouts
@pytest.mark.parametrize(
    ("name", "leader", "count", "turn"),
    [("p0", "p1", 3, 0), ("p2", "p0", 3, 1), ("p2", "p4", 3, 2), ("p4", "p0", 3, 1), ("p4", "p0", 5, 2)],
)
def test_followers_of_one_role_take_turns_within_a_timeout(name: str, leader: str, count: int, turn: int) -> None:
    follower = member(name, count, heartbeat_ns=10, election_timeout_ns=30)
    assert follower.deadline_ns == 59

    follower.receive(leader, beat(), 100)
    follower.receive(leader, beat(), 200)
    assert (follower.leader_heard_ns, follower.deadline_ns) == (200, 239 + 10 * turn)
    follower.leader_lost(205)

    assert (follower.leader, follower.deadline_ns) == ("", 205 + 10 * turn)


def test_the_news_of_a_lost_leader_moves_neither_a_leader_nor_a_peer_that_has_none() -> None:
    for paxos in (elected(), member()):
        before = paxos.role, paxos.deadline_ns
        paxos.leader_lost(paxos.now_ns)
        assert (paxos.role, paxos.deadline_ns) == before


def test_a_follower_runs_at_its_deadline_asks_the_other_acceptors_and_logs_each_change_once() -> None:
    paxos = member()
    paxos.receive("p1", accept(1, b"a", b"b", chosen=1), 0)
    paxos.receive("p1", beat(), 0)
    sync(paxos)
    paxos.tick(paxos.deadline_ns - 1)
    assert noted(paxos) == [("became_follower", "p1 leads in ballot 3 of p1")]

    paxos.tick(paxos.deadline_ns)
    prepare = PrepareSlots(ballot=Ballot(4, "p2"), first_slot=2, is_paced=True)
    assert (paxos.role, paxos.leader, paxos.ready().send_now) == ("scout", "", [("p0", prepare), ("p1", prepare)])
    stand(paxos)
    assert paxos.deadline_ns == paxos.now_ns + LONGEST_NS
    assert noted(paxos) == [("became_scout", "p1 is silent"), ("became_scout", "nobody leads")]

    paxos.receive("p0", BallotPreempted(promised=HIGHER), NOW_NS)
    paxos.receive("p1", BallotPreempted(promised=HIGHER), NOW_NS)
    assert noted(paxos) == [("preempted", None), ("became_follower", "p0 promised ballot 9 of p0")]
    assert paxos.deadline_ns == NOW_NS + LONGEST_NS


def test_a_preempted_leader_runs_again_within_four_heartbeats() -> None:
    leader = elected()
    leader.rng = Unlucky()

    leader.receive("p1", BallotPreempted(promised=HIGHER), NOW_NS)

    assert (leader.leader, leader.deadline_ns) == ("", NOW_NS + 4 * HEARTBEAT_NS - 1)


def test_a_scout_outbids_a_ballot_that_it_has_only_ignored() -> None:
    paxos = member()
    paxos.receive("p1", beat(), NOW_NS)
    sync(paxos)

    assert promise_of(paxos, PrepareSlots(ballot=HIGHER, first_slot=1)) == []
    assert (paxos.scout_heard_ns, stand(paxos).ballot) == (NOW_NS, Ballot(10, "p2"))


def test_a_leader_that_has_resigned_is_followed_at_once_in_another_ballot() -> None:
    paxos = member()
    paxos.receive("p1", beat(), 0)
    paxos.receive("p1", Resigned(ballot=HIGH), 0)

    paxos.receive("p1", replace(beat(), ballot=HIGH.next_for("p1")), 0)

    assert paxos.leader == "p1"


def test_a_lease_ends_with_the_news_that_its_leader_is_lost() -> None:
    paxos = member()
    paxos.receive("p1", beat(), NOW_NS)

    paxos.leader_lost(NOW_NS)

    assert promise_of(paxos, PrepareSlots(ballot=HIGHER, first_slot=1))


def test_a_follower_does_nothing_that_only_a_leader_may_do() -> None:
    paxos = member()

    paxos.resign(helps=True)
    paxos.change_peers(NAMES[:4])

    assert (paxos.propose(b"x"), paxos.read_barrier(1)) == (None, False)
    assert (paxos.reconfigure(NEW), paxos.peers, paxos.ready().send_now) == ("this peer does not lead", NAMES[:4], [])


# --- the answers of an acceptor
@pytest.mark.parametrize(
    ("ballot", "first_slot", "event", "because"),
    [
        (HIGHER, 2, "refused", "the proposer asks from slot 2 on, and a snapshot has replaced that slot"),
        (HIGHER, 3, "refused", "the proposer is too far behind: it asks from slot 3 on"),
        (LOW, 4, "refused", "it has promised ballot 3 of p1"),
        (HIGH, 4, "given", "it has promised no higher ballot"),
        (HIGHER, 4, "given", "it has promised no higher ballot"),
    ],
)
def test_each_answer_to_a_scout_has_its_reason(ballot: Ballot, first_slot: int, event: str, because: str) -> None:
    values = (PValue(3, LOW, b"c"), PValue(4, LOW, b"dd"), PValue(6, HIGH, b"ff"))
    acceptor = member(slots=Slots(HIGH, collected=2, accepted=values), promise_size_max=4)

    parts = promise_of(acceptor, PrepareSlots(ballot=ballot, first_slot=first_slot))

    assert noted(acceptor) == [(f"promise_{event}", because)]
    if event == "given":
        assert parts == [PromiseSlots(ballot=ballot, acceptor="p2", first_slot=4, accepted=values[1:])]
        assert (acceptor.slots.promised, acceptor.deadline_ns) == (ballot, NOW_NS + LONGEST_NS)
    else:
        assert (parts, acceptor.slots.promised, acceptor.deadline_ns) == ([], HIGH, LONGEST_NS)


def test_a_scout_and_a_follower_say_why_they_refuse_and_a_learner_says_nothing() -> None:
    scout, follower, learner = member(), member(), member(is_acceptor=False)
    stand(scout)
    follower.receive("p1", beat(), NOW_NS)
    for paxos in (scout, follower, learner):
        noted(paxos)
        promise_of(paxos, PrepareSlots(ballot=LOW, first_slot=1))

    assert noted(scout) == [("promise_refused", "it runs with ballot 1 of p2")]
    assert noted(follower) == [("promise_refused", "its leader p1 is alive")]
    assert noted(learner) == []


@pytest.mark.parametrize(
    ("size", "chosen", "late_ns", "is_proposer", "is_promised"),
    [
        (BULK_SIZE, 2, 0, True, False),
        (BULK_SIZE - 1, 2, 0, True, True),
        (BULK_SIZE, 1, 0, True, True),
        (BULK_SIZE, 2, 1, True, True),
        (BULK_SIZE, 2, 0, False, True),
    ],
)
def test_only_a_proposer_outranks_a_scout_and_only_by_chosen_values_that_the_scout_lacks(
    size: int, chosen: int, late_ns: int, is_proposer: bool, is_promised: bool
) -> None:
    acceptor = member(is_proposer=is_proposer)
    acceptor.receive("p1", accept(1, b"known", bytes(size), chosen=chosen), NOW_NS)

    acceptor.receive("p0", PrepareSlots(ballot=HIGHER, first_slot=2), NOW_NS + YIELD_TIMEOUTS * TIMEOUT_NS + late_ns)

    assert (acceptor.slots.promised == HIGHER) == is_promised


@pytest.mark.parametrize(("size", "answers"), [(4, [[0], [], []]), (5, [[0], [1, 2], [2]])])
def test_a_promise_above_the_bound_is_paced_anew_for_each_ballot(size: int, answers: list[list[int]]) -> None:
    acceptor = member(slots=Slots(accepted=[PValue(1, LOW, bytes(size))]), unpaced_size_max=4)

    for ballot in (HIGH, HIGHER):
        asked = [PrepareSlots(ballot=ballot, first_slot=1, is_paced=True, wants_values=bool(n)) for n in range(3)]
        assert [[each.part for each in promise_of(acceptor, prepare)] for prepare in asked] == answers
        assert noted(acceptor, "to") == [("promise_given", "p0")]


def test_heartbeats_and_reminders_are_answered_with_the_progress_unless_their_ballot_is_outbid() -> None:
    acceptor = member()
    saves = []
    for slot in (1, 2, 3):
        acceptor.receive("p1", accept(slot, b"x", chosen=slot - 1), 0)
        saves.append(acceptor.ready().save)
    acceptor.persisted(saves[1].number)
    acceptor.ready()

    for ballot in (HIGH, LOW):
        acceptor.receive("p1", replace(beat(), ballot=ballot), 0)
        acceptor.receive("p1", Reminder(ballot=ballot, round=7), 0)

    assert [message for _, message in acceptor.take_send_now()] == [
        HeartbeatReply(ballot=HIGH, acceptor="p2", round=1, arrived=3, accepted=2, kept=1),
        ReminderReply(ballot=HIGH, round=7, arrived=3),
        *[BallotPreempted(promised=HIGH)] * 2,
    ]
    assert acceptor.ready().send_now == []
    acceptor.collect(2)
    assert (acceptor.kept, acceptor.slots.collected) == (2, 2)


def test_values_that_a_snapshot_replaces_are_neither_loaded_nor_saved() -> None:
    slots = Slots(LOW, collected=2, accepted=[PValue(slot, LOW, b"x") for slot in (1, 2, 3)])
    assert [each.slot for each in slots.after(0)] == [3]

    slots.accept(LOW, 4, [b"d", b"e"])
    slots.install(4)

    assert slots.take_unsaved() == (PValue(5, LOW, b"e"),)


# --- a scout and its promises
def part(scout: MultiPaxos, number: int, count: int, *slots: int, acceptor: str = "p1") -> PromiseSlots:
    values = tuple(PValue(slot, LOW, b"x") for slot in slots)
    ballot = scout.scout.ballot
    return PromiseSlots(ballot=ballot, acceptor=acceptor, first_slot=1, accepted=values, part=number, parts=count)


@pytest.mark.parametrize(
    ("parts", "asks", "deadline_ns"),
    [
        pytest.param([(0, 4)], 1, TIMEOUT_NS // ASKS_PER_TIMEOUT + 1, id="announced"),
        pytest.param([(0, 2)], 1, TIMEOUT_NS // ASKS_PER_TIMEOUT + 1, id="announced with two parts"),
        pytest.param([(0, 4), (0, 4), (1, 4, 1)], 1, TIMEOUT_NS // ASKS_PER_TIMEOUT + 1, id="on its way"),
        pytest.param([(0, 4), (3, 4)], 1, LONGEST_NS + 2, id="lost"),
        pytest.param([(0, 4, 1)], 0, LONGEST_NS, id="not paced"),
        pytest.param([(3, 4)], 0, LONGEST_NS, id="only the end"),
        pytest.param([(1, 4, 1), (0, 4)], 0, LONGEST_NS, id="announced too late"),
        pytest.param([(0, 1)], 0, LONGEST_NS, id="empty"),
    ],
)
def test_a_scout_asks_for_the_values_of_an_announced_promise_and_waits_only_for_those(
    parts: list[tuple[int, ...]], asks: int, deadline_ns: int
) -> None:
    scout = member("p0", 5)
    again = replace(stand(scout), wants_values=True)
    began_ns = scout.now_ns

    for each in parts:
        scout.receive("p1", part(scout, *each), scout.now_ns + 1)

    assert (scout.ready().send_now, scout.deadline_ns - began_ns) == ([("p1", again)] * asks, deadline_ns)


def test_each_part_renews_the_patience_of_a_scout() -> None:
    scout = member("p0")
    ballot = stand(scout).ballot
    for each in (part(scout, 0, 4), part(scout, 1, 4, 1)):
        scout.receive("p1", each, scout.now_ns + NOW_NS)
    end_ns = scout.now_ns + slowest_ns(VALUE_SIZE_MAX)

    scout.tick(end_ns - TIMEOUT_NS // ASKS_PER_TIMEOUT)
    assert (scout.scout.ballot, scout.deadline_ns) == (ballot, end_ns)
    scout.tick(end_ns)

    assert scout.scout.ballot > ballot


def test_with_a_quorum_a_scout_waits_only_for_its_own_save() -> None:
    scout = member("p0")
    stand(scout)
    scout.receive("p1", part(scout, 0, 3), NOW_NS)

    scout.receive("p2", part(scout, 0, 1, acceptor="p2"), NOW_NS)
    save = scout.ready().save
    assert scout.deadline_ns == NOW_NS + LONGEST_NS
    for each in (part(scout, 1, 3, 1), part(scout, 2, 3)):
        scout.receive("p1", each, NOW_NS)
    scout.persisted(save.number)

    assert (scout.role, scout.leader) == ("leader", "p0")


def successor() -> tuple[MultiPaxos, PrepareSlots]:
    """Return a scout that knows no slot, and whose leader has resigned, with its question."""
    scout = member()
    scout.receive("p1", beat(), NOW_NS)
    scout.receive("p1", Resigned(ballot=HIGH), NOW_NS)
    scout.ready()
    return scout, stand(scout)


def test_a_scout_adopts_no_slot_that_it_has_learnt_meanwhile() -> None:
    scout, prepare = successor()
    scout.receive("p1", accept(1, b"a", b"b", chosen=2), scout.now_ns)

    hear(scout, promise_of(member("p0", slots=Slots(accepted=[PValue(2, LOW, b"lost")])), prepare))

    assert [event for event, _ in noted(scout)][-1] == "became_leader"
    assert (scout.propose(b"c"), [each.value for each in scout.slots.after(0)]) == (3, [b"a", b"b", b"c"])


@pytest.mark.parametrize("learns_by", ["values", "snapshot"])
def test_a_scout_that_learns_of_other_acceptors_needs_their_promises(learns_by: str) -> None:
    new = flexible(["p1", "p3", "p4"])
    scout, prepare = successor()
    if learns_by == "values":
        scout.receive("p1", accept(1, encode_quorums(new), *[NO_OP] * (ALPHA - 1), chosen=ALPHA), scout.now_ns)
    else:
        scout.install(ALPHA, [Config(1, OLD), Config(ALPHA + 1, new)])

    hear(scout, promise_of(member("p0"), prepare))
    assert scout.role == "scout"
    for name, question in scout.ready().send_now:
        accepted = [PValue(ALPHA + 1, HIGH, b"chosen by the new acceptors")]
        hear(scout, promise_of(member(name, slots=Slots(HIGH, accepted=accepted)), question))

    assert (scout.role, scout.slots.get(ALPHA + 1).value) == ("leader", b"chosen by the new acceptors")
