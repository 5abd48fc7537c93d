"""Which servers get a new copy, and when a copy moves to an emptier server."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.metaserver.placement import Move, ServerCandidate, Site, Sites, choose, footprint
from nodes.files.metaserver.rebalance import AGAIN_NS, REST_NS, Balance
from tests.nodes.files.machine import MIB, Machine


def test_each_of_equal_servers_is_drawn_also_if_it_has_no_byte_to_spare() -> None:
    candidates = [ServerCandidate(number, "", 0) for number in range(3)]

    assert {choose(candidates, 1, lot) for lot in range(20)} == {(0,), (1,), (2,)}


@pytest.mark.parametrize(("zones", "count"), [("aab", 1), ("aaa", 0), ("abc", 0)])
def test_a_commit_counts_as_badly_spread_only_if_two_copies_share_a_zone_and_another_has_none(zones, count) -> None:
    machine = Machine()
    machine.servers(*zones)
    machine.do(op.Lost("s2"), 0)

    machine.put("/a")

    assert machine.namespace.servers.together_count == count


@pytest.mark.parametrize(
    ("used", "size", "free", "moves"),
    [
        (5_000, 1, MIB, True),
        (4_999, 1, MIB, False),
        (5_000, 2_500, MIB, True),
        (5_000, 2_501, MIB, False),
        (5_000, 1, footprint(1), True),
        (5_000, 1, footprint(1) - 1, False),
    ],
)
def test_a_copy_moves_to_a_clearly_emptier_server_with_room_that_stays_the_emptier(used, size, free, moves) -> None:
    sites = Sites([Site("full", "", 100_000, used, MIB), Site("empty", "", 100_000, 0, free)])

    assert sites.better(["full"], size, is_even=False) == (
        Move("full", "empty", "server_was_fuller") if moves else None
    )


def balance_of(*used: int) -> tuple[Machine, Balance]:
    machine = Machine()
    for number, size in enumerate(used):
        machine.do(op.Report(f"s{number}", number + 1, "", 1_000_000, size, 1_000_000 - size), 0)
    return machine, Balance(machine.namespace)


def is_unequal(balance: Balance, now_ns: int, for_ns: int = 0, up: str = "s0 s1 s2") -> bool:
    balance.refresh(up.split(), {}, now_ns)
    return balance.note_inequality(for_ns, now_ns)


def test_servers_are_unequal_from_a_tenth_on_among_those_that_are_up_and_stay() -> None:
    machine, balance = balance_of(0, 99_999, 100_000)
    assert [is_unequal(balance, 0), is_unequal(balance, 0, up="s0 s1")] == [True, False]

    machine.do(op.Drain("s2"))

    assert not is_unequal(balance, 0)
    assert [balance.is_leaving(name) for name in ("s1", "s2", "unknown")] == [False, True, False]


@pytest.mark.parametrize(
    ("has_moved", "tried_ns", "is_soon"), [(True, REST_NS, True), (False, REST_NS - 1, True), (False, REST_NS, False)]
)
def test_servers_are_evened_out_again_soon_after_a_move_or_a_failed_copy(has_moved, tried_ns, is_soon) -> None:
    _, balance = balance_of(0, 500_000)
    balance.on_failed("s0", 0)

    balance.on_tried(has_moved=has_moved, now_ns=tried_ns)

    assert is_unequal(balance, tried_ns + AGAIN_NS - 1) == is_soon


def test_a_changed_server_ends_the_long_pause_and_one_that_is_down_gets_no_copy() -> None:
    machine, balance = balance_of(0, 500_000)
    balance.note_layout()
    balance.on_tried(has_moved=False, now_ns=0)
    balance.note_layout()
    assert not is_unequal(balance, 1)

    machine.do(op.Lost("s0"), 0)
    balance.note_layout()

    assert is_unequal(balance, 1)
    assert balance.better(["s1"], 1, is_even=False) is None
