"""Only a simulation records whether a restore breaks off, so that real recordings of all releases replay alike."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor.debug.replays.alone import ReplayWorld, SimulatedReplayWorld
from zactor.replication.log.restore_faults import NO_FAILURE, drawn_failure


@pytest.mark.parametrize(("world", "count", "left"), [(ReplayWorld, NO_FAILURE, [2]), (SimulatedReplayWorld, 2, [])])
def test_only_the_replay_of_a_simulation_takes_a_reading(world, count, left) -> None:
    readings = [2]
    tap = SimpleNamespace(reading=lambda _cell, _value: readings.pop())
    cell = SimpleNamespace(kernel=SimpleNamespace(world=world(print), tap=tap))

    assert (drawn_failure(cell), readings) == (count, left)
