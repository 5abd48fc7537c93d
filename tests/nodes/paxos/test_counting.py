"""Which promises and acceptances count in Multi-Paxos, and what a new leader takes over (Made Simple, 2.2 and 3)."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations
from random import Random

import msgspec
import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import Config, Configs
from nodes.paxos.core import MultiPaxos, PaxosSettings
from nodes.paxos.messages import (
    VALUE_SIZE_MAX,
    AcceptSlots,
    Heartbeat,
    HeartbeatReply,
    PrepareSlots,
    PromiseSlots,
    PValue,
    SlotsAccepted,
)
from nodes.paxos.quorums import flexible
from nodes.paxos.slots import Slots
from zactor.replication.consensus.inflight import slowest_ns

NAMES = ("p0", "p1", "p2", "p3", "p4")
LOW, MIDDLE, HIGH = Ballot(1, "p1"), Ballot(2, "p1"), Ballot(3, "p1")
NOW_NS = 10**9
VALUES = (b"aaa", b"bbb", b"ccc")
"""Each of these fills one part of a promise."""


def peer(name: str, values: Sequence[bytes] = (), ballot: Ballot = LOW, *, count: int = 3) -> MultiPaxos:
    names = NAMES[:count]
    slots = Slots(HIGH, accepted=[PValue(slot, ballot, value) for slot, value in enumerate(values, 1)])
    configs = Configs([Config(1, flexible(names))])
    return MultiPaxos(name, name, names, configs, slots, PaxosSettings(accept_size_max=4), Random(0), 0)


def stand(scout: MultiPaxos) -> PrepareSlots:
    scout.tick(scout.deadline_ns)
    _, prepare = scout.ready().send_now[0]
    assert isinstance(prepare, PrepareSlots)
    return prepare


def promise_of(acceptor: MultiPaxos, prepare: PrepareSlots) -> list[PromiseSlots]:
    acceptor.receive("p0", prepare, NOW_NS)
    return [part for _, part in acceptor.ready().send_after if isinstance(part, PromiseSlots)]


def sync(paxos: MultiPaxos) -> None:
    if (save := paxos.ready().save) is not None:
        paxos.persisted(save.number)


def hear(scout: MultiPaxos, parts: Sequence[PromiseSlots]) -> None:
    for part in parts:
        scout.receive(part.acceptor, part, scout.now_ns)
        sync(scout)


def reply_of(name: str, ballot: Ballot, number: int, accepted: int, arrived: int = 0) -> HeartbeatReply:
    return HeartbeatReply(
        ballot=ballot, acceptor=name, round=number, arrived=arrived, accepted=accepted, kept=0, is_replica=True
    )


def proposed(leader: MultiPaxos) -> tuple[bytes, ...]:
    assert leader.role == "leader"
    return tuple(each.value for each in leader.slots.after(0))


@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_a_promise_counts_only_with_all_its_parts_whichever_is_lost_or_repeated(order: tuple[int, ...]) -> None:
    scout = peer("p0")
    parts = promise_of(peer("p2", VALUES), stand(scout))
    first, second, lost = (parts[index] for index in order)

    hear(scout, [first, second, second, first])
    assert scout.role == "scout"
    hear(scout, [lost])

    assert proposed(scout) == VALUES


def test_parts_of_different_acceptors_make_no_promise() -> None:
    scout = peer("p0")
    prepare = stand(scout)

    hear(scout, promise_of(peer("p1", VALUES), prepare)[:2] + promise_of(peer("p2", VALUES), prepare)[2:])

    assert scout.role == "scout"


@pytest.mark.parametrize("first_slot", [0, 2])
def test_a_part_of_an_earlier_ballot_or_for_other_slots_completes_no_promise(first_slot: int) -> None:
    scout = peer("p0")
    acceptor = peer("p2", VALUES)
    earlier = promise_of(acceptor, stand(scout))
    hear(scout, earlier[:2])
    parts = promise_of(acceptor, stand(scout))

    hear(scout, [*parts[:2], *earlier, msgspec.structs.replace(parts[2], first_slot=first_slot)])

    assert scout.role == "scout"


def test_a_promise_that_comes_twice_counts_once() -> None:
    scout = peer("p0", count=5)
    prepare = stand(scout)

    hear(scout, promise_of(peer("p1", count=5), prepare) * 2)
    assert scout.role == "scout"
    hear(scout, promise_of(peer("p2", count=5), prepare))

    assert scout.role == "leader"


@pytest.mark.parametrize(
    "ballots", list(permutations((LOW, MIDDLE, HIGH))), ids=lambda each: str([b.number for b in each])
)
def test_the_value_of_the_highest_ballot_wins_whoever_has_it(ballots: tuple[Ballot, ...]) -> None:
    scout, *others = (
        peer(name, [b"%d" % ballot.number], ballot, count=5) for name, ballot in zip(NAMES, ballots, strict=False)
    )
    prepare = stand(scout)

    hear(scout, [part for acceptor in others for part in promise_of(acceptor, prepare)])

    assert proposed(scout) == (b"3",)


def test_the_own_promise_counts_only_when_it_is_durable() -> None:
    scout = peer("p0")
    [promise] = promise_of(peer("p2"), stand(scout))

    scout.receive("p2", promise, scout.now_ns)
    save = scout.ready().save
    assert save is not None
    scout.persisted(save.number - 1)
    assert scout.role == "scout"
    scout.persisted(save.number)

    assert scout.role == "leader"


def test_a_value_is_chosen_only_by_acceptances_of_the_ballot_of_its_leader() -> None:
    leader = peer("p0")
    prepare = stand(leader)
    hear(leader, promise_of(peer("p2"), prepare))
    slot = leader.propose(b"x")
    assert slot is not None
    sync(leader)

    leader.receive("p2", SlotsAccepted(ballot=HIGH, acceptor="p2", slot=slot), leader.now_ns)
    assert leader.slots.chosen == 0
    leader.receive("p2", SlotsAccepted(ballot=prepare.ballot, acceptor="p2", slot=slot), leader.now_ns)

    assert leader.slots.chosen == slot


def test_an_answer_to_a_heartbeat_claims_only_what_is_durable_in_that_ballot() -> None:
    acceptor = peer("p2")

    def claimed(ballot: Ballot) -> int:
        acceptor.receive("p1", Heartbeat(ballot=ballot, round=1, chosen=0, covered=0), NOW_NS)
        [(_, reply)] = acceptor.take_send_now()
        assert isinstance(reply, HeartbeatReply)
        return reply.accepted

    acceptor.receive("p1", AcceptSlots(ballot=HIGH, first_slot=1, values=(b"x",), chosen=0), NOW_NS)
    assert claimed(HIGH) == 0
    sync(acceptor)
    assert claimed(HIGH) == 1
    assert claimed(Ballot(4, "p1")) == 0


def test_a_value_of_an_earlier_ballot_is_not_learnt_as_the_chosen_one() -> None:
    learner = peer("p2", [b"old"])

    learner.receive("p1", Heartbeat(ballot=HIGH, round=1, chosen=1, covered=0), NOW_NS)

    assert learner.ready().chosen == ()


def test_a_new_leader_answers_no_read_before_the_values_that_it_has_adopted_are_chosen() -> None:
    leader = peer("p0")
    prepare = stand(leader)
    hear(leader, promise_of(peer("p2", [b"x"]), prepare))
    sync(leader)
    leader.read_barrier(7)
    [number] = {message.round for _, message in leader.ready().send_now if isinstance(message, Heartbeat)}

    leader.receive("p1", reply_of("p1", prepare.ballot, number, accepted=0), leader.now_ns)
    assert leader.ready().reads == []
    leader.receive("p1", SlotsAccepted(ballot=prepare.ballot, acceptor="p1", slot=1), leader.now_ns)

    assert leader.ready().reads == [(7, 1)]


@pytest.mark.parametrize(("first", "second", "arrived"), [("p1", "p1", 0), ("p1~lost", "p1", 1)], ids=["older", "new"])
def test_an_acceptor_that_is_back_with_another_disk_counts_only_for_what_that_has(
    first: str, second: str, arrived: int
) -> None:
    leader = peer("p0")
    prepare = stand(leader)
    hear(leader, promise_of(peer("p2"), prepare))
    leader.propose(b"x")

    leader.receive("p1", SlotsAccepted(ballot=prepare.ballot, acceptor=first, slot=1), leader.now_ns)
    leader.receive("p1", reply_of(second, prepare.ballot, 1, accepted=0, arrived=arrived), leader.now_ns)
    sync(leader)

    assert leader.slots.chosen == 0


def test_a_large_promise_is_announced_and_its_values_leave_once() -> None:
    acceptor = peer("p1", [bytes(5_000)] * 2)
    prepare = stand(peer("p0"))
    again = msgspec.structs.replace(prepare, wants_values=True)
    of_0_5 = msgspec.structs.replace(prepare, is_paced=False)

    answers = [promise_of(acceptor, each) for each in (prepare, again, again, of_0_5)]

    found = [[(each.part, len(each.accepted)) for each in parts] for parts in answers]
    assert found == [[(0, 0)], [(1, 1), (2, 1), (3, 0)], [(3, 0)], [(0, 1), (1, 1)]]
    assert promise_of(peer("p2", VALUES), again) == []


def test_a_scout_keeps_its_ballot_until_an_announced_promise_is_overdue() -> None:
    scout = peer("p0")
    prepare = stand(scout)
    (announcement,) = promise_of(peer("p1", [bytes(10_000)]), prepare)

    scout.receive("p1", announcement, scout.now_ns)
    due_ns = scout.now_ns + slowest_ns(VALUE_SIZE_MAX)

    again = msgspec.structs.replace(prepare, wants_values=True)
    assert scout.ready().send_now == [("p1", again)]
    scout.tick(due_ns - 1)
    assert scout.ready().send_now == [("p1", again), ("p2", prepare)]
    assert stand(scout).ballot > prepare.ballot
