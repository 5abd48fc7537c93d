"""Reads, replaces and changes a topology's state in its places: the folder on this computer, or a folder on each host.

    python -m zactor.launchers.hand NAME FOLDER --state

is the other end on a host. Both sides send frames, each a length and its bytes. The first frame is a `TransferRequest`.
Files follow in one direction or the other, and every step is confirmed. The host reports an error as the last line on
its standard error.
"""

from __future__ import annotations

import itertools
import os
import struct
import time
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Protocol, Self

import msgspec

from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.archive import Replacement
from zactor.launchers.remote import ssh
from zactor.launchers.remote.connection import is_this_computer, words_for
from zactor.launchers.remote.protocol import STATE_MODE
from zactor.launchers.state.files import Files, StateFiles, StateJob, StateJobResult
from zactor.launchers.state.memory import StatePlace
from zactor.live.home.folders import FIRST_FOLDER, Home
from zactor.live.state.cow_snapshot import Image, SizedPieces, forget_all_images
from zactor.live.state.stamps import STAMP
from zactor.storage.setbacks import SETBACK
from zactor.storage.statefolder import DURABLE, REHEARSAL, durable_folder
from zactor.topology.model import Topology
from zactor.version import too_old_text

HAND_S = 5.0
"""Seconds for an agent to end after its order. State is read or replaced only when no process uses the state."""

HAS_STATE = b"it has state"
TAKES_JOBS = b"it takes jobs"
SENDS_SIZES = b"it sends sizes"

FILE_OVERHEAD = 2048
"""Bytes that a file takes in a tar beside its content, with a long name and its line in the list."""


_LENGTH = struct.Struct(">I")


class TransferRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first frame to a host: replace its state, read the snapshot `image` (0: as it is now), or do a `StateJob`.

    `without` are nodes that now run on other hosts, so that their old state on this host is useless. A host that
    reads answers `SENDS_SIZES`, and sends the size of each file as its first piece; in 0.9.0 only `with_sizes`. With
    `with_total`, the size of its whole state follows on these words.
    """

    replace: bool = False
    image: int = 0
    without: tuple[str, ...] = ()
    job: StateJob | None = None
    with_sizes: bool = False
    with_total: bool = False


class Frames:
    """Sends and receives frames with a length prefix over two streams of bytes."""

    def __init__(self, source: IO[bytes], sink: IO[bytes]) -> None:
        self._source = source
        self._sink = sink

    def say(self, content: bytes = b"") -> None:
        """Send a frame."""
        self._sink.write(_LENGTH.pack(len(content)))
        self._sink.write(content)
        self._sink.flush()

    def hear(self) -> bytes:
        """Receive the next frame. Raises `EOFError` when the other side has ended."""
        return self._read(_LENGTH.unpack(self._read(_LENGTH.size))[0])

    def _read(self, size: int) -> bytes:
        content = self._source.read(size)
        if len(content) < size:
            raise EOFError("the other side has closed the connection")
        return content

    def send_file(self, path: str, pieces: Iterable[bytes]) -> None:
        """Send a file: its path, its pieces, and an empty frame. An empty frame in place of a path ends the files."""
        self.say(os.fsencode(path))
        for piece in pieces:
            self.say(piece)
        self.say()

    def files(self) -> Files:
        """Yield the files that the other side sends. Read each file completely before the next."""
        while path := self.hear():
            yield os.fsdecode(path), iter(self.hear, b"")


class Source(Protocol):
    """A place from which the files of a state can be read."""

    def files(self) -> Files:
        """Yield each file's path, with its content in pieces. Read each file completely before the next."""

    def expected_size(self) -> int:
        """Return about how many bytes the files will take in a tar, and rather more."""


class ReplaceableState(Protocol):
    """A place whose whole state can be replaced; see `Replacement`."""

    @property
    def has_state(self) -> bool:
        """Whether the place has any state now."""

    def add(self, path: str, pieces: Iterable[bytes]) -> None:
        """Write a file of the new state."""

    def commit(self, *, is_part: bool) -> None:
        """Replace the state by the added files."""

    def done(self) -> None:
        """Mark the state as usable, when all hosts have replaced their state."""


class LocalState:
    """A `Source` on this computer: the snapshot `image`, or with 0 the present state of a topology that is down."""

    def __init__(self, home: Home, image: int) -> None:
        self._home = home
        self._image = image
        self._opened = ExitStack()

    def __enter__(self) -> Self:
        if not self._image:
            self._opened.enter_context(self._home.at_rest("being saved"))
        return self

    def __exit__(self, *_error: object) -> None:
        self._opened.close()

    def expected_size(self) -> int:
        """Return the bytes of all files as they are now. That includes what a snapshot keeps of changed files."""
        size = 0
        for folder, _, names in os.walk(self._home.state, followlinks=True):
            for name in names:
                with suppress(FileNotFoundError):
                    size += os.stat(os.path.join(folder, name)).st_size + FILE_OVERHEAD
        return size

    def files(self) -> Files:
        """Yield the files of the state, without those that describe only this place, such as stamps."""
        for path, pieces in Image(self._home.state, self._image).files():
            folder, _, name = path.rpartition("/")
            is_of_this_place = name in (STAMP, SETBACK) or path == REHEARSAL or folder == FIRST_FOLDER
            if not is_of_this_place:
                yield path, pieces


class RemoteState:
    """The state of a topology on a host, as a `Source`, as a `ReplaceableState`, or for one job.

    `with` does not wait for the host's first answer, so that several hosts start at the same time. The methods raise
    `UserError` with the host's message.
    """

    def __init__(self, name: str, words: Sequence[str], task: TransferRequest) -> None:
        self._name = name
        self._words = words
        self._task = task
        self._first: bytes | None = None  # the host's first answer

    def __enter__(self) -> Self:
        try:
            self._pipes = ssh.HostPipes(self._words)
        except UserError as problem:
            raise UserError(f"host {self._name}: {problem}") from None
        self._frames = Frames(self._pipes.source, self._pipes.sink)
        with suppress(BrokenPipeError):  # the reason is reported at the first use
            self._frames.say(msgspec.json.encode(self._task))
        return self

    def __exit__(self, *_error: object) -> None:
        self._pipes.close()

    @property
    def has_state(self) -> bool:
        return self._begun() == HAS_STATE

    def _begun(self) -> bytes:
        """Wait for the host's first answer."""
        if self._first is None:
            with self._there():
                self._first = self._frames.hear()
        return self._first

    def _after(self, words: bytes) -> bytes:
        """Return the rest of the host's first answer. Only a zactor that is too old begins with other words."""
        if not self._begun().startswith(words):
            raise UserError(too_old_text(f"host {self._name}"))
        return self._begun().removeprefix(words)

    def _ask(self) -> None:
        self._begun()
        with self._there():
            self._frames.say()
            self._frames.hear()

    @contextmanager
    def _there(self) -> Iterator[None]:
        """Turn a broken connection within the `with` block into a `UserError` with the host's message."""
        try:
            yield
        except (EOFError, BrokenPipeError):
            raise UserError(f"host {self._name}: {self._pipes.failure()}") from None

    def expected_size(self) -> int:
        return int(self._after(SENDS_SIZES))

    def files(self) -> Files:
        has_sizes = self._task.job is None
        if has_sizes:
            self._after(SENDS_SIZES)
        with self._there():
            for path, frames in self._frames.files():
                pieces = self._pieces(frames)
                yield path, SizedPieces(int(next(pieces)), pieces) if has_sizes else pieces

    def _pieces(self, pieces: Iterable[bytes]) -> Iterator[bytes]:
        with self._there():
            yield from pieces

    def add(self, path: str, pieces: Iterable[bytes]) -> None:
        self._begun()
        with self._there():
            self._frames.send_file(path, pieces)

    def begin_job(self) -> None:
        """Wait until the host has accepted the request's `StateJob`. Raises `UserError` if its zactor is too old."""
        self._after(TAKES_JOBS)

    def end_job(self) -> StateJobResult:
        """Tell the host that no more files follow, and wait for the result of the `StateJob`."""
        with self._there():
            self._frames.say()
            return msgspec.json.decode(self._frames.hear(), type=StateJobResult)

    def commit(self, *, is_part: bool) -> None:
        assert is_part, "there is no host alone"
        self._ask()

    def done(self) -> None:
        self._ask()


class Remote:
    """Does `StateJob`s on a host, as `StateFiles` does on this computer. The methods raise `UserError`."""

    def __init__(self, name: str, words: Sequence[str]) -> None:
        self._name = name
        self._words = words

    def _there(self, job: StateJob) -> RemoteState:
        # With the number of a snapshot, the host does not wait for the end of its agent.
        return RemoteState(self._name, self._words, TransferRequest(image=1, job=job))

    def do(self, job: StateJob, files: Files | None = None) -> StateJobResult:
        """Do any `StateJob` but `export` on the host. `files` are the content for the job `receive`."""
        with self._there(job) as there:
            there.begin_job()
            for path, pieces in files or ():
                there.add(path, pieces)
            return there.end_job()

    def export(self, job: StateJob) -> Files:
        """Yield the files of a node's state."""
        with self._there(job) as there:
            there.begin_job()
            yield from there.files()


def files_at(place: StatePlace, home: Home) -> StateFiles | Remote:
    """Return the object that does `StateJob`s in a place of a topology."""
    host = place.host
    if host is None:
        return StateFiles(home)
    if not host.pod and is_this_computer(host):
        return StateFiles(Home(Path(host.folder or home.folder.parent).expanduser() / home.name, home.name))
    return Remote(place.name, words_for(host, home.name, home.folder.parent, STATE_MODE))


def serve(home: Home, source: IO[bytes], sink: IO[bytes]) -> None:
    """Serve one request of a `RemoteState` on this host: send the state, replace it, or do a `StateJob`."""
    frames = Frames(source, sink)
    with suppress(EOFError, BrokenPipeError):
        task = msgspec.json.decode(frames.hear(), type=TransferRequest)
        deadline_s = time.monotonic() + HAND_S
        while not task.image and home.running() is not None and time.monotonic() < deadline_s:
            time.sleep(0.01)
        if task.job is not None:
            _work(StateFiles(home), frames, task.job)
        elif task.replace:
            _replace(home, frames)
        else:
            _read(home, frames, task)


def _work(state: StateFiles, frames: Frames, job: StateJob) -> None:
    frames.say(TAKES_JOBS)
    try:
        if job.do == "export":
            for path, pieces in state.export(job):
                frames.send_file(path, pieces)
            frames.say()
            return
        files = frames.files()
        result = state.do(job, files)
        deque(files, 0)  # read the frame that ends the files, if the job has not
        frames.say(msgspec.json.encode(result))
    except Corrupt as problem:
        raise UserError(str(problem)) from None


def _read(home: Home, frames: Frames, task: TransferRequest) -> None:
    elsewhere = tuple(f"{node}/" for node in task.without)
    try:
        with LocalState(home, task.image) as state:
            total = b" %d" % state.expected_size() if task.with_total else b""
            frames.say(SENDS_SIZES + total)
            for path, pieces in state.files():
                if (path[0] != "@" or path.startswith(f"{DURABLE}/")) and not path.startswith(elsewhere):
                    assert isinstance(pieces, SizedPieces), "a snapshot knows the sizes of its files"
                    frames.send_file(path, itertools.chain([b"%d" % pieces.size], pieces))
            frames.say()
            frames.hear()  # returns when the snapshot is no longer needed
    finally:
        if task.image:
            forget_all_images(home.state, before=task.image + 1)  # a later snapshot may have begun


def _replace(home: Home, frames: Frames) -> None:
    with Replacement(home) as state:
        frames.say(HAS_STATE if state.has_state else b"")
        for path, pieces in frames.files():
            state.add(path, pieces)
        state.commit(is_part=True)
        frames.say()
        frames.hear()
        state.done()
        frames.say()


def sources(
    topology: Topology, home: Home, image: int, left_out: Collection[str] = (), with_total: bool = False
) -> Sequence[AbstractContextManager[Source]]:
    """Return the places from which to read a topology's state: the snapshot `image`, or with 0 the present state.

    A host whose processes are all `left_out` is not asked, since that host may be gone. Only `with_total` do
    hosts tell their `expected_size`.
    """
    if not topology.hosts:
        return [LocalState(home, image)]
    living = _nodes_of(topology) | {durable_folder(process.name): process.host for process in topology.processes}
    silent = {process.host for process in topology.processes if process.name in left_out}
    silent -= {process.host for process in topology.processes if process.name not in left_out}

    def request_for(host: str) -> TransferRequest:
        elsewhere = tuple(node for node in living if living[node] != host)
        return TransferRequest(image=image, without=elsewhere, with_sizes=True, with_total=with_total)

    return [_there(topology, home, name, request_for(name)) for name in topology.hosts if name not in silent]


def targets(topology: Topology, home: Home) -> Mapping[str, AbstractContextManager[ReplaceableState]]:
    """Return the places in which to replace a topology's state, by host name; "" is the topology's own folder."""
    if not topology.hosts:
        return {"": Replacement(home)}
    return {name: _there(topology, home, name, TransferRequest(replace=True)) for name in topology.hosts}


def places_of(path: str, topology: Topology) -> list[str]:
    """Return the hosts that get a saved file: its node's host, all hosts for a path with `@`, else the first host."""
    hosts = list(topology.hosts) or [""]
    if path[0] == "@":
        return hosts
    found = [host for node, host in _nodes_of(topology).items() if path.startswith(f"{node}/")]
    return found or hosts[:1]


def _nodes_of(topology: Topology) -> dict[str, str]:
    return {instance.name: process.host for process in topology.processes for instance in process.instances}


def _there(topology: Topology, home: Home, name: str, task: TransferRequest) -> RemoteState:
    return RemoteState(name, words_for(topology.hosts[name], topology.name, home.folder.parent, STATE_MODE), task)
