"""A write within a turn is durable at once, and never overtakes an earlier write or delays a waiting message."""

import pytest

from zactor import Actor, method
from zactor.kernel.actors.turn_disk import TurnDisk
from zactor.world import Write

TRIES = 30
"""The simulator declines half of the writes by chance."""


class Writer(Actor):
    async def on_start(self) -> None:
        if not await self.disk.read("file"):
            await self.disk.replace("file", b"old")

    @method
    async def write(self, obstacle: str) -> bool:
        if obstacle == "unsynced write":
            await self.disk.append("other", b"x")
        elif obstacle == "planned sync":
            self.disk.commit(1)
        elif obstacle == "message":
            self.tell(self.ref, Writer.read())
        disk = TurnDisk(self._cell)
        return any(disk.write_synced(Write(disk.folder, "file", 0, b"new")) for _ in range(TRIES))

    @method
    async def read(self) -> bytes:
        return await self.disk.read("file")

    def on_synced(self, write_id: int) -> None:
        pass


def test_a_write_that_is_done_outlasts_a_power_failure(simulated):
    simulated.add("writer", Writer)

    assert simulated.ask("writer", Writer.write(""))
    simulated.power("writer")
    simulated.run(10.0)

    assert simulated.ask("writer", Writer.read()) == b"new"


@pytest.mark.parametrize("obstacle", ["unsynced write", "planned sync", "message"])
def test_a_write_is_declined_while_other_work_waits(simulated, obstacle):
    simulated.add("writer", Writer)

    assert not simulated.ask("writer", Writer.write(obstacle))
    assert simulated.ask("writer", Writer.read()) == b"old"
