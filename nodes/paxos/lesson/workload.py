"""Users of the lesson who disagree: each proposes another drink, and all ask which one is chosen."""

from __future__ import annotations

from typing import Any

from zactor.errors import Failure
from zactor.judges.workload import Workload
from zactor.message import Message, Ref, Refs

from .messages import Propose, WhatChosen

DRINKS = ("juice", "milk", "water", "cocoa", "soup", "wine")

PATIENCE_S = 30.0
"""How long a user waits. A duel of proposers takes long at the pace of a reader."""


class LessonWorkload(Workload):
    """One user, who proposes a drink and then asks which one is chosen, up to `rest_ms` apart.

    After about `looks` queries the user proposes the drink again: the chosen value must not change.
    """

    proposers: Refs[Propose]
    learner: Ref[WhatChosen]
    looks: int = 100
    rest_ms: int = 150

    needed = ("propose",)

    async def run(self) -> None:
        """Propose, ask, and begin again."""
        drink = DRINKS[self.number % len(DRINKS)]
        while True:
            proposer = self.proposers[self.rng.randrange(len(self.proposers))]
            await self._do(proposer, Propose(value=drink), "propose", drink)
            for _ in range(self.rng.randrange(2 * self.looks)):
                await self.sleep(self.rng.randrange(self.rest_ms) / 1000)
                await self._do(self.learner, WhatChosen(), "look")

    async def _do(self, target: Ref[Any], message: Message[str] | Message[str | None], *call: str) -> None:
        operation = self.invoke(*call)
        try:
            self.answered(operation, await self.ask(target, message, PATIENCE_S))
        except Failure as error:
            self.unknown(operation, error)
            await self.sleep(self.rest_ms / 1000)
