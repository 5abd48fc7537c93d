"""Users of clocks: they get timestamps here and there, one after the other."""

from __future__ import annotations

from zactor.errors import Failure
from zactor.judges.workload import Workload
from zactor.message import Refs

from .stamper import Stamp


class TimeWorkload(Workload):
    """One user, who wants a timestamp from any of `stampers` up to `rest_ms` after the last one."""

    stampers: Refs[Stamp]
    rest_ms: int = 50

    async def run(self) -> None:
        """Ask for timestamps, one after the other."""
        while True:
            operation = self.invoke("stamp")
            try:
                self.answered(operation, await self.ask(self.rng.choice(self.stampers), Stamp(), timeout_s=1.0))
            except Failure as error:
                self.failed(operation, error)
            await self.sleep(self.rng.randrange(self.rest_ms) / 1000)
