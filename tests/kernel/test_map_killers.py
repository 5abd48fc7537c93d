"""A map answers its good tasks although other tasks kill the only worker more often than its limit allows."""

from __future__ import annotations

import pytest

from nodes.balancer import Broker
from zactor import Actor, Message, Ref, on
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

COUNT = 12


class Decode(Message[int], idempotent=True):
    number: int


class Begin(Message[list[int]]):
    pass


class Decoder(Actor):
    fatal: tuple[int, ...]
    has_crashed = False

    @on(concurrency=4)
    async def decode(self, message: Decode) -> int:
        await self.sleep(0.05)
        self.has_crashed |= message.number in self.fatal
        await self.sleep(3600 if message.number in self.fatal else 0.05)
        return message.number


class Mapper(Actor):
    pool: Ref[Decode]

    @on
    async def begin(self, _message: Begin) -> list[int]:
        answers = self.map(self.pool, (Decode(number=each) for each in range(COUNT)), return_exceptions=True)
        return [each async for each in answers if isinstance(each, int)]


@pytest.mark.parametrize("fatal", [(3, 10, 11), (0, 2, 3), (0, 5), (0, 1, 9), (0, 1, 4, 5), (0, *range(2, COUNT))])
def test_each_good_task_is_answered(fatal: tuple[int, ...]) -> None:
    with Simulated(1) as stage:
        pool = stage.add("pool", Broker, workers=[stage.add("worker", Decoder, fatal=fatal)])
        mapping = stage.start_ask(stage.add("mapper", Mapper, pool=pool), Begin(), 120)
        stage.allow_failures(Exception)

        while not mapping.done:
            stage.run(0.02)
            world = stage.sim.processes["worker"]
            cell = world.kernel.cells.get("worker") if world.up else None
            if cell is not None and getattr(cell.actor, "has_crashed", False):
                stage.launcher.kill(world, "crashed")

        assert mapping.result() == [each for each in range(COUNT) if each not in fatal]
