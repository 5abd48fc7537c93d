"""When the repair planner scans all files, and how fast it evens out the servers."""

from __future__ import annotations

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import inode_of
from nodes.files.metaserver import sweeps
from nodes.files.metaserver.actions import Copy, ProposeChange
from nodes.files.metaserver.placement import footprint
from nodes.files.metaserver.repair import RepairPlanner
from tests.nodes.files.depot import A, B, C, Depot
from tests.nodes.files.test_repair_planner import SETTINGS
from zactor.errors import DiskFull


def at_rest(monkeypatch: pytest.MonkeyPatch, zones: int) -> Depot:
    """Return a depot with three files on `A` and `B`, in which a scan takes a step for each."""
    monkeypatch.setattr(sweeps, "SWEEP_NAMES", 1)
    depot = Depot(zones=zones)
    for _ in range(3):
        depot.put_on(A, B)
    assert [depot.scans(30), depot.scans(15), depot.scans(15)][::2] == [True, False]
    return depot


@pytest.mark.parametrize(
    ("zones", "changes", "expected"),
    [
        (3, [], [False, False]),
        (3, [op.Lost(C)], [True, False]),
        (1, [op.Lost(C)], [False, False]),
        (1, [op.Drain(C)], [True, False]),
        (1, [op.Drain(A), op.Lost(C)], [True, True]),
    ],
)
def test_files_are_scanned_when_a_move_may_have_become_possible_and_again_while_one_is_left(
    monkeypatch, zones, changes, expected
) -> None:
    depot = at_rest(monkeypatch, zones)
    depot.change(op.Drain(C), op.Begin((100,)), op.Drain(C, is_leaving=False))  # a put is open on the others
    depot.change(*changes)

    assert [depot.scans(), depot.scans(15)] == expected


def test_files_are_scanned_when_a_server_has_room_again_for_a_byte_or_for_a_whole_chunk(monkeypatch) -> None:
    depot = at_rest(monkeypatch, 3)
    scanned = []
    for room in (0, 1, footprint(64 << 20) - 1, footprint(64 << 20)):
        depot.stores[C].room = room
        depot.survey(C)
        scanned.append(depot.scans())

    assert scanned == [False, True, False, True]


def uneven(balance_rate: int) -> Depot:
    """Return a depot in which `A` has eight chunks, each a tenth of its capacity, and `B` none."""
    depot = Depot(2, copies=1)
    for _ in range(8):
        depot.put_on(A, size=100_000)
    settings = msgspec.structs.replace(SETTINGS, balance_rate=balance_rate)
    depot.keeper = RepairPlanner(depot.namespace, [A, B], settings, depot.now_ns)
    for name, store in depot.stores.items():
        store.capacity = 1_000_000
        depot.survey(name)
    depot.tick()
    return depot


@pytest.mark.parametrize(("rate", "moved"), [(0, [0] * 7), (50_000, [0, 2, 2, 3, 3, 4, 4])])
def test_servers_are_evened_out_after_a_while_at_the_rate_and_each_move_counts_once(rate, moved) -> None:
    depot = uneven(rate)
    counts = []
    for seconds in (29, 1, 1, 1, 1, 1, 4):
        depot.scans(seconds)
        depot.survey(A)
        depot.survey(B)
        counts.append(len(depot.stores[B].held))

    assert counts == moved


def test_files_that_are_removed_before_their_move_cost_nothing_of_the_rate() -> None:
    depot = uneven(50_000)
    depot.scans(30)
    for path in ("/6", "/5"):
        depot.remove(path)
    depot.settle()
    depot.survey(A)

    depot.scans(2)

    assert [len(store.held) for store in depot.stores.values()] == [3, 3]


def test_a_move_that_the_log_has_not_taken_does_not_count() -> None:
    depot = uneven(1 << 30)
    depot.tick(30)
    _, entering = depot.keeper.on_copied([depot.todo.pop()], depot.now_ns)

    depot.take(depot.keeper.on_outcomes([(entering, DiskFull("the log has no room"))], depot.now_ns))
    depot.settle()

    assert [len(store.held) for store in depot.stores.values()] == [4, 4]


def test_moves_still_count_after_a_report_that_has_failed() -> None:
    depot = uneven(1 << 30)
    depot.scans(30)
    for name in (A, B):
        report = ProposeChange(op.Report(name, 1, "", 0, 0, 0))
        depot.take(depot.keeper.on_outcomes([(report, DiskFull("the log has no room"))], depot.now_ns))
        depot.take(depot.keeper.on_outcomes([(ProposeChange(op.Lost(name)), op.Done())], depot.now_ns))

    for _ in range(3):
        depot.scans(30)

    assert [len(store.held) for store in depot.stores.values()] == [4, 4]


@pytest.mark.usefixtures("unshared_slots")
def test_a_move_may_read_the_copy_that_it_replaces_and_skips_a_removed_file() -> None:
    depot = Depot(2, copies=1)
    chunks = [depot.put_on(A) for _ in range(5)]
    depot.change(op.Drain(A))
    depot.tick()
    assert depot.todo == [Copy(B, chunk, (A,), A, "server_is_leaving") for chunk in chunks[:0:-1]]

    depot.remove("/1")
    depot.settle()

    assert sorted(map(inode_of, depot.stores[B].held)) == [inode_of(each.chunk) for each in chunks[1:]]
    assert depot.stores[A].held == {}
