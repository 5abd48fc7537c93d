"""A subclass of a member is refused if it overrides work that the member's parts do."""

from __future__ import annotations

import pytest

from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from zactor.actor import describe


@pytest.mark.parametrize("base", [RaftPeer, PaxosPeer])
@pytest.mark.parametrize("members", [{"check_writable": lambda _self: None}, {"voters": property(lambda _self: ())}])
def test_an_override_that_would_not_be_called_is_refused_also_in_a_mixin(base: type, members: dict) -> None:
    text = f"Mine defines `{next(iter(members))}`, which zactor does not call; use a hook of `Member`"

    with pytest.raises(TypeError, match=text):
        type("Mine", (base,), members)
    with pytest.raises(TypeError, match=text):
        type("Mine", (type("Mixin", (), members), base), {})


def test_a_setting_may_have_such_a_name() -> None:
    class Floored(RaftPeer):
        floor: int = 0

    assert "floor" in describe(Floored).settings
