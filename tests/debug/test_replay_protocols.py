"""The objects that a replay gives its kernel have no method that the kernel has stopped calling.

mypy finds a method that a protocol needs and an object lacks. It does not find the method that a rename leaves behind,
and `IdleTap` would then answer the new name by doing nothing.
"""

from __future__ import annotations

import pytest

from zactor.debug.replays.alone import ReplayWorld
from zactor.debug.replays.replay import Replay
from zactor.debug.replays.surroundings import RecordedSurroundings
from zactor.kernel.delivery.surroundings import Surroundings
from zactor.kernel.tap import Tap
from zactor.world import World


def methods(kind: type) -> set[str]:
    return {name for name in dir(kind) if not name.startswith("_") and callable(getattr(kind, name))}


@pytest.mark.parametrize(
    ("kind", "protocol", "own"),
    [
        (Replay, Tap, {"run", "find", "fed", "fed_count"}),
        (RecordedSurroundings, Surroundings, {"begin_turn", "next_answer", "end_if_cut", "operation"}),
        (ReplayWorld, World, set()),
    ],
)
def test_each_method_is_in_the_protocol_or_is_called_by_the_replay(kind: type, protocol: type, own: set[str]) -> None:
    assert methods(kind) - methods(protocol) == own
