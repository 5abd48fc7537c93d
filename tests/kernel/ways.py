"""The way of a message from one process to another: the functions that are called, in their order.

    python -m tests.kernel.ways

Two processes of the live world are in one here, so that one trace sees both. What the two actors do themselves is no
part of it.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from pathlib import Path
from types import FrameType
from typing import Any, ClassVar

from zactor.actor import Actor, on
from zactor.live.world import Book, BookEntry, LiveWorld
from zactor.message import Message, Ref

ZACTOR = Path(__file__).parents[2] / "zactor"

TIMES = 6
"""Messages that are traced. The first of its kind goes a longer way, and a socket may be looked at for nothing."""

Call = tuple[str, str]
"""A file, and a function in it."""


class Note(Message[int]):
    """The message whose way is traced."""


class Tell(Message[None]):
    """Begin a `tell`."""


class Ask(Message[None]):
    """Begin an `ask`."""


class Trace:
    """Records the functions that are called between `start` and `stop`."""

    calls: ClassVar[list[Call]] = []
    is_ask: ClassVar[bool]
    stopped: ClassVar[asyncio.Event]

    @classmethod
    def start(cls) -> None:
        cls.calls = []
        sys.setprofile(cls._see)

    @classmethod
    def stop(cls) -> None:
        sys.setprofile(None)
        cls.stopped.set()

    @classmethod
    def _see(cls, frame: FrameType, event: str, _argument: Any) -> None:
        code = frame.f_code
        if event == "call" and code.co_filename.startswith(str(ZACTOR)):
            cls.calls.append((code.co_filename[len(str(ZACTOR)) + 1 :], code.co_qualname))


class Near(Actor):
    """Sends."""

    far: Ref[Note]

    @on
    def begin_tell(self, message: Tell) -> None:
        Trace.start()
        self.tell(self.far, Note())

    @on
    async def begin_ask(self, message: Ask) -> None:
        await self.ask(self.far, Note())  # one that follows another begins no look at rings of asks
        Trace.start()
        await self.ask(self.far, Note())
        Trace.stop()


class Far(Actor):
    """Receives."""

    @on
    def note(self, message: Note) -> int:
        if not Trace.is_ask:
            Trace.stop()
        return 1


async def _way(folder: Path, message: Message[None]) -> list[Call]:
    Trace.is_ask = isinstance(message, Ask)
    worlds = [LiveWorld(name, number=number, incarnation=1, run="ways") for number, name in enumerate("ab", 1)]
    entries = {
        world.kernel.process: BookEntry(number, 1, world.bind(f"ipc://{folder / world.kernel.process}"))
        for number, world in enumerate(worlds, 1)
    }
    a, b = (world.kernel for world in worlds)
    near = a.life.add("near", Near, {}, {"far": "far"})
    b.life.add("far", Far)
    for world in worlds:
        world.use_book(Book(1, "ways", {"near": "a", "far": "b"}, entries))
        world.kernel.life.start()
    ways = []
    for _ in range(TIMES):
        Trace.stopped = asyncio.Event()
        a.tell(near.cell, near, message)
        await asyncio.wait_for(Trace.stopped.wait(), 60)
        await asyncio.sleep(0.02)  # both kernels become idle
        ways.append(Trace.calls)
    for world in worlds:
        await world.close()
    return min(ways[1:], key=len)


def way(*, is_ask: bool) -> list[Call]:
    """The functions that are called for a `tell` until its handler runs, or for an `ask` until its answer is there."""
    with tempfile.TemporaryDirectory() as folder:
        return asyncio.run(_way(Path(folder), Ask() if is_ask else Tell()))


def stations(calls: list[Call]) -> list[tuple[str, list[str]]]:
    """The files in their order, each with its functions."""
    found: list[tuple[str, list[str]]] = []
    for file, function in calls:
        if not found or found[-1][0] != file:
            found.append((file, []))
        found[-1][1].append(function.rpartition(".")[2])
    return found


def table(calls: list[Call]) -> str:
    """The way as the kernel's README has it."""
    rows = [f"| `{file.removeprefix('kernel/')}` | `{'`, `'.join(names)}` |\n" for file, names in stations(calls)]
    return "".join(["| file | functions |\n| --- | --- |\n", *rows])


if __name__ == "__main__":
    for is_ask in (False, True):
        calls = way(is_ask=is_ask)
        sys.stdout.write(f"{'ask' if is_ask else 'tell'}: {len(stations(calls)) - 1} changes of file\n{table(calls)}\n")
