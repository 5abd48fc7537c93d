"""The simulated damage of blocks leaves each row whole in one copy."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zactor.stateful.entities.sim_faults import flip_blocks
from zactor.storage.statefolder import PLACEMENT_NAME


@pytest.mark.parametrize(("copies", "offsets"), [(1, []), (3, [0, 0, 2])])
def test_the_last_copy_keeps_the_rows_that_all_others_have_lost(copies, offsets):
    ranges = (b"a", b"b"), (b"b", b"c"), (b"d", b"e")
    blocks = [Mock(first=first, last=last, offset=index, size=1) for index, (first, last) in enumerate(ranges)]
    shards = {"@0": Mock(actor=Mock(table=Mock(blocks=blocks))), "@1": Mock(actor=None)}
    machine, host = Mock(), Mock(children={PLACEMENT_NAME: Mock(children=shards)})

    flip_blocks([(machine, host)] * copies, SimpleNamespace(pick=lambda found: found[0], below=lambda _count: 0))

    assert [call.args[1] // 8 for call in machine.flip.mock_calls] == offsets
