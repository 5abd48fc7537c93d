"""The actors that the tests with real processes launch, by this file's name."""

from __future__ import annotations

import asyncio
import ctypes
import logging
import multiprocessing
import os
import signal
import subprocess
import sys
import threading

from tests.support.gate import Enter
from tests.support.gate import Gate as Gate  # kinds and words of the topologies here
from tests.support.gate import Open as Open
from tests.support.gate import Waiting as Waiting
from zactor.actor import Actor, Down, Up, on
from zactor.errors import AskCycle, Overloaded, Refused
from zactor.message import Message, Ref
from zactor.units import parse_size


class Say(Message[str]):
    text: str


class Pid(Message[int]):
    pass


class Hold(Message[None]):
    """Keep the actor busy until the gate is opened."""


class Raise(Message[None]):
    size: int = 10


class Items(Message[tuple[int, int]]):
    """The number of items that came, and of those that were out of order."""


class Item(Message[None]):
    number: int


class Go(Message[None]):
    count: int


class Sent(Message[int]):
    pass


class Around(Message[str]):
    pass


class Outcome(Message[str]):
    """The result of the ask in `begin`, which is handled first."""


class Nothing(Message[None]):
    pass


class Begin(Message[None]):
    pass


class Store(Message[int]):
    """Write so many bytes so many times, and wait for none of it; answered by how many writes began."""

    size: int
    times: int
    file: str = "file"


class Load(Message[int]):
    """The size of a file."""

    file: str = "file"


class Echo(Actor):
    @on
    def say(self, message: Say) -> str:
        return message.text

    @on
    def pid(self, message: Pid) -> int:
        return os.getpid()

    @on
    def fail(self, message: Raise) -> None:
        raise RuntimeError("x" * message.size)

    @on(shield=False)
    async def hold(self, message: Hold) -> None:
        await self.sleep(3600)


class Front(Actor):
    """Passes what it is asked on to an echo."""

    echo: Ref[Say | Pid | Hold]

    @on
    async def say(self, message: Say) -> str:
        return await self.ask(self.echo, message)

    @on
    async def pid(self, message: Pid) -> int:
        return await self.ask(self.echo, message)

    @on(shield=False)
    async def hold(self, message: Hold) -> None:
        await self.ask(self.echo, message, timeout_s=3600)


class Print(Message[None]):
    """Print something, in one of several ways; some of them end the process."""

    how: str


async def print_soon() -> None:
    await asyncio.sleep(0)
    print("from a coroutine")


class Printer(Actor):
    @on
    async def print_it(self, message: Print) -> None:
        if message.how == "ways":
            print("counting", "shelf", 4)
            self.log.info("counted")
            print("half", end="")
            print(" a line", file=sys.stderr)
            logging.getLogger("scales").warning("battery is low")
            await self.call(print_soon)
            await self.in_thread(print, "from a thread")
        elif message.how == "past Python":
            ctypes.CDLL(None).write(1, b"\x1b[31mred\xff\n", 10)
            await self.in_thread(subprocess.run, ["echo", "from a program"])
        elif message.how == "killed":
            print("the last", end=" ")
            print("words", end="")
            os.kill(os.getpid(), signal.SIGKILL)
        elif message.how == "aborted":
            ctypes.CDLL(None).write(2, b"terminate called", 16)
            os.abort()

    @on
    def pid(self, message: Pid) -> int:
        return os.getpid()


class Quote(Message[str]):
    """Say the name of a file that is no UTF-8, in one of several ways."""

    how: str


class Quotes(Actor):
    def on_start(self) -> None:
        self._name = os.fsdecode(b"caf\xe9.txt")

    def status(self) -> str:
        return f"read {self._name}"

    @on
    def quote(self, message: Quote) -> str:
        if message.how == "log":
            self.log.info("seen", file=self._name, **{self._name: {self._name}})
        elif message.how == "refuse":
            raise Refused(f"{self._name} is empty")
        elif message.how == "fail":
            raise ValueError(f"{self._name} is empty")
        elif message.how == "answer":
            return self._name
        return "said"

    @on
    def pid(self, message: Pid) -> int:
        return os.getpid()


class Receiver(Actor):
    gate: Ref[Enter]

    _count: int = 0
    _wrong: int = 0

    @on(shield=False)
    async def hold(self, message: Hold) -> None:
        await self.ask(self.gate, Enter(), timeout_s=3600)

    @on
    def item(self, message: Item) -> None:
        self._wrong += message.number != self._count
        self._count += 1

    @on
    def items(self, message: Items) -> tuple[int, int]:
        return self._count, self._wrong


class Sender(Actor):
    receiver: Ref[Item]

    _sent: int = 0

    @on(interleave=True)
    async def go(self, message: Go) -> None:
        while self._sent < message.count:
            try:
                await self.send(self.receiver, Item(number=self._sent))
            except Overloaded:
                continue  # it found no room for a second
            self._sent += 1

    @on
    def sent(self, message: Sent) -> int:
        return self._sent


class Ring(Actor):
    """One of several that ask each other in a circle."""

    next: Ref[Around | Nothing]
    gate: Ref[Enter]

    def on_start(self) -> None:
        self._outcome = ""

    @on
    async def around(self, message: Around) -> str:
        try:
            return await self.ask(self.next, message, timeout_s=60.0)
        except AskCycle as problem:
            return f"cycle {problem}"

    @on
    async def begin(self, message: Begin) -> None:
        await self.ask(self.gate, Enter(), timeout_s=60.0)
        try:
            await self.ask(self.next, Nothing(), timeout_s=60.0)
            self._outcome = "answered"
        except AskCycle as problem:
            self._outcome = f"cycle {problem}"

    @on
    def nothing(self, message: Nothing) -> None: ...

    @on
    def outcome(self, message: Outcome) -> str:
        return self._outcome


class FailsAtStart(Actor):
    def on_start(self) -> None:
        raise RuntimeError("no such luck")


class Diary(Actor):
    """Cannot start while its disk is full."""

    async def on_start(self) -> None:
        await self.disk.append("pages", bytes(1 << 20))


class NeverReady(Actor):
    async def on_start(self) -> None:
        await self.sleep(3600)


class NeverStops(Actor):
    """Blocks its process when it is told to stop."""

    def on_stop(self) -> None:
        threading.Event().wait()


class Writer(Actor):
    @on
    def store(self, message: Store) -> int:
        for index in range(message.times):
            self.disk.append(message.file, bytes([index % 256]) * message.size)
        return message.times

    @on
    async def load(self, message: Load) -> int:
        return await self.disk.size(message.file) or 0


class Break(Message[None]):
    """Let something fail that is no actor: a callback of the loop, or a task that nobody looks after."""

    task: bool


async def fail_in_a_task() -> None:
    async def fail() -> None:
        raise RuntimeError("nobody looks")

    asyncio.create_task(fail())  # noqa: RUF006 - that is the mistake
    await asyncio.sleep(0)


class Saboteur(Actor):
    @on
    async def sabotage(self, message: Break) -> None:
        if message.task:
            await self.call(fail_in_a_task)
        else:
            asyncio.get_running_loop().call_soon(parse_size, "a mistake of zactor")  # zactor's own code raises

    @on
    def pid(self, message: Pid) -> int:
        return os.getpid()


class Told(Message[tuple[str, ...]]):
    """The notices that a watcher got."""


class Watcher(Actor):
    """Watches an actor, and remembers what it was told."""

    target: Ref[Pid]

    def on_start(self) -> None:
        self._told: list[str] = []
        self.watch(self.target)

    @on
    def down(self, message: Down) -> None:
        self._told.append(f"{'down for good' if message.final else 'down'}: {message.reason}")

    @on
    def up(self, message: Up) -> None:
        self._told.append("up")

    @on
    def told(self, message: Told) -> tuple[str, ...]:
        return tuple(self._told)


class StartsWhenTold(Actor):
    """Is ready when there is a file `go` among what it keeps."""

    async def on_start(self) -> None:
        while await self.disk.size("go") is None:
            await self.sleep(0.01)


class Start(Message[tuple[int, ...]]):
    """Start programs that would go on for ever, in one of several ways; answered by their numbers."""

    how: str


LISTEN = "import os; os.read(0, 1); print('read', flush=True); os.read(os.pipe()[0], 1)"
"""A program that takes what is written to its standard input, and then waits for ever."""


class Starter(Actor):
    @on
    def pid(self, message: Pid) -> int:
        return os.getpid()

    @on
    def start(self, message: Start) -> tuple[int, ...]:
        if message.how == "fork":
            process = multiprocessing.get_context("fork").Process(target=threading.Event().wait)
            process.start()
            assert process.pid is not None
            return (process.pid,)
        own = message.how == "session"
        shell = "sleep 1000 & echo $!; wait"
        if message.how == "group":
            shell = f"set -m; {shell}"  # as a shell that has a terminal: each of its programs is a group of its own
        program = subprocess.Popen(["bash", "-c", shell], stdout=subprocess.PIPE, start_new_session=own)
        assert program.stdout is not None
        return program.pid, int(program.stdout.readline())

    @on
    def listen(self, message: Say) -> str:
        program = subprocess.Popen([sys.executable, "-c", LISTEN], stdout=subprocess.PIPE, text=True)
        assert program.stdout is not None
        return program.stdout.readline()


class Note(Message[None]):
    """Keep a number; it is on the disk when this is answered."""

    number: int


class Notebook(Actor):
    """Keeps the last number that it was told, in its place of 8 digits."""

    @on
    async def note(self, message: Note) -> None:
        await self.disk.write("last", 0, b"%08d" % message.number)
        await self.disk.synced()
