"""The answers of one process to `up`, `restart` and `state drain`.

A command asks all processes, again and again until they agree, and may be killed at any time. So each request may be
repeated, and only changes the wanted layout; the leaders then move the copies. What a command has announced ends by
itself after a while, except for a drain. `verdicts.py` judges how far the moves have come.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass

from zactor.actor import Actor
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, StepAside, Welcome
from zactor.stateful.entities.copies import DrainProcesses

from . import verdicts
from .census import Census
from .exchange import ReportExchange
from .placement_file import PlacementFile
from .reviews import ReviewSchedule
from .verdicts import RefusalPatience


@dataclass(eq=False, repr=False)
class NodeResizing:
    """Changes which processes should have copies, or should lead. Use it only in turns of the placement."""

    _placement: Actor
    _census: Census
    _file: PlacementFile
    _reviews: ReviewSchedule
    _exchange: ReportExchange
    _review: Callable[[], None]  # computes the layout now, and sends the new report
    _refresh: Callable[[], Awaitable[None]]  # gives the census fresh reports of all processes that answer

    def __post_init__(self) -> None:
        self._patience = RefusalPatience()

    def may_go(self, message: MayGo, asker: Hashable) -> ResizeVerdict:
        """Say whether processes can be emptied."""
        going = self._census.numbers_of(message.going)
        if not going:
            return ResizeVerdict("yes")
        if not self._file.is_running:
            return ResizeVerdict("pass", "it starts")
        coming = self._census.numbers_of(message.coming)
        verdict = verdicts.may_go(self._census, going, coming)
        if verdict.word == "no":
            return verdict
        return self._patience.answer(verdict, "wait", asker, self._placement.now_ns())

    async def let_go(self, message: LetGo) -> ResizeVerdict:
        """Move all copies away from these processes."""
        going = self._census.numbers_of(message.going) & self._census.names.keys()
        if not going:
            return ResizeVerdict("yes")
        if not self._file.is_running:
            return ResizeVerdict("pass", "it starts")
        self._reviews.begin_wait("leaving")
        if self._census.begin_emptying(going):
            self._review()
        return await self._with_progress(verdicts.let_go, going)

    async def drain_processes(self, message: DrainProcesses) -> ResizeVerdict:
        """Keep all copies away from these processes. The remaining processes remember the drain."""
        going = self._census.numbers_of(message.going) & self._census.names.keys()
        if not self._file.is_running or self._census.me in going:
            return ResizeVerdict("pass", "it goes" if self._file.is_running else "it starts")
        if message.only_asks and not going.issubset(self._file.memory.drained):
            return ResizeVerdict(
                "no", f"{self._census.listing(going.difference(self._file.memory.drained))} was not drained"
            )
        if going - self._file.drained:
            self._file.add_drains(going)
            self._review()
        if not going.issubset(self._file.memory.drained):
            return ResizeVerdict("wait")
        return await self._with_progress(verdicts.let_go, going)

    async def welcome(self, message: Welcome) -> ResizeVerdict:
        """Give these processes their share of the copies."""
        coming = self._census.numbers_of(message.coming)
        if not coming:
            return ResizeVerdict("yes")
        if not self._file.is_running:
            return ResizeVerdict("pass", "it starts")
        was_aside = self._census.me in coming and self._reviews.end_wait("aside")
        if self._census.end_emptying(coming) or was_aside or coming & self._file.drained:
            self._file.end_drains(coming)
            self._review()
        return await self._with_progress(verdicts.welcome, coming)

    async def _with_progress(
        self, judge: Callable[[Census, set[int]], ResizeVerdict], numbers: set[int]
    ) -> ResizeVerdict:
        """Return a verdict. One process describes the progress, with fresh numbers."""
        verdict = judge(self._census, numbers)
        if verdict.word != "wait":
            return verdict
        describer = min(self._census.present.keys() - self._census.going, default=0)
        if self._census.me != describer:
            return ResizeVerdict("wait")
        await self._refresh()
        return judge(self._census, numbers)

    async def step_aside(self, message: StepAside, asker: Hashable) -> ResizeVerdict:
        """Hand over the shards that this process leads, before a restart."""
        if not self._file.is_running or not self._file.memory.is_open:
            return ResizeVerdict("yes")
        await self._refresh()
        found = verdicts.step_aside(self._census)
        verdict = self._patience.answer(found, "no", asker, self._placement.now_ns())
        if message.only_asks:
            return verdict if found.word == "no" else ResizeVerdict("yes")
        was_aside = self._reviews.end_wait("aside")
        if found.word != "no":
            self._reviews.begin_wait("aside")
        self._review()
        # A leader that does not know of it yet could still hand a shard over to this process.
        is_known = was_aside and self._exchange.is_known
        return ResizeVerdict("wait") if verdict.word == "yes" and not is_known else verdict
