"""What the invariant of steps takes for a jump."""

from __future__ import annotations

import pytest

from nodes.ntp.invariants import StepsAreLogged
from zactor.actor import Actor
from zactor.clocks.clock import Steering
from zactor.context import clock_of
from zactor.testing.stage import Stage


class Steerer(Actor):
    steers: bool = True


@pytest.mark.parametrize(("moves_ms", "is_jump"), [([67, 67], False), ([134], True), ([200, 67], True)])
def test_the_limit_of_a_slew_holds_for_each_estimate_of_a_turn(
    virtual: Stage, moves_ms: list[int], is_jump: bool
) -> None:
    virtual.add("clock", Steerer)
    actors = {"clock": virtual.actor("clock")}
    clock = clock_of(actors["clock"])
    check = StepsAreLogged()
    time_ns = 10**12
    clock.steer(Steering(0, time_ns, 0, 2 * time_ns, 0, 0))
    assert check(actors) is None

    for move_ms in moves_ms:
        time_ns -= move_ms * 10**6
        clock.steer(Steering(0, time_ns, 0, 2 * time_ns, 0, 0))

    assert check(actors) == (
        f"the clock of clock has jumped by -{sum(moves_ms)} ms, and it has not logged that" if is_jump else None
    )
