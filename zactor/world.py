"""The interface between a kernel and all that is outside: twelve methods down, five callbacks up.

`zactor.live` answers with sockets, files and this machine's clocks; `zactor.sim` with a heap of events.
Frames go in and out; operations are data with a token, and their completion is an input like any other.
Two rules bind every world: `complete` never comes from inside `begin`, and the error of an operation is
one of `zactor.errors` or the exception that the called function raised, never one of asyncio's.
"""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable, Sequence
from contextvars import Context, copy_context
from typing import Any, Protocol, runtime_checkable

import msgspec

from zactor.errors import ZactorError

RESERVE_FILE = "@reserve"
"""The name of a file that only holds space on the disk. It is no state, so no save has it."""


class Append(msgspec.Struct, frozen=True):
    """Write at the end of a file, which is made if it is missing. Completes with the offset of the data."""

    folder: str
    file: str
    data: bytes


class Write(msgspec.Struct, frozen=True, omit_defaults=True, repr_omit_defaults=True):
    """Write at `offset` bytes. Completes with None.

    `follows`: only if the file reaches to there. Else there was no room for what comes before: `DiskFull`, too.
    """

    folder: str
    file: str
    offset: int
    data: bytes
    follows: bool = False


class Read(msgspec.Struct, frozen=True):
    """Read up to `size` bytes (-1: all) from `offset`. Completes with bytes, fewer at the end of the file."""

    folder: str
    file: str
    offset: int
    size: int


class Truncate(msgspec.Struct, frozen=True):
    """Cut a file to `size` bytes. Completes with None."""

    folder: str
    file: str
    size: int


class Size(msgspec.Struct, frozen=True):
    """Completes with the size in bytes, or None when there is no such file."""

    folder: str
    file: str


class Peek(Size, frozen=True):
    """As `Size`, but it makes no folder: a node that has never written a file stays one without a state."""


class Rename(msgspec.Struct, frozen=True):
    """Rename over whatever is there, atomically. Durable after `Sync` or `SyncFolder`. Completes with None."""

    folder: str
    file: str
    to: str


class Remove(msgspec.Struct, frozen=True):
    """Remove a file. Completes with whether there was one."""

    folder: str
    file: str


class List(msgspec.Struct, frozen=True):
    """Completes with the sorted names in a folder below the node's own ("" is that one)."""

    folder: str
    file: str


class SyncFolder(msgspec.Struct, frozen=True):
    """Make the names in a folder durable. Completes with None."""

    folder: str
    file: str


class FreeBytes(msgspec.Struct, frozen=True):
    """Completes with the bytes that can still be written."""

    folder: str


class Sync(msgspec.Struct, frozen=True):
    """Make what was written to these files durable, and that they have their names. Completes with None."""

    folder: str
    files: tuple[str, ...]


class Map(msgspec.Struct, frozen=True):
    """Completes with a file of `size` bytes as memory. Changes of it outlive the process, but no power failure."""

    folder: str
    file: str
    size: int


class Call(msgspec.Struct, frozen=True, repr_omit_defaults=True):
    """Call a function of an asyncio library, and await what it returns. Completes with the result."""

    function: Callable[..., Any]
    values: tuple[Any, ...]
    keywords: dict[str, Any] = {}


class Threads:
    """The threads that one actor has for itself. A world ends them when nobody refers to this object any more.

    A coroutine that a function returns there gets a loop of its own, or with `shares_loop` goes on that of the process.
    `on_error` gets the exception of a function in the thread of that function, where it may block.
    """

    def __init__(
        self, name: str, count: int, *, shares_loop: bool = False, on_error: Callable[[Any], None] | None = None
    ) -> None:
        self.name = name
        self.count = count
        self.shares_loop = shares_loop
        self.on_error = on_error

    def __repr__(self) -> str:
        return f"Threads({self.name!r}, {self.count})"


class InThread(msgspec.Struct, frozen=True, repr_omit_defaults=True):
    """Run a function that blocks in a thread: of `threads`, or else of its process. Completes with its result."""

    function: Callable[..., Any]
    values: tuple[Any, ...]
    keywords: dict[str, Any] = {}
    threads: Threads | None = None


class Iteration:
    """One generator of `self.iterate`, over all its steps. `state` belongs to the world."""

    def __init__(self, threads: Threads | None) -> None:
        self.threads = threads
        self.state: Any = None
        self.variables: Context = copy_context()  # for a world that runs the generator in the thread of the actors

    def __repr__(self) -> str:
        return "Iteration()"


class Iterate(Call, frozen=True):
    """Take the next item of a generator; the first step calls the function that makes it.

    Completes with a list of the item, or with an empty one at the end. With `is_last` it closes the generator instead,
    and completes with None. That may be done several times, and with the token 0.
    """

    iteration: Any = None
    is_last: bool = False


class Given:
    """Stands for the function of an operation when an actor has given the coroutine or the generator itself."""

    def __init__(self, awaitable: Any) -> None:
        self.awaitable = awaitable
        self.__qualname__ = getattr(awaitable, "__qualname__", type(awaitable).__qualname__)

    def __call__(self) -> Any:
        """Return the coroutine or the generator."""
        return self.awaitable

    def __repr__(self) -> str:
        return f"{self.__qualname__}(...)"

    def __del__(self) -> None:
        """Close a coroutine that never ran, as in a replay: Python would warn of it."""
        if inspect.iscoroutine(self.awaitable) and inspect.getcoroutinestate(self.awaitable) == inspect.CORO_CREATED:
            self.awaitable.close()


class CallCancelled(ZactorError):
    """A coroutine of `self.call` or of a step was cancelled by its library."""


def as_result(error: BaseException) -> BaseException:
    """Return an error of a called function in a form that can be raised where a handler awaits it."""
    if isinstance(error, Exception | SystemExit) and not isinstance(error, StopIteration):
        return error
    hint = ", which cannot pass through an await; give `next` a default" if isinstance(error, StopIteration) else ""
    result = RuntimeError(f"the function raised {type(error).__name__}{hint}")
    result.__cause__ = error
    return result


class Listen(msgspec.Struct, frozen=True):
    """Open the actor's port, by which programs that speak ZeroMQ, and not zactor, come to it.

    Completes with the address, in which a port of `*` is a number then. `has_stamps`: whether the operating system says
    when datagrams came and left, rather than who reads and writes them.
    """

    folder: str
    address: str
    has_stamps: bool = True


class ListenAs(Listen, frozen=True):
    """Open the port as a `PUB` or a `SUB` socket. Its messages are frames alone, without the name of a connection."""

    socket: str = "SUB"


class ListenWithKeys(Listen, frozen=True):
    """Open a paced port for the programs, on any computer, whose keys have the right `ask` or `work` for a `node`.

    The name of a connection is that of its key, a `/`, and its routing id.
    """

    node: str = ""


class Hear(msgspec.Struct, frozen=True):
    """Wait until something has come by the port. Completes with all of it: the name of a connection, and the frames
    that it said. A name alone: that connection has ended. At `udp://…` each is an address, a datagram and its stamp."""

    folder: str


PORT_NOTICE = b""
"""Stands in the place of a connection's name in a notice of a paced port. One of the next six follows."""

READERS_BEHIND = b"behind"
"""The further frames name all connections that should get no more answers for now."""

READERS_FULL = b"full"
"""No connection should get more answers for now."""

READER_TOO_SLOW = b"too slow"
"""The further frames are the name of a connection that the port has ended, and the reason."""

NOT_CONNECTED = b"not connected"
"""The further frame is a routing id that a program has chosen. It has no connection, so a message was not sent."""

KEY_SHOWN = b"key"
"""The further frames are the name of a connection, whose first message follows, and the rights of its key."""

CONNECTION_REFUSED = b"refused"
"""The further frames are the host of a program that a port with keys has shut out, the reason, and a count."""


class Say(msgspec.Struct, frozen=True):
    """Send messages by the port, each the name of a connection and frames. What cannot be sent is lost.

    It has the token 0, and does not complete.
    """

    folder: str
    messages: Sequence[Sequence[bytes]]


DiskOperation = (
    Append | Write | Read | Truncate | Size | Rename | Remove | List | SyncFolder | FreeBytes | Sync | Map
)  # fmt: skip
PortOperation = Listen | Hear | Say
Operation = DiskOperation | PortOperation | Call | InThread


FILE_NAME_MAX = 200
"""Characters of each part of a file's name; file systems end at 255 bytes."""


def check_file_name(operation: DiskOperation) -> None:
    """Raise ValueError for a name that could leave the node's folder, or that zactor keeps for itself (`@…`)."""
    for field in ("file", "to"):
        name = getattr(operation, field, None)
        if name is None or (name == "" and isinstance(operation, List | SyncFolder)):
            continue
        for part in name.split("/"):
            if part in ("", ".", "..") or part[0] == "@" or "\0" in part or len(part) > FILE_NAME_MAX:
                raise ValueError(f"{name!r} is no name for a file here: parts must not be empty, ., .., long or @…")


class World(Protocol):
    """Down: what a kernel may ask of its world."""

    boot: int
    """Equal in two processes if their `now_ns` is the same clock."""

    def now_ns(self) -> int:
        """Nanoseconds of a clock that never goes back, for deadlines and timers."""

    def wall_ns(self) -> int:
        """Nanoseconds since 1970 by a clock that may be wrong and may jump, for the HLC."""

    def raw_ns(self) -> int:
        """Nanoseconds of a clock that nobody steers: it only drifts, as its quartz does. It may stand in sleep."""

    def clocks(self) -> tuple[int, int, int]:
        """The clocks of `raw_ns` and `wall_ns`, and one like the first that goes on in sleep: all read at once."""

    def random(self, purpose: str) -> random.Random:
        """A random stream of its own for each purpose."""

    def wake(self) -> None:
        """Call `run` soon. Asked at most once until it runs."""

    def alarm(self, at_ns: int) -> None:
        """Call `run` at that time or a little later. The latest alarm replaces the one before."""

    def send(self, process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        """Hand a frame and what travels beside it to a lane of the connection to another process.

        False: it is full now, and `writable(process)` follows. `process` may be a source instead, as `receive` named
        it: then the frame is an answer to whoever sends by it, known or not, and may be lost.
        """

    def disconnect(self, process: str) -> None:
        """End the connection to a process; the next `send` opens a new one, by which nothing old arrives."""

    def begin(self, token: int, operation: Operation) -> None:
        """Start an operation; `complete(token, value, error)` follows, never from inside `begin`."""

    def cancel(self, token: int) -> None:
        """Give up an operation: its result is no longer awaited."""

    def log(self, level: str, node: str, event: str, fields: dict[str, Any]) -> None:
        """Keep a log event. Fields carry the HLC stamp, the id of the message being handled, and its cause."""


@runtime_checkable
class QuickDisk(Protocol):
    """An optional part of a world: a fast path for one small write that somebody waits for."""

    def write_synced(self, write: Write) -> bool:
        """Overwrite bytes of a synced file, and sync them, before returning. False: use `begin` for both instead."""


@runtime_checkable
class QuickNotes(Protocol):
    """An optional part of a world: small files that follow each sync, and that only the next start reads."""

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        """Write over a file of the same size, without a sync or a result. The file may keep its old content."""


class Recordings(Protocol):
    """An optional part of a world, as its attribute `recordings`: the files beside the state that a purge concerns."""

    def begin_anew(self) -> list[str]:
        """Remove the recording of this process, and go on in a new file. Return the failures."""

    def remove_all(self, node: str) -> list[str]:
        """Remove all other recordings of a node on this host, in any thread. Return the failures."""

    def states_aside(self, node: str) -> list[str]:
        """Describe the older states of a node that a launcher has put aside on this host, in any thread."""


@runtime_checkable
class InterruptibleCalls(Protocol):
    """An optional part of a world: calls that are cancelled, and whose real end still matters."""

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a call. Unlike after `cancel`, the call completes when its code has ended."""


@runtime_checkable
class StepItems(Protocol):
    """A part of each world that runs steps: the way of their items to a feed."""

    has_threads: bool
    """Whether the kernel goes on while the function of a step blocks."""

    def report(self, deliver: Callable[[list[bytes]], None], item: bytes) -> None:
        """Take an item in any thread. Deliver it between two turns, in order, and before its step completes."""


@runtime_checkable
class Replaying(Protocol):
    """An optional part of a world: it repeats a recording."""

    version: str
    """The version of zactor that wrote the recording. 0.1.0 wrote none."""


@runtime_checkable
class QuickReads(Protocol):
    """An optional part of a world: a fast path for reading a file that does not change any more."""

    def read_cached(self, read: Read) -> bytes | None:
        """Return the bytes if they are in memory, such as in the page cache. None: use `begin` instead."""


class Driven(Protocol):
    """Up: what a world may call on a kernel."""

    def run(self) -> bool:
        """One slice of work. True: there is more, call again."""

    def receive(self, source: str, frame: bytes, blobs: Sequence[bytes] = ()) -> bool:
        """A frame came; `source`, a `Route`, names the connection. False: nobody who is known would send that.

        The token of the route is empty when the connection was opened from here.
        """

    def writable(self, process: str) -> None:
        """A connection that was full has room again."""

    def disconnected(self, source: str, because: str) -> None:
        """A connection by which frames came has ended."""

    def complete(self, token: int, value: Any, error: BaseException | None) -> None:
        """An operation has ended."""
