"""A durable actor that does what a test says, in a virtual world whose processes can die at any point."""

from __future__ import annotations

import itertools
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import msgspec
import pytest

from tests.stateful.durable.shapes import JOURNAL, KEY, Shape
from zactor import Actor, ActorFailed, Message, Ref, Session, Table, Topic, on
from zactor import Refused as Refused
from zactor.sim.disk import Machine
from zactor.sim.heap import IntegerRng
from zactor.sim.virtual import Outside, Virtual, VirtualWorld
from zactor.stateful.durable.export import pieces_of
from zactor.stateful.durable.messages import GetCopy, GiveBack, ListAside
from zactor.stateful.entities.messages import Activate
from zactor.stateful.entities.runtime import runtime_in
from zactor.storage.statefolder import DURABLE
from zactor.world import List, Read, Sync, SyncFolder


class Death(BaseException):
    """Ends a process on the spot."""


class Do(Message[Any]):
    """Runs the lines before the last `;`, and is answered by the value of the rest."""

    code: str


class Odd(Message[None]):
    """`Doer` does not handle it."""


class Doer(Actor, durable=True, snapshot_bytes=1024):
    limit: int = 5
    names: list[str] = []  # noqa: RUF012
    table: Table[Any, Any]
    news: Topic[Do]
    marks = [0]  # noqa: RUF012

    def on_start(self) -> None:
        self.seen: list[Any] = []

    @on
    def do(self, message: Do) -> Any:
        lines, _, last = message.code.rpartition(";")
        names = globals() | {"self": self, "Ref": ref}
        exec(lines, names)
        return eval(last.strip() or "None", names)


class Tidier(Doer):
    @on
    def tidy(self, message: Odd) -> None:
        self.seen.append("tidied")


def ref(name: str) -> Ref[Any]:
    """Return a ref to a node. The durable nodes of these tests have names of one letter."""
    return Ref(Ground.shape.address(name) if len(name) == 1 else name)


def crash_points() -> Iterator[int]:
    """Yield the numbers of operations before which a test lets a process die, until it ends by itself.

    Copies need many more operations, and `tests/nodes/entities` crashes before each. So they get a sample.
    """
    return itertools.count(0, {0: 1, 1: 3, 3: 23}[Ground.shape.copies] if not Ground.shape.is_keyed else 5)


def throw(error: BaseException) -> None:
    raise error


def see(value: Any) -> Do:
    """A message that adds to `seen`."""
    return Do(code=f"self.seen.append({value!r})")


class Plain(Actor):
    def on_start(self) -> None:
        self.seen: list[Do] = []

    @on
    def do(self, message: Do) -> Any:
        self.seen.append(message)


class Asker(Actor):
    """Passes asks on to `a`, in a session."""

    def on_start(self) -> None:
        self.session = Session(self)

    @on(interleave=True)
    async def do(self, message: Do) -> Any:
        return await self.session.ask(ref("a"), message)


class SharedDisk(Machine):
    """A disk on which processes see the folders of each other. The operation after `left` more is a `Death`."""

    left = -1
    syncs = 0

    def perform(self, operation: Any) -> Any:
        self.left -= 1
        if self.left == -1:
            raise Death
        if operation.folder == DURABLE:
            home, _, file = (operation.files[0] if isinstance(operation, Sync) else operation.file).partition("/")
            if not home:
                return sorted({folder.partition("/")[2] for folder, _ in self.files})
            named = {"file": file} if isinstance(operation, List | Read) else {"files": (file,)}
            operation = msgspec.structs.replace(operation, folder=f"{DURABLE}/{home}", **named)
        if isinstance(operation, Sync | SyncFolder):
            self.syncs += 1
            return self.settle(operation, self.mark(operation))
        return super().perform(operation)


class Ground:
    """Processes by their names, each with its actors. One that meets a `Death` is started again.

    Durable actors run in the `shape`. With copies, `p` stands for the processes `p`, `p.1` and `p.2`.
    """

    shape: Shape = JOURNAL

    def __init__(self, seed: int = 1, **processes: Any) -> None:
        self.virtual = virtual = Virtual(seed)
        self.disk = virtual.disk = SharedDisk(IntegerRng(virtual.stream("disk")), Counter())
        self.processes: dict[str, Any] = {"p": {"a": Doer}, "asker": {"asker": Asker}, **processes}
        self.given: dict[str, Any] = {}
        self.deaths = 0
        self.keeps_power = True
        self.outside: Outside = virtual.add("@test").life.spawn(Outside, "@test").cell.actor
        for process in self.processes:
            for each in self._group(process):
                self._fill(virtual.add(each))
        virtual.start()
        self._wait_for_leaders()

    def _group(self, process: str) -> list[str]:
        is_durable = any(kind._durability for kind in self.processes[process].values())
        return [process, *(f"{process}.{index}" for index in range(1, self.shape.copies) if is_durable)]

    def _fill(self, kernel: Any) -> None:
        process, _, index = kernel.process.partition(".")
        for name, kind in self.processes[process].items():
            if kind._durability:
                instance = self.shape.instances(name)[int(index or 0)]
                kernel.life.add(instance, self.shape.kind(kind), self.given, sharding=self.shape.sharding)
            elif not index:
                kernel.life.add(name, kind, self.given)

    def kill(self, process: str) -> None:
        for each in self._group(process):
            self.virtual.kill(each)

    def pause(self, process: str) -> None:
        for each in self._group(process):
            self.virtual.pause(each)

    def resume(self, process: str) -> None:
        for each in self._group(process):
            self.virtual.resume(each)

    def restart(self, process: str = "p", *, waits: bool = True) -> None:
        self._restart(self._group(process))
        if waits:
            self.run(0.05)
            self._wait_for_leaders()

    def deploy(self, kind: type[Actor]) -> None:
        self.processes["p"]["a"] = kind
        self.restart()

    def _restart(self, processes: list[str]) -> None:
        for each in processes:
            self.virtual.kill(each)
        if not self.keeps_power:
            self.disk.lose_power()
        for each in processes:
            self._fill(self.virtual.restart(each))
        self.virtual.start()

    def _wait_for_leaders(self) -> None:
        if self.shape.sharding is not None:
            self.run(5, lambda: all(map(self._leader, {cell.name.partition("/")[0] for cell in self._hosts()})))
            self.run(0.01)

    def _hosts(self) -> list[Any]:
        worlds = [world for world in self.virtual.processes.values() if world.up]
        return [cell for world in worlds for cell in world.kernel.cells.values() if cell.sharding]

    def _leader(self, node: str) -> Any:
        hosts = [cell for cell in self._hosts() if cell.name.partition("/")[0] == node and cell.durable]
        return next((cell for cell in hosts if len(cell.durable.shards) == cell.sharding.shards), None)

    def run(self, seconds: float = 2, until: Callable[[], object] | None = None) -> None:
        while True:
            try:
                return self.virtual.run(seconds, until)
            except Death as death:
                self.deaths += 1
                selves = (frame.f_locals.get("self") for frame, _ in traceback.walk_tb(death.__traceback__))
                process = next(each.process for each in selves if isinstance(each, VirtualWorld))
                # All processes share one disk, so its power fails for all copies.
                self._restart([process] if self.keeps_power else self._group(process.partition(".")[0]))

    def say(self, name: str, message: Message[Any]) -> None:
        self.outside.tell(ref(name), message)

    def ask(self, message: Any, name: str = "a") -> Any:
        wait: Any = self.outside.ask(ref(name), Do(code=message) if isinstance(message, str) else message, 10)
        self.run(20, lambda: wait.done)
        return self.virtual.result(wait)

    def fails(self, message: Any, text: str, name: str = "a", error: type[Exception] = ActorFailed) -> None:
        with pytest.raises(error, match=text):
            self.ask(message, name)

    def export(self) -> bytes:
        content, size = self.ask(GetCopy(offset=0))
        while len(content) < size:
            content += self.ask(GetCopy(offset=len(content)))[0]
        return bytes(content)

    def restore(self, content: bytes) -> None:
        for piece in pieces_of(content):
            self.ask(piece)

    def call(self, function: Callable[[Any], object]) -> None:
        """Call a function with the actor `a`, as a handler."""
        with mock.patch.dict(globals(), function=function):
            self.ask("function(self);")

    def logged(self, event: str) -> list[dict[str, Any]]:
        return [fields for _, _, name, fields in self.virtual.logs if name == event]

    def run_until(self, time_s: float) -> None:
        """Run until a time of the virtual clock, however long the last election has taken."""
        self.run(time_s - self.virtual.now_ns / 1e9)

    def give_back(self, name: str = "a", *, drop: bool = False) -> int:
        """Give a node its first parked message again, or drop it, and return the number of that message."""
        number = int(self.ask(ListAside(), name)[0].id.replace("#", ":").partition(":")[2])
        self.ask(GiveBack(number=number, drop=drop), name)
        return number

    def cell(self, name: str) -> Any:
        """Return the cell of a node; with copies, that of its leader."""
        kernels = [world.kernel for world in self.virtual.processes.values()]
        names = (name, f"{name}/0")
        return self._leader(name) or next(each.cells[own] for each in kernels for own in names if own in each.cells)

    def context(self, name: str = "a") -> Any:
        """Return the durable object of a node, with its entries and timers."""
        if self.shape.sharding is None:
            return self.cell(name).durable
        self.ask(Activate(), name)
        return runtime_in(self.cell(name)).active[KEY if self.shape.is_keyed else ""]

    def shell(self, name: str = "a") -> Any:
        context = self.context(name)
        return context.shell if self.shape.sharding is None else context.shard.shell

    def about(self, name: str = "a") -> dict[str, Any]:
        """Return what `ps` gets of a node."""
        cell = self.cell(name)
        return next(each for each in cell.kernel.inspect()["actors"] if each["name"] == cell.name)
