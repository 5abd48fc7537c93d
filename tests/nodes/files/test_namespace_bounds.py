"""The namespace counts and bounds its puts, pins, locks, ranges and caches."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pickle
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.messages import NoRoom, NotUpgraded, StaleVersion, TooMany
from nodes.files.metaserver import locks, namespace, splicing, tree
from nodes.files.metaserver.open_files import Writes
from nodes.files.metaserver.placement import footprint
from tests.nodes.files.machine import MIB, Machine
from tests.nodes.files.new_namespace import (
    ANY,
    machine,  # noqa: F401 - a fixture
)


def test_a_put_reserves_its_first_chunk_and_is_refused_if_the_whole_has_no_room() -> None:
    machine = Machine()
    machine.servers("a", "b", room=4 * MIB)
    machine.do(op.Begin((10, None, MIB + 1)))
    assert machine.ask(op.GetSpace()).servers[0].reserved == footprint(10) + 2 * footprint(MIB)

    with pytest.raises(NoRoom):
        machine.do(op.Begin((2 * MIB,)))


def test_a_new_chain_needs_the_present_version_and_may_avoid_an_unknown_server(machine) -> None:
    (inode,) = machine.do(op.Begin((10,))).inodes

    assert machine.do(op.Rechain(inode, 0, 1, ("s0",), 1, ("unknown",))) == op.Placed(2, ("s0", "s1"))
    for index, text in (
        (0, "is at version 2, but the request expects it to be at version 1"),
        (1, "was not allocated"),
    ):
        with pytest.raises(StaleVersion, match=text):
            machine.do(op.Rechain(inode, index, 1, ()))


@pytest.mark.parametrize("is_by_id", [False, True])
@pytest.mark.parametrize("path", ["/a", "/plain"])
def test_the_pins_of_one_body_list_a_limited_number_of_ranges_or_chunks(machine, monkeypatch, is_by_id, path) -> None:
    monkeypatch.setattr(namespace, "CHUNKS_MAX", 6)
    machine.put("/plain", 3 * MIB)
    machine.put("/a", 100)
    machine.splice("/a", (50, 1))
    pin = op.PinFile(ANY, machine.stat(path).id, reads_ranges=True) if is_by_id else op.Pin(path, reads_ranges=True)

    assert [isinstance(each, op.Denied) for each in machine.all(pin, pin, pin)] == [False, False, True]
    with pytest.raises(NotUpgraded, match=r"^the file was written in place"):
        machine.ask(op.GetPinned(machine.stat("/a").inode))


def test_a_scan_stops_at_as_many_chunks_as_names_and_the_shares_of_a_folder_are_those_of_its_files(machine) -> None:
    machine.put("/a", 2 * MIB)
    machine.put("/b", 5)
    machine.all(op.MakeFolder("/d"), op.MakeLink("/link", "a"))

    assert [len(machine.namespace.inodes.scan(b"", limit).chunks) for limit in (2, 3)] == [2, 3]
    assert machine.ask(op.GetShares("/")) == op.Shares(2 * MIB + 5, {}, b"")


def test_nothing_is_remembered_of_a_reader_and_a_folder_that_have_gone(machine) -> None:
    inode = machine.do(op.Create("/d/e/a", below="/")).inode

    machine.all(op.Pin("/d/e/a"), op.Unpin(inode), op.Remove("/d/e/a"))

    assert (machine.namespace.pins.held, machine.namespace.tables.subfolders) == ({}, {})


def test_a_session_whose_puts_and_locks_have_ended_takes_no_memory(machine) -> None:
    table = locks.LockTable()
    for kind in ("shared", "none"):
        table.set(1, op.FileLock(1, kind, session=1))
    machine.put("/a")

    assert pickle.dumps(table) == pickle.dumps(locks.LockTable())
    assert pickle.dumps(machine.namespace.writes) == pickle.dumps(Writes(machine.namespace.servers))


def test_the_cache_of_folders_takes_only_short_paths_and_begins_again_when_it_is_full(machine, monkeypatch) -> None:
    monkeypatch.setattr(tree, "KNOWN_FOLDERS_MAX", 2)
    monkeypatch.setattr(tree, "KNOWN_LENGTH_MAX", 3)
    machine.all(*[op.Create(f"/{name}/f", below="/") for name in ("a", "b", "c", "dd")])
    machine.restart()
    sizes = []
    for name in ("a", "dd", "b", "c"):
        machine.stat(f"/{name}/f")
        sizes.append(len(pickle.dumps(machine.namespace.tree)))

    assert sizes[0] == sizes[1] == sizes[3] < sizes[2]


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_a_refused_lock_is_not_held_and_a_session_takes_only_its_own_locks_along(machine, first, second) -> None:
    def lock(session: int, kind: Any) -> op.FileLock | None:
        return machine.do(op.SetLock(ANY, 9, op.FileLock(1, kind)), session).conflict

    assert [lock(1, "shared"), lock(2, "shared"), lock(3, "exclusive").session] == [None, None, 1]
    machine.end(first)
    assert lock(4, "exclusive").session == second
    machine.end(second)
    assert lock(4, "exclusive") is None


@pytest.mark.parametrize("other", [0, 2])
def test_a_session_at_its_limit_of_locked_files_may_unlock_and_then_lock_another(monkeypatch, other) -> None:
    monkeypatch.setattr(locks, "SESSION_FILES_MAX", 1)
    table = locks.LockTable()
    held = op.FileLock(1, "shared", 5, 9, session=1)
    table.set(1, held)
    table.set(1, op.FileLock(1, "shared", session=other))
    replaced = [table.replaced_by(1, op.FileLock(1, "none", start, session=1)) for start in (9, 10)]
    assert replaced == [[held], []]
    with pytest.raises(TooMany):
        table.set(2, held)

    for file in (2, 1):
        table.set(file, op.FileLock(1, "none", session=1))
    table.set(3, held)

    assert table.on(3) == [held]


def test_copies_need_no_join_until_they_are_written_and_are_then_joined_each_by_itself(machine) -> None:
    machine.put("/a", 100)
    machine.all(op.CopyFile("/a", "/b"), op.CopyFile("/a", "/c"))
    machine.restart()
    assert machine.namespace.lifetimes.unmerged == {}
    for path in ("/b", "/c"):
        machine.splice(path, (50, 1))

    machine.do(machine.joining("/b", machine.ranges("/b")), 0)

    assert [len(machine.ranges(path)) for path in ("/b", "/c")] == [1, 3]


@pytest.mark.parametrize(("most", "outcome"), [(4, op.Denied), (5, op.Done)])
def test_a_join_may_leave_a_file_with_the_most_ranges_and_no_more(machine, monkeypatch, most, outcome) -> None:
    machine.put("/a", 100)
    machine.splice("/a", (50, 1))
    join = machine.joining("/a", (machine.ranges("/a")[0].within(10, 20),))
    monkeypatch.setattr(splicing, "RANGES_MAX", most)

    assert isinstance(machine.all(join, session=0)[0], outcome)


def test_a_composed_file_counts_the_holes_of_its_parts(machine) -> None:
    for path in ("/a", "/b"):
        machine.put(path, 10)
        machine.splice(path, size=30)

    assert machine.do(op.Compose("/c", (op.Part("/a"), op.Part("/b")))).hole_size == 40
