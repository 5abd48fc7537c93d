"""Files with ranges stay readable through repairs, drains and joins, and a read of them can be cancelled."""

from __future__ import annotations

import asyncio
from io import BytesIO

import pytest

from nodes.files import operations as op
from nodes.files.invariants import _unsound
from nodes.files.messages import BLOCK_SIZE, READ_SIZE
from nodes.files.metaserver import merging, splicing
from tests.nodes.files.machine import MIB
from tests.nodes.files.mount.mounts import with_mounts
from tests.nodes.files.test_range_joins import JoiningLeader
from tests.nodes.files.test_ranges import RangeMachine
from tests.nodes.files.test_sharing import READER


@pytest.mark.parametrize("restarts", [False, True])
def test_repairs_and_drains_find_the_version_that_a_writer_reads_after_a_join_has_replaced_it(restarts) -> None:
    machine = RangeMachine()
    machine.upgrade()
    base = machine.put("/a", 100)
    (first,) = machine.chunks("/a")
    machine.do(op.Pin("/a"), READER)
    machine.splice("/a", (9, 1))

    machine.do(machine.joining("/a", machine.ranges("/a")), 0)

    assert first not in machine.chunks("/a") + machine.freed_chunks()
    if restarts:
        machine.restart()
    assert first in [each.chunk for each in machine.namespace.inodes.scan(b"", 9).chunks]
    machine.do(op.Unpin(base.inode), READER)
    assert (machine.freed_chunks(), _unsound(machine.namespace)) == ([first], None)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("last_holder", ["name", "copy", "overwritten range"])
def test_repairs_and_drains_find_a_pinned_version_whatever_had_it_last(last_holder, restarts) -> None:
    machine = RangeMachine()
    machine.upgrade()
    base = machine.put("/a", 100)
    (first,) = machine.chunks("/a")
    machine.do(op.Pin("/a"), READER)
    if last_holder == "copy":
        machine.do(op.CopyFile("/a", "/copy"))

    if last_holder == "name":
        machine.do(op.Remove("/a"))
    else:
        machine.splice("/a", (0, 100), size=200)
    if last_holder == "copy":
        machine.do(op.Remove("/copy"))

    assert first not in machine.freed_chunks()
    if restarts:
        machine.restart()
    assert first in [each.chunk for each in machine.namespace.inodes.scan(b"", 9).chunks]
    machine.do(op.Unpin(base.inode), READER)
    assert (machine.freed_chunks(), _unsound(machine.namespace)) == ([first], None)


def test_a_file_at_the_limit_of_ranges_is_first_joined_where_that_saves_ranges(monkeypatch) -> None:
    leader = JoiningLeader()
    leader.upgrade()
    leader.put("/log", MIB)
    leader.splice("/log", (300_000, 1), (300_002, 1), kept=300_004)
    leader.do(op.Configure(2, BLOCK_SIZE), 0)  # so that the first range is joined in steps, each of which splits it
    for module in (merging, splicing):
        monkeypatch.setattr(module, "RANGES_MAX", 5)

    leader.settle()

    assert (leader.sizes("/log")[0], leader.sizes("/log")[-1], leader.warnings) == (BLOCK_SIZE, 4, [])


@with_mounts
async def test_a_get_can_be_cancelled_within_a_hole(m):
    await m.files.create("/f")
    await m.a.truncate("/f", 9 * READ_SIZE)
    sink = BytesIO()

    getting = asyncio.create_task(m.files.get("/f", sink, progress=lambda _done: getting.cancel()))
    await asyncio.wait([getting])

    assert (getting.cancelled(), sink.tell()) == (True, READ_SIZE)
