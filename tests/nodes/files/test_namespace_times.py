"""Which times and ids a change gives to files and folders."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.new_namespace import (
    ANY,
    machine,  # noqa: F401 - a fixture
)


def test_the_ctime_that_a_mount_has_shown_is_kept_unless_the_file_would_not_get_a_later_one(machine) -> None:
    made = machine.do(op.MakeEntry(ANY, op.Place(ROOT, "a"), "file", op.Settings(ctime_ns=50)))

    changes = [op.SetSettings(ANY, made.id, op.Settings(ctime_ns=shown_ns)) for shown_ns in (50, 7, 54)]

    assert [each.ctime_ns for each in (made, *machine.all(*changes))] == [50, 51, 52, 54]


@pytest.mark.parametrize("mtime_ns", [5, 10**18])
def test_a_folder_gets_a_new_time_when_a_name_gets_another_file_and_not_with_a_new_version(machine, mtime_ns) -> None:
    made = machine.put("/a", mtime_ns=mtime_ns)
    made_ns = machine.last_ns
    assert (made.mtime_ns, made.ctime_ns, machine.stat("/").mtime_ns) == (mtime_ns, made_ns, made_ns)

    machine.put("/a")
    assert machine.append("/a", mtime_ns=7).mtime_ns == 7
    assert machine.stat("/").mtime_ns == made_ns

    copy = machine.do(op.CopyFile("/a", "/a"))
    assert (machine.stat("/").mtime_ns, copy.is_read_only) == (machine.last_ns, False)


def test_a_composed_file_has_the_id_of_what_it_replaces_or_of_its_only_part_or_a_new_one(machine) -> None:
    ids = {}
    for name in "abcd":
        machine.put(f"/{name}")
        ids[name] = machine.put(f"/{name}").id

    moved = machine.do(op.Compose("/moved", (op.Part("/a"),)))
    new = machine.do(op.Compose("/new", (op.Part("/moved"), op.Part("/b"))))
    replacing = machine.do(op.Compose("/d", (op.Part("/c"),)))

    assert (moved.id, new.id, replacing.id) == (ids["a"], new.inode, ids["d"])


@pytest.mark.parametrize("mode", [0o754, 0o756])
def test_an_implied_folder_that_is_made_keeps_its_ctime_unless_it_gets_another_mode(machine, mode) -> None:
    machine.all(op.Create("/same/a", below="/"), op.Create("/other/a", below="/"))
    made_ns = machine.last_ns

    machine.all(op.MakeFolder("/same"), op.MakeFolder("/other", mode=mode))

    assert [machine.stat(path).ctime_ns for path in ("/same", "/other")] == [made_ns, machine.last_ns]
