"""The acceptors and quorums of a decree, which never change after the first start.

Paxos is safe because any two quorums intersect. Quorums of two different sets of acceptors need not: two of three
acceptors choose tea, two more acceptors are added, and the three that know nothing of tea choose coffee. Multi-Paxos
changes its acceptors by a value in an earlier slot (`configs.py`). A single decree has no earlier slot.

So each role saves the first quorums that it meets, and each request and each acceptance names its quorums. A proposer
or learner does not start with other sizes. An acceptor takes part only under the quorums that it has saved, and saves
only quorums that have its name. So a renamed acceptor goes on with its folder, and an empty one cannot take its place.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from zactor.actor import Actor
from zactor.errors import Corrupt, UserError
from zactor.message import UNDECODABLE, decoder, encode
from zactor.sansio.effects import Effect, Send

from ..decree import Accept, Accepted, Prepare, WhatAccepted
from ..quorums import Quorums

FILE = "quorums"

FIX = "put the acceptors and quorums back, or begin another decree: zactor down --delete-state"

_decode = decoder(Quorums)


class Council:
    """The quorums that one role has saved. `quorums` is None until it has met some."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self.quorums: Quorums | None = None
        self.refusals: dict[str, str] = {}
        """At a proposer or learner: the acceptors that do not take part, each with its reason."""

    async def load(self) -> None:
        """Read the saved quorums. Raises `Corrupt`."""
        content = await self._actor.disk.read(FILE)
        try:
            self.quorums = _decode(content) if content else None
        except (*UNDECODABLE, UserError) as error:
            raise Corrupt(f"cannot read the quorum settings in the file `{FILE}`: {error}") from error

    async def _save(self, quorums: Quorums) -> None:
        await self._actor.disk.replace(FILE, encode(quorums))
        self.quorums = quorums

    def stamped(self, effects: Iterable[Effect]) -> list[Effect]:
        """Return the effects, with the saved quorums in each request and acceptance."""
        return [self._stamped(each) for each in effects]

    def _stamped(self, effect: Effect) -> Effect:
        if isinstance(effect, Send) and isinstance(effect.message, Prepare | Accept | Accepted | WhatAccepted):
            return Send(effect.target, replace(effect.message, quorums=self.quorums))  # type: ignore[type-var]
        return effect

    def differs(self, named: Quorums | None) -> bool:
        """Return whether a message names other quorums than the saved ones. A message may name none."""
        return named is not None and named != self.quorums

    # --- at a proposer or learner
    async def begin(self, linked: Quorums) -> None:
        """Save the quorums of the topology at the first start. Later raise `UserError` if their sizes are others."""
        await self.load()
        linked = Quorums(tuple(sorted(linked.acceptors)), linked.phase1, linked.phase2)
        if self.quorums is None:
            await self._save(linked)
        elif _sizes(linked) != _sizes(self.quorums):
            began = f"the decree began with {shown(self.quorums)}"
            raise UserError(
                "cannot change the quorums after the first start, since a second value could be chosen. The topology "
                f"now has {shown(linked)}, but {began}. To continue, {FIX}"
            )

    def on_refusal(self, acceptor: str, because: str) -> None:
        """Note that an acceptor does not take part."""
        if self.refusals.get(acceptor) != because:
            self._actor.log.error("acceptor_refuses", acceptor=acceptor, because=because, rule="Paxos 2.2: quorums")
        self.refusals[acceptor] = because

    @property
    def trouble(self) -> str:
        """A sentence about an acceptor that does not take part, or ""."""
        return next((f"{name} does not take part: {because}; {FIX}" for name, because in self.refusals.items()), "")

    # --- at an acceptor
    async def objection(self, named: Quorums | None) -> str:
        """Return why this acceptor takes no part under these quorums, or "". The first quorums are saved."""
        name = self._actor.ref.name
        if named is not None and self.quorums is None:
            if name not in named.acceptors:
                return f"it is none of {', '.join(named.acceptors)}, with which the decree began"
            await self._save(named)
        if self.quorums is not None and self.differs(named):
            return f"its decree began with {shown(self.quorums)}"
        return ""


def shown(quorums: Quorums) -> str:
    """Format quorums for people."""
    return f"quorums of {quorums.phase1} and {quorums.phase2} of {', '.join(quorums.acceptors)}"


def _sizes(quorums: Quorums) -> tuple[int, int, int]:
    return len(quorums.acceptors), quorums.phase1, quorums.phase2
