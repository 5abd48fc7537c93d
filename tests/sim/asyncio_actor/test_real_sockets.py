"""Without faults, drawn programs see the same on the loop of an `AsyncioActor` as on real sockets of loopback."""

from __future__ import annotations

import asyncio
import sys

import pytest

from tests.sim.asyncio_actor.drawn_streams import draw, follow
from tests.support.ports import free_port
from zactor import AsyncioActor, method
from zactor.sim.asyncio_actor.streams import Stream
from zactor.testing import Simulated

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the simulated sockets follow those of Linux")

STEPS = 40

ATTEMPTS = 3
"""A loaded system may deliver a packet after the next step. A fault of the simulation shows in each attempt."""


class Drawer(AsyncioActor):
    @method(interleave=True)
    async def draw(self, seed: int) -> None:
        self.notes = await self.call(draw(seed, STEPS))


def difference(seed, patience_s=10):
    with Simulated(seed) as stage:
        stage.add("a", Drawer)
        stage.ask("a", Drawer.draw(seed), 1000)
        notes = stage.actor("a").notes
    for _ in range(ATTEMPTS):
        if (found := asyncio.run(follow(notes, free_port(), patience_s))) is None:
            break
    return found


@pytest.mark.parametrize("seed", range(3))
def test_a_drawn_program_sees_the_same_on_real_sockets(seed):
    assert difference(seed) is None


@pytest.mark.extra
@pytest.mark.parametrize("first", range(100, 500, 100))
def test_many_drawn_programs_see_the_same_on_real_sockets(first):
    for seed in range(first, first + 100):
        assert difference(seed) is None, seed


PLANTED = {
    "shut": lambda self, **_: self.close(resets=False),
    "break_off": lambda _self: None,
    "take_error": lambda _self: 0,
    "_room": lambda _self: 1 << 30,
}


@pytest.mark.extra
@pytest.mark.parametrize("name", PLANTED)
def test_the_comparison_finds_a_planted_fault(name, monkeypatch):
    monkeypatch.setattr(Stream, name, PLANTED[name])

    assert any(difference(seed, patience_s=1) for seed in range(20))
