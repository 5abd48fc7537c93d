"""A durable actor that does what a test says, in a virtual world whose processes can die at any point."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec

from zactor import Actor, Message, Ref, Session, Table, Topic, on
from zactor import Refused as Refused
from zactor.sim.disk import Machine
from zactor.sim.heap import IntegerRng
from zactor.sim.virtual import Outside, Virtual
from zactor.storage.statefolder import DURABLE
from zactor.world import List, Read, Sync, SyncFolder


class Death(BaseException):
    """Ends a process on the spot."""


class Do(Message[Any]):
    """Runs the lines before the last `;`, and is answered by the value of the rest."""

    code: str


class Odd(Message[None]):
    """Nobody handles it."""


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
        names = globals() | {"self": self}
        exec(lines, names)
        return eval(last.strip() or "None", names)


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
        return await self.session.ask(Ref("a"), message)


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
    """Processes by their names, each with its actors. `p` is the one that dies by a `Death`."""

    def __init__(self, seed: int = 1, **processes: Any) -> None:
        self.virtual = virtual = Virtual(seed)
        self.disk = virtual.disk = SharedDisk(IntegerRng(virtual.stream("disk")), Counter())
        self.processes: dict[str, Any] = {"p": {"a": Doer}, "asker": {"asker": Asker}, **processes}
        self.given: dict[str, Any] = {}
        self.deaths = 0
        self.keeps_power = True
        self.outside: Outside = virtual.add("@test").life.spawn(Outside, "@test").cell.actor
        for process in self.processes:
            self._fill(virtual.add(process))
        virtual.start()

    def _fill(self, kernel: Any) -> None:
        for name, kind in self.processes[kernel.process].items():
            kernel.life.add(name, kind, self.given)

    def restart(self, process: str = "p", *, waits: bool = True) -> None:
        self.virtual.kill(process)
        if not self.keeps_power:
            self.disk.lose_power()
        self._fill(self.virtual.restart(process))
        self.virtual.start()
        if waits:
            self.run(0.05)

    def run(self, seconds: float = 2, until: Callable[[], object] | None = None) -> None:
        while True:
            try:
                return self.virtual.run(seconds, until)
            except Death:
                self.deaths += 1
                self.restart(waits=False)

    def ask(self, message: Any, name: str = "a") -> Any:
        wait: Any = self.outside.ask(Ref(name), Do(code=message) if isinstance(message, str) else message, 10)
        self.run(20, lambda: wait.done)
        return self.virtual.result(wait)

    def cell(self, name: str) -> Any:
        return next(each.kernel.cells[name] for each in self.virtual.processes.values() if name in each.kernel.cells)
