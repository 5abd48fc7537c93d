"""Kinds with state, for the tests of `up`."""

from __future__ import annotations

from contextlib import suppress
from typing import ClassVar

from zactor import Actor, Message, Ref, UserError, link, on
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.storage.setbacks import clear_setback, read_setback


class Add(Message[int]):
    count: int = 1


class Pass(Message[None]):
    pass


class Ask(Message[str]):
    pass


class Filer(Actor):
    """Counts in a file, below a folder whose name is a number."""

    @on
    async def add(self, message: Add) -> int:
        await self.disk.append("2024/count", b"x" * message.count)
        await self.disk.synced()
        return await self.disk.size("2024/count") or 0

    @on
    async def setback(self, message: Ask) -> str:
        setback = await read_setback(self)
        await clear_setback(self)
        return "" if setback is None else setback.cause


class Refiler(Filer):
    """The same under another name."""


class Shard(Filer):
    """A kind that is asked. It writes what it hears into `heard`, and answers by `script`."""

    repairs_itself: ClassVar[bool] = True
    heard: ClassVar[list[tuple[object, ...]]] = []
    script: ClassVar[dict[str, list[ResizeVerdict]]] = {}
    peers: tuple[Ref[Add], ...] = link(own=True, follow=True)

    async def on_start(self) -> None:
        await self.disk.size("2024/count")

    @on
    def resize(self, message: MayGo | LetGo | Welcome) -> ResizeVerdict:
        if not self.ref.name.endswith("/0"):
            return ResizeVerdict("pass", "shard/0 decides")
        name = type(message).__name__
        said = (name, *(getattr(message, "going", None) or message.coming), "|", *(each.name for each in self.peers))
        if self.heard[-1:] != [said]:
            self.heard.append(said)
        answers = self.script.get(name) or [ResizeVerdict("yes")]
        return answers.pop(0) if len(answers) > 1 else answers[0]


with suppress(UserError):  # where the core stands alone, only tests with the mark `platform` need these kinds

    class Counter(Actor, durable=True):
        """Counts, and passes `Pass` on as an `Add`."""

        inherits = True
        next: Ref[Add] | None

        def on_start(self) -> None:
            self.total = 0

        @on
        def add(self, message: Add) -> int:
            self.total += message.count
            return self.total

        @on
        def pass_on(self, message: Pass) -> None:
            assert self.next is not None
            self.tell(self.next, Add())

    class Tally(Counter, version=2):
        """The same under another name."""

    class Stranger(Counter):
        """Another name without a higher version."""
