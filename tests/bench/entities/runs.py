"""The workflows of `bench entities`."""

from __future__ import annotations

from zactor import Keyed, Limit, Message, Workflow

from .actors import Add


class Work(Message[int]):
    sort: str
    count: int = 0


class Wake(Message[None]):
    pass


async def one() -> int:
    return 1


class Job(Workflow):
    counters: Keyed[Add]
    fee: str = "never"  # stands for new code: with "always" or "patched", a run that waits takes a step before

    async def run(self, work: Work) -> int:
        total = 0
        if work.sort == "wait":
            if self.fee == "always" or (self.fee == "patched" and self.patched("fee")):
                await self.step(one)
            await self.receive(Wake, timeout_s=30 * 86_400)
        for _ in range(work.count):
            if work.sort == "steps":
                total += await self.step(one)
            else:
                total = await self.ask(self.counters[f"of {self.key}"], Add())
        return total


class Limited(Workflow):
    """Makes its steps under the limit that `sort` names, or with "steps" under none. Returns their sum."""

    wide: Limit
    narrow: Limit
    paced: Limit

    async def run(self, work: Work) -> int:
        limit = {} if work.sort == "steps" else {"limit": getattr(self, work.sort)}
        return sum([await self.step(one, **limit) for _ in range(work.count)])
