"""Actors that note their work or ignore a failed disk, for the tests of deadlines, starts and syncs."""

from __future__ import annotations

from typing import Any

from zactor.actor import Actor, on
from zactor.errors import DiskFailed
from zactor.message import Message
from zactor.sim.disk import MemoryDisk
from zactor.sim.virtual import Virtual
from zactor.supervision import Supervision


class Work(Message[None]):
    pass


class Plain(Actor):
    def on_start(self) -> None:
        self.done = 0

    @on
    def work(self, message: Work) -> None:
        self.done += 1


def started(kind: type[Actor], disk: MemoryDisk | None = None) -> tuple[Virtual, Any, Any]:
    virtual = Virtual()
    virtual.disk = disk or virtual.disk
    kernel = virtual.add("p")
    kernel.life.add("actor", kind)
    virtual.start()
    outside = virtual.outside("p")
    virtual.run()
    return virtual, kernel, outside


class Careless(Actor):
    """Wants to go on after any error."""

    supervision = Supervision(directives=((Exception, "resume"),))

    @on
    async def work(self, message: Work) -> None:
        try:
            await self.disk.append("log", b"x")
            await self.disk.synced()
        except DiskFailed:
            self.log.info("caught")
