"""An operator waits for a change of the members that is in progress, and for nothing else."""

from __future__ import annotations

import asyncio

import pytest

from nodes.raft.admin import RaftAdmin
from nodes.raft.members import NOT_NOW, Members
from zactor import AsyncClient, Ref, Refused


def test_a_node_is_added_in_its_turn() -> None:
    refusals = ["there is no such node", NOT_NOW, NOT_NOW]

    class Busy(RaftAdmin):
        async def add(self, node: str) -> Members:
            if refusals:
                raise Refused(refusals.pop(0))
            return Members((node,))

    operator = Busy(AsyncClient(), [Ref("kv/0")])

    with pytest.raises(Refused, match="no such node"):
        asyncio.run(operator.add_in_turn("kv/9"))
    assert asyncio.run(operator.add_in_turn("kv/1")).voters == ("kv/1",)
