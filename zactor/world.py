"""The interface between a kernel and the outside: the kernel calls a `World`, and the world calls it back (`Driven`).

One actor must run live, in a simulation and in a replay. So a kernel touches nothing outside by itself. `zactor.live`
implements this interface with sockets, files and real clocks, and `zactor.sim` with a heap of events. An operation,
such as a write, is a value with a token, and its completion is an input like any other.

Two rules bind every world. `complete` is never called from inside `begin`. And the error of an operation is a class of
`zactor.errors`, or the exception that the called function raised: never an error of asyncio.

**The classes of operations are a stored format.** A recording has a digest of each operation, made from the name of its
class and from its fields (`zactor.recording.values.operation_digest`). After a rename, each older recording would
differ in a replay. `tests/recording/test_operation_digests.py` pins the digests.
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
"""The name of a file that only reserves space on the disk. The file is no state, so saves leave it out."""


# --- the operations, down to `Say`. Never rename one of these classes or fields, and never reorder the fields.
# A new field must not change the digest while it has its default: set `omit_defaults`, as `Write` does, or make a
# subclass, as `ListenAs` is.
class Append(msgspec.Struct, frozen=True):
    """Write at the end of a file, which is made if it is missing. Completes with the offset of the data."""

    folder: str
    file: str
    data: bytes


class Write(msgspec.Struct, frozen=True, omit_defaults=True, repr_omit_defaults=True):
    """Write at `offset` bytes. Completes with None.

    With `follows`, the write fails with `DiskFull` if the file ends before `offset`. That happens when an earlier write
    has found the disk full, and this write would otherwise leave a hole in its place.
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
    """Ask for the size of a file. Completes with the bytes, or with None if there is no such file."""

    folder: str
    file: str


class Peek(Size, frozen=True):
    """Like `Size`, but does not create the node's folder, whose existence would show that the node has state."""


class Rename(msgspec.Struct, frozen=True):
    """Rename a file atomically, replacing `to`. Durable after `Sync` or `SyncFolder`. Completes with None."""

    folder: str
    file: str
    to: str


class Remove(msgspec.Struct, frozen=True):
    """Remove a file. Completes with whether the file existed."""

    folder: str
    file: str


class List(msgspec.Struct, frozen=True):
    """List the subfolder `file` of the node's folder, or for "" the folder itself. Completes with sorted names."""

    folder: str
    file: str


class SyncFolder(msgspec.Struct, frozen=True):
    """Make the names in a folder durable. Completes with None."""

    folder: str
    file: str


class FreeBytes(msgspec.Struct, frozen=True):
    """Ask for the free space of the folder's disk. Completes with the bytes that can still be written."""

    folder: str


class Sync(msgspec.Struct, frozen=True):
    """Make the content and the names of these files durable. Completes with None."""

    folder: str
    files: tuple[str, ...]


class Map(msgspec.Struct, frozen=True):
    """Map a file of `size` bytes. Completes with the memory, whose changes outlive the process but no power failure."""

    folder: str
    file: str
    size: int


class Call(msgspec.Struct, frozen=True, repr_omit_defaults=True):
    """Call a function of an asyncio library, and await its return value. Completes with the result.

    The digest of this class, of `InThread` and of `Iterate` has only the class's name, the function's name and the
    arguments. Their other fields are not stored.
    """

    function: Callable[..., Any]
    values: tuple[Any, ...]
    keywords: dict[str, Any] = {}


class Threads:
    """A pool of `count` threads for one actor. The world ends the threads when this object is freed.

    If a function returns a coroutine, the coroutine gets a loop of its own, or with `shares_loop` runs on the process's
    loop. `on_error` gets the exception of a function in that function's thread, and may block.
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
    """Run a blocking function in a thread of `threads`, or else of the process. Completes with its result."""

    function: Callable[..., Any]
    values: tuple[Any, ...]
    keywords: dict[str, Any] = {}
    threads: Threads | None = None


class Iteration:
    """The handle of a generator that `self.iterate` runs, from its first item to its last.

    The world keeps its own record of the generator in `state`.
    """

    def __init__(self, threads: Threads | None) -> None:
        self.threads = threads
        self.state: Any = None
        self.variables: Context = copy_context()  # for a world that runs the generator in the thread of the actors

    def __repr__(self) -> str:
        return "Iteration()"


class Iterate(Call, frozen=True):
    """Take the next item of a generator; the first step calls the function that makes it.

    Completes with a list of one item, or with an empty list at the end. With `is_last` the operation closes the
    generator instead, and completes with None. A generator may be closed several times, and with the token 0.
    """

    iteration: Any = None
    is_last: bool = False


class Given:
    """Wraps a coroutine or generator that an actor has made itself, as the `function` of an operation.

    It takes over the `__qualname__`, by which the digest of the operation names the function.
    """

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
    """Open the actor's port: a socket for programs that speak plain ZeroMQ or UDP.

    Completes with the bound address, in which a port `*` has become a number. With `has_stamps`, the times of datagrams
    come from the operating system, and else from the code that reads and writes them.
    """

    folder: str
    address: str
    has_stamps: bool = True


class ListenAs(Listen, frozen=True):
    """Open the port as a `PUB` or a `SUB` socket. Its messages are frames alone, without the name of a connection."""

    socket: str = "SUB"


class ListenToAll(ListenAs, frozen=True):
    """Open the port as a `ROUTER`, a `PUB` or a `SUB` socket that also serves the other users of this computer."""


class ListenWithKeys(Listen, frozen=True):
    """Open a paced port for the programs, on any computer, whose keys have the right `ask` or `work` for a `node`.

    The name of a connection is the name of its key, a `/`, and its routing id.
    """

    node: str = ""


class Hear(msgspec.Struct, frozen=True):
    """Wait for messages at the port. Completes with all that have come, each as a connection's name and its frames.

    A name without frames means that the connection has ended. At `udp://…` each message is an address, a datagram and
    its stamp.
    """

    folder: str


PORT_NOTICE = b""
"""Replaces the connection's name in a notice of a paced port. One of the next six constants follows."""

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
    """Send messages by the port, each as a connection's name and frames. A message that cannot be sent is lost.

    This operation has the token 0, and does not complete.
    """

    folder: str
    messages: Sequence[Sequence[bytes]]


DiskOperation = (
    Append | Write | Read | Truncate | Size | Rename | Remove | List | SyncFolder | FreeBytes | Sync | Map
)  # fmt: skip
PortOperation = Listen | Hear | Say
Operation = DiskOperation | PortOperation | Call | InThread


FILE_NAME_MAX = 200
"""The most characters in each part of a file's name. File systems allow 255 bytes."""


def check_file_name(operation: DiskOperation) -> None:
    """Raise ValueError for a name that could leave the node's folder, or that zactor keeps for itself (`@…`)."""
    for field in ("file", "to"):
        name = getattr(operation, field, None)
        if name is None or (name == "" and isinstance(operation, List | SyncFolder)):
            continue
        for part in name.split("/"):
            if part in ("", ".", "..") or part[0] == "@" or "\0" in part or len(part) > FILE_NAME_MAX:
                raise ValueError(
                    f"{name!r} is not a valid file name: no part of the path may be empty, `.`, `..` or too long, or "
                    "begin with `@`"
                )


class World(Protocol):
    """The calls that a kernel makes to its world: clocks, randomness, frames, operations and the log."""

    boot: int
    """Identifies the clock of `now_ns`. Two processes with the same value can compare their readings."""

    def now_ns(self) -> int:
        """Return the nanoseconds of a clock that never goes back, for deadlines and timers."""

    def wall_ns(self) -> int:
        """Return the nanoseconds since 1970, for the hybrid logical clock. This clock may be wrong, and may jump."""

    def raw_ns(self) -> int:
        """Return the nanoseconds of a clock that is never steered. It drifts, and may stop while the machine sleeps."""

    def clocks(self) -> tuple[int, int, int]:
        """Read three clocks at once: `raw_ns`, `wall_ns`, and a raw clock that goes on while the machine sleeps."""

    def random(self, purpose: str) -> random.Random:
        """Return the random stream for a purpose. Each purpose has its own stream."""

    def wake(self) -> None:
        """Call the kernel's `run` soon. The kernel asks at most once before that call."""

    def alarm(self, at_ns: int) -> None:
        """Call the kernel's `run` at that time or a little later. A new alarm replaces the last one."""

    def send(self, process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        """Send a frame and its bulk `blobs` on a lane of the connection to another process.

        Returns False if the lane is full; `writable(process)` follows later. `process` may also be a source that
        `receive` has named. Then the frame goes back by that connection, even to an unknown sender, and may be lost.
        A blob may also be a `memoryview` of bytes.
        """

    def disconnect(self, process: str) -> None:
        """End the connection to a process. The next `send` opens a new connection, on which no old frame arrives."""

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
        """Overwrite bytes of a synced file, and sync them, at once. False means: use `begin` for both instead."""


@runtime_checkable
class QuickNotes(Protocol):
    """An optional part of a world: a cheap write of a small file, such as the length of a journal after each sync.

    Only the next start reads such a file, and it must cope with an older content.
    """

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        """Write over a file of the same size, without a sync or a result. The file may keep its old content."""


class Recordings(Protocol):
    """An optional part of a world, its attribute `recordings`: removes recordings and finds old states for a purge."""

    def begin_anew(self) -> list[str]:
        """Remove the recording of this process, and go on in a new file. Return a text for each failure."""

    def remove_all(self) -> list[str]:
        """Remove all closed recordings on this host. Return a text for each failure. Any thread may call this."""

    def processes(self) -> tuple[list[str], list[str]]:
        """Return the processes that run, and the hosts on which none does."""

    def states_aside(self, node: str) -> list[str]:
        """Describe the older states of a node that a launcher has put aside on this host, in any thread."""


@runtime_checkable
class InterruptibleCalls(Protocol):
    """An optional part of a world: cancels a call, and still reports when the call's code has really ended."""

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a call. Unlike after `cancel`, the call completes when its code has ended."""


@runtime_checkable
class StepItems(Protocol):
    """A part of each world that runs steps: carries the items that a step emits to the kernel, for a feed."""

    has_threads: bool
    """Whether the kernel goes on while the function of a step blocks."""

    def report(self, deliver: Callable[[list[bytes]], None], item: bytes, store: object = None, /) -> None:
        """Take an item in any thread. Deliver it between two turns, in order, and before its step completes.

        The items of one `store` share a commit, so a world may deliver them together.
        """


@runtime_checkable
class Replaying(Protocol):
    """Marks a world that replays a recording."""

    version: str
    """The version of zactor that wrote the recording. A recording may name none."""


@runtime_checkable
class QuickReads(Protocol):
    """An optional part of a world: a fast path for reading a file that does not change any more."""

    def read_cached(self, read: Read) -> bytes | None:
        """Return the bytes if they are in memory, such as in the page cache. None: use `begin` instead."""


class Driven(Protocol):
    """The calls that a world makes to its kernel."""

    def run(self) -> bool:
        """Do one pass of work. Return True if work is left, and `run` should be called again."""

    def receive(self, source: str, frame: bytes, blobs: Sequence[bytes] = ()) -> bool:
        """Take a frame from the connection `source`, a `Route`. Return False if no known peer would send that frame.

        The token of the route is empty when the connection was opened from here.
        """

    def writable(self, process: str) -> None:
        """Note that a connection which was full has room again."""

    def disconnected(self, source: str, because: str) -> None:
        """Note that a connection by which frames came has ended."""

    def complete(self, token: int, value: Any, error: BaseException | None) -> None:
        """Take the result or the error of the operation that `begin` started with this token."""
