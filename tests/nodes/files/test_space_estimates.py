"""A metadata leader places and moves copies by a true estimate of the servers' space."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import NoRoom
from nodes.files.metaserver.namespace import Namespace
from nodes.files.metaserver.placement import Move, Site, Sites
from nodes.files.metaserver.rebalance import AGAIN_NS, REST_NS, Balance
from nodes.files.metaserver.sweeps import RETRY_NS, Sweep

CAPACITY = 1_000_000
BOTH = ("full", "empty")


def namespace_of(**used: int) -> Namespace:
    namespace = Namespace()
    for store, (name, size) in enumerate(used.items(), 1):
        namespace.servers.report(op.Report(name, store, "", CAPACITY, size, CAPACITY - size))
    return namespace


def test_a_chunk_is_placed_only_on_a_server_that_is_up_stays_has_room_and_is_not_named() -> None:
    servers = namespace_of(
        has=0, avoided=0, lost=0, leaving=0, reserved=0, full=CAPACITY - 9, fits=CAPACITY - 10
    ).servers
    servers.lost("lost")
    servers.drain(op.Drain("leaving"))
    servers.reserve([4], CAPACITY - 9)

    assert servers.names(servers.place(1, 10, 1, have=[0], avoid=[1])) == ("fits",)
    with pytest.raises(NoRoom):
        servers.place(1, 10, 2, have=[0], avoid=[1])


def moves(balance: Balance, now_ns: int = 0, up: tuple[str, ...] = BOTH, **coming: int) -> bool:
    balance.refresh(up, coming, now_ns)
    return balance.better(["full"], 100, is_even=False) is not None


def test_bytes_in_flight_and_bytes_moved_since_a_report_count_so_that_moves_do_not_overshoot() -> None:
    balance = Balance(namespace_of(full=500_000, empty=300_000))
    assert moves(balance, empty=100_000)
    assert not moves(balance, empty=100_000, full=-100_000)

    balance.on_relocated(100_000, ["full"], ["empty"])
    assert not moves(balance)

    balance.on_reported("empty")
    assert moves(balance)


def test_a_server_is_no_target_while_it_is_away_rests_or_is_filled_by_copies_in_flight() -> None:
    namespace = namespace_of(full=500_000, empty=0)
    namespace.servers.reserve([1], CAPACITY - 1_000)
    balance = Balance(namespace)
    assert not moves(balance, up=("full",))
    assert not moves(balance, empty=1_000)

    balance.on_failed("empty", 5)

    assert [moves(balance, 5 + REST_NS + more) for more in (-1, 0)] == [False, True]


def test_servers_are_evened_out_after_an_unbroken_time_and_much_later_after_a_vain_attempt() -> None:
    balance = Balance(namespace_of(full=500_000, empty=300_000))

    def is_unequal(now_ns: int, **coming: int) -> bool:
        balance.refresh(BOTH, coming, now_ns)
        return balance.note_inequality(10, now_ns)

    assert not any([is_unequal(0), is_unequal(9), is_unequal(10, empty=150_000), is_unequal(11), is_unequal(20)])
    assert is_unequal(21)
    balance.on_tried(has_moved=False, now_ns=21)
    assert [is_unequal(21 + AGAIN_NS + more) for more in (9, 10)] == [False, True]


@pytest.mark.parametrize("is_going", [False, True])
def test_only_a_server_that_up_removes_gives_its_copy_to_a_zone_that_has_one(is_going: bool) -> None:
    last = Site("b1", "b", 100, 50, 0, is_leaving=True, is_going=is_going)
    sites = Sites([last, Site("a1", "a", 100, 50, CAPACITY), Site("a2", "a", 100, 50, CAPACITY)])

    assert sites.better(["a1", "b1"], 1) == (Move("b1", "a2", "server_is_leaving") if is_going else None)


def test_later_failures_do_not_put_off_a_scan_that_is_planned() -> None:
    sweep = Sweep(bool, lambda *_: [], lambda _: None, lambda _: [])
    sweep.again(1)
    sweep.again(2)
    sweep.no_later_than(RETRY_NS + 2)

    sweep.tick(RETRY_NS)
    assert not sweep.is_due
    sweep.tick(RETRY_NS + 1)
    assert sweep.is_due
