"""Ranges where they meet other features: drains, the limit of ranges, and cancelled reads."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.invariants import _unsound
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
