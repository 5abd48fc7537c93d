"""Ways between simulated processes, without launcher and actors."""

from __future__ import annotations

import pytest

from zactor.kernel.connections.lane import FrameBuilder, frame
from zactor.kernel.formats.wire import MAIL
from zactor.sim.world import Knobs, Simulation


@pytest.mark.parametrize(("name", "count"), [(b"vote.Ballot", 1), (b"Ballot", 1), (b"poll.Ballot", 0), (b"lot", 0)])
def test_a_refused_kind_is_that_of_a_letter_and_not_any_name_of_its_frame(name: bytes, count: int) -> None:
    sim = Simulation(1, Knobs(), 0)
    near, far = sim.boot("near", 1, 1), sim.boot("far", 2, 1)
    near.incarnations = {far.process: far.incarnation}
    way = sim.network.way("near", "far")
    way.refused = (name,)
    way.judge()
    batch = FrameBuilder()

    for sequence, kind in enumerate(["vote.Note", "vote.Ballot", "vote.Note"], 1):
        batch.add(kind, "t", "s", sequence, 0, 0, 0, None)
        assert sim.network.send(near, "far", MAIL, frame(1, sequence, (0, 0, 0), batch.close()), [])

    assert sim.acted["refuse"] == count
