"""The repair planner heals damaged copies, adds missing ones, and drops surplus ones."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import SMALL_SIZE_MAX, NoRoom, chunk_id
from nodes.files.metaserver.actions import Copy, relocation
from tests.nodes.files.depot import (
    A,
    B,
    C,
    D,
    Depot,
    depot,  # noqa: F401 - a fixture
)
from zactor.errors import DiskFull


@pytest.mark.usefixtures("unshared_slots")
def test_heals_keep_to_the_slots_and_one_that_has_waited_is_checked_again(depot) -> None:
    chunks = [depot.put_on(A, B) for _ in range(8)]
    depot.damage(A, *chunks)
    assert depot.copies() == [(A, each.chunk) for each in chunks[:4]]
    depot.remove("/5")
    depot.change(relocation(chunks[5], (C, B)).change)

    depot.do()
    assert depot.copies() == [(A, each.chunk) for each in (*chunks[1:4], chunks[6])]
    depot.lose(A)
    depot.do()
    assert len(depot.copies()) == 3


@pytest.mark.parametrize(("servers", "leaving", "target"), [(3, [A], C), (2, [A], A), (3, [A, B], A)])
def test_a_leaving_server_is_healed_in_place_unless_its_own_copy_is_the_next_to_move(servers, leaving, target) -> None:
    depot = Depot(servers)
    chunk = depot.put_on(A, B)
    depot.stores[B].held[chunk_id(1_000, 0)] = (1 << 20, 1)
    depot.change(*map(op.Drain, leaving))
    depot.survey(B)

    depot.damage(A, chunk)

    instead, because = ("", "it_should_be_there") if target == A else (A, "server_is_leaving")
    assert depot.todo == [Copy(target, chunk, (B,), instead, because)]


@pytest.mark.parametrize("name", [A, C])
def test_a_server_that_stays_is_healed_in_place_also_if_its_copy_would_be_better_elsewhere(name) -> None:
    depot = Depot(zones=2)
    chunk = depot.put_on(A, C)

    depot.damage(name, chunk)

    assert depot.copies() == [(name, chunk.chunk)]


@pytest.mark.parametrize(("servers", "copies", "after"), [(2, 2, (A, B)), (3, 2, (C, B)), (3, 1, (B,))])
def test_a_heal_that_finds_its_server_full_goes_to_another_if_there_is_one(servers, copies, after) -> None:
    depot = Depot(servers)
    chunk = depot.put_on(A, B)
    depot.change(op.Configure(copies, 64 << 20))
    depot.damage(A, chunk)

    depot.do(failure=NoRoom("it is full"))
    assert depot.copies() == [(C, chunk.chunk)] * (servers - 2)
    if depot.todo:
        depot.do()

    assert depot.events("copy_failed") == [{"server": A, "chunk": f"{chunk.chunk:016x}", "because": "it is full"}]
    assert depot.chunk(chunk.chunk).servers == after


@pytest.mark.parametrize(("away_s", "is_damaged", "is_read"), [(29, True, False), (30, True, True), (30, False, False)])
def test_a_damaged_copy_is_read_again_only_when_all_other_servers_are_given_up(away_s, is_damaged, is_read) -> None:
    depot = Depot(2)
    chunk = depot.put_on(A, B)
    depot.lose(B)
    depot.tick(away_s)

    if is_damaged:
        depot.damage(A, chunk)
    else:
        depot.stores[A].held.clear()
        depot.compare(A)
        depot.do()
        depot.tick()

    assert depot.todo == [Copy(A, chunk, (), "", "it_should_be_there")] * is_read


@pytest.mark.parametrize("order", [(0, 0), (1, 0)])
def test_a_heal_and_a_further_copy_of_one_chunk_end_in_either_order(depot, order) -> None:
    chunk = depot.put_on(A, B)
    depot.change(op.Configure(3, 64 << 20))
    depot.tick(30)
    depot.damage(A, chunk)
    assert depot.copies() == [(C, chunk.chunk), (A, chunk.chunk)]
    index = depot.index

    for place in order:
        depot.do(place)

    assert (depot.chunk(chunk.chunk).servers, depot.index, depot.todo) == ((A, B, C), index + 1, [])


def test_a_chunk_gets_all_its_missing_copies_in_a_row_and_a_full_target_is_tried_later() -> None:
    depot = Depot(4, copies=1)
    chunk = depot.put_on(A)
    depot.change(op.Configure(3, 64 << 20))
    depot.tick(30)
    depot.do(failure=NoRoom("it is full"))
    depot.tick(14)
    assert depot.todo == []

    depot.tick(1)
    depot.settle()

    assert (len(depot.holders(chunk)), depot.reasons()) == (3, ["too_few_copies"] * 2)


@pytest.mark.parametrize("meanwhile", ["removed", "disk full"])
def test_a_confirmed_copy_is_entered_again_after_a_failure_and_not_for_a_removed_file(depot, meanwhile) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(A)
    depot.tick(30)
    _, entering = depot.keeper.on_copied([depot.todo.pop()], depot.now_ns)
    assert entering == relocation(chunk, (B, C))

    outcome = DiskFull("the log has no room")
    if meanwhile == "removed":
        outcome, _ = depot.change(entering.change, op.Remove("/1"))
    depot.take(depot.keeper.on_outcomes([(entering, outcome)], depot.now_ns))

    assert depot.todo == ([] if meanwhile == "removed" else [Copy(C, chunk, (B,), "", "too_few_copies")])


@pytest.mark.usefixtures("unshared_slots")
def test_chunks_that_cannot_be_copied_are_counted_after_all_others_and_warned_of_once(depot) -> None:
    depot.put_on(A, B, size=10_000)
    for _ in range(6):
        depot.put_on(A, B)
    depot.stores[C].room = 5_000
    depot.survey(C)
    depot.lose(A)
    depot.tick(30)
    depot.remove("/2")

    depot.settle()
    warned = [(fields["chunks"], fields["lost"]) for fields in depot.events("copies_missing")]
    depot.scans(15)

    assert (warned, len(depot.events("copies_missing")), len(depot.reasons())) == ([(1, [A])], 1, 5)


@pytest.mark.parametrize(("size", "at_once"), [(1, 512), (SMALL_SIZE_MAX, 64), (SMALL_SIZE_MAX + 1, 4)])
def test_small_chunks_share_a_slot_by_their_count_and_their_bytes(depot, size, at_once) -> None:
    depot.damage(A, *[depot.put_on(A, B, size=size) for _ in range(at_once + 2)])
    assert len(depot.copies()) == at_once

    depot.do()
    assert len(depot.copies()) == at_once


def test_a_scan_does_not_warn_of_a_chunk_whose_copy_is_in_flight() -> None:
    depot = Depot(4)
    chunk = depot.put_on(A, B)
    for name in (A, D):
        depot.lose(name)
        depot.tick(1)

    for seconds in (28, 1):  # a scan begins when each is given up
        depot.tick(seconds)

    assert (depot.copies(), depot.events("copies_missing")) == ([(C, chunk.chunk)], [])


@pytest.mark.parametrize(("copies", "after"), [(1, (B,)), (2, (C, B)), (3, (A, B, C))])
def test_the_copy_of_a_move_is_dropped_or_added_if_the_number_of_copies_changes_meanwhile(depot, copies, after):
    chunk = depot.put_on(A, B)
    depot.change(op.Drain(A))
    depot.tick()
    depot.change(op.Configure(copies, 64 << 20))

    depot.do()
    assert (C in depot.chunk(chunk.chunk).servers) == (copies > 1)
    depot.scans(30)

    assert depot.chunk(chunk.chunk).servers == after


def test_a_surplus_copy_goes_as_soon_as_a_server_that_was_given_up_is_back(depot) -> None:
    chunk = depot.put_on(A, B, C)
    depot.lose(C)
    depot.scans(30)
    assert depot.chunk(chunk.chunk) == chunk

    depot.bring_back(C)

    assert len(depot.chunk(chunk.chunk).servers) == 2


@pytest.mark.parametrize(
    ("is_lost", "is_leaving", "reasons"),
    [(False, False, []), (True, False, []), (False, True, ["server_is_leaving"]), (True, True, ["too_few_copies"])],
)
def test_a_hurry_gives_up_only_a_server_that_is_both_lost_and_leaving(depot, is_lost, is_leaving, reasons) -> None:
    depot.put_on(A, B)
    depot.change(op.Drain(A, is_leaving))
    if is_lost:
        depot.lose(A)
    depot.survey(C)
    depot.keeper.hurry([A], depot.now_ns)

    depot.tick(1)

    assert [each.because for each in depot.todo] == reasons


def test_a_chunk_with_too_many_copies_loses_that_of_a_leaving_server_and_is_not_moved() -> None:
    depot = Depot(4)
    chunk = depot.put_on(A, B, C)
    depot.change(op.Drain(A))

    depot.scans()
    depot.scans(30)

    assert (depot.chunk(chunk.chunk).servers, depot.reasons()) == ((B, C), [])
