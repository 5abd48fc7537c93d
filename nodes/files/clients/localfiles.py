"""Local files at the two ends of a copy: reading in a thread, writing completely or not at all, and a progress bar.

A put needs a sign of life from its source now and then, since a silent client loses its lease. So data from a pipe or
another thread passes through a `ThreadQueue`, which yields b"" while there is none. The bar is drawn on standard error,
and only if that is a terminal.
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import select
import signal
import stat
import sys
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager, suppress
from hashlib import blake2b
from pathlib import Path
from typing import IO, Any, Generic, TypeVar, cast

from zactor.storage.atomic import is_no_file
from zactor.units import format_size
from zactor.values.text import harmless, readable

from .plans import LocalStat
from .source import Readable

T = TypeVar("T")

PIECE_SIZE = 1 << 20
"""Bytes that are read at once here: four frames."""

AHEAD = 4
"""Pieces that are read before they are wanted, so that disk and network work at the same time."""

STALL_S = 2.0
"""A source without data yields b"" after this time: a quarter of the shortest lease that makes sense."""

BAR_WIDTH = 30
BAR_STEP_BYTES = 4 << 20
"""The bar is drawn again after so many bytes: a terminal is slower than a disk."""

_NO_SPACE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)

_unfinished: set[Path] = set()
"""The files that `whole_file` is writing, and that no later try goes on with."""


class NobodyReads(Exception):
    """The reader of a feed has ended, so no more pieces are needed."""


class ThreadQueue(Generic[T]):
    """A queue from a thread to a coroutine, of at most `AHEAD` pieces.

    The thread calls `send`, and `end` or `fail` at the end; the coroutine loops over `pieces`, once. `nothing` is what
    it gets when there is nothing for a while.
    """

    def __init__(self, nothing: T) -> None:
        self._nothing = nothing
        self._slots = threading.Semaphore(AHEAD)
        self._lock = threading.Lock()
        self._items: deque[tuple[T] | BaseException | None] = deque()
        self._wake: Callable[[], object] | None = None
        self._is_over = False

    def send(self, piece: T) -> None:
        """Add a piece; wait while the queue is full. Raises `NobodyReads`."""
        self._slots.acquire()
        self._give((piece,))

    def end(self) -> None:
        """End the feed after its last piece. Raises `NobodyReads`."""
        self._give(None)

    def fail(self, error: BaseException) -> None:
        """End the feed by an error, which `pieces` raises. Raises `NobodyReads`."""
        self._give(error)

    def close(self) -> None:
        """Stop reading. A `send` that waits for capacity raises `NobodyReads`."""
        with self._lock:
            self._is_over = True
            self._items.clear()
        self._slots.release()

    def _give(self, item: tuple[T] | BaseException | None) -> None:
        with self._lock:
            if self._is_over:
                raise NobodyReads
            self._items.append(item)
            wake = self._wake
        if wake is not None:
            with suppress(RuntimeError):  # the loop is closed
                wake()

    async def pieces(self) -> AsyncGenerator[T, None]:
        """The pieces, in order; `nothing` when none came for `STALL_S`. Raises what `fail` was told."""
        loop, arrived = asyncio.get_running_loop(), asyncio.Event()
        with self._lock:
            self._wake = lambda: loop.call_soon_threadsafe(arrived.set)
        try:
            while True:
                arrived.clear()
                if not self._items:
                    try:
                        async with asyncio.timeout(STALL_S):  # `wait_for` loses a cancel that comes with the event
                            await arrived.wait()
                    except TimeoutError:
                        yield self._nothing
                    continue
                item = self._items.popleft()
                if item is None:
                    return
                if isinstance(item, BaseException):
                    raise item
                self._slots.release()
                yield item[0]
        finally:
            self.close()


async def read_pieces(file: Readable) -> AsyncGenerator[bytes, None]:
    """The content of a file or a pipe, read by a thread; b"" when nothing came for `STALL_S`.

    `file` should be unbuffered: a thread that waits in the buffer of standard input cannot be left at the exit.
    """
    feed = ThreadQueue(b"")
    # A daemon: nobody can wake it from a pipe in which nothing comes, and Ctrl-C must not wait for it.
    threading.Thread(target=_read_all, args=(file, feed), name="zactor.fs", daemon=True).start()
    pieces = feed.pieces()
    try:
        async for piece in pieces:
            yield piece
    finally:
        feed.close()


def _read_all(file: Readable, feed: ThreadQueue[bytes]) -> None:
    with suppress(NobodyReads):
        try:
            while (piece := file.read(PIECE_SIZE)) != b"":
                if piece is None:  # a pipe that does not block has nothing yet, which is not its end
                    select.select([cast("Any", file)], [], [])
                else:
                    feed.send(piece)
        except (OSError, ValueError) as error:  # ValueError: it was closed, by whoever wants no more
            feed.fail(error)
        else:
            feed.end()


class LocalSide:
    """The names of this computer, as a `TransferSide` of a plan. A thread reads each folder, unless `may_block`."""

    def __init__(self, *, may_block: bool = False) -> None:
        self._may_block = may_block

    async def stat(self, path: str, follow: bool) -> LocalStat:
        """Return the file, folder or link at a path."""
        return _local_stat(path, follow=follow)

    async def entries(self, folder: str) -> dict[str, LocalStat | OSError]:
        """Return the entries of a folder by name, sorted. An entry that cannot be examined has its error."""
        return _local_entries(folder) if self._may_block else await asyncio.to_thread(_local_entries, folder)

    async def place(self, path: str, follow: bool) -> str:
        """Return a path without links; a link at its end stays unless `follow`."""
        return _local_place(path, follow=follow)


def _local_stat(path: str, *, follow: bool = False) -> LocalStat:
    try:
        status = os.stat(path, follow_symlinks=follow)
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise FileNotFoundError(errno.ENOENT, error.strerror, path) from error
        raise
    mode = stat.S_IMODE(status.st_mode)
    if stat.S_ISDIR(status.st_mode):
        return LocalStat("folder", 0, mode)
    if stat.S_ISLNK(status.st_mode):
        return LocalStat("link", 0, mode, os.readlink(path))
    return LocalStat("file" if stat.S_ISREG(status.st_mode) else "other", status.st_size, mode)


def _local_entries(folder: str) -> dict[str, LocalStat | OSError]:
    entries: dict[str, LocalStat | OSError] = {}
    for name in sorted(os.listdir(folder)):
        try:
            entries[name] = _local_stat(os.path.join(folder, name))
        except OSError as error:
            entries[name] = error
    return entries


def _local_place(path: str, *, follow: bool) -> str:
    folder, name = os.path.split(path)
    # A descriptor such as /dev/stdin has no other path.
    if name in ("", ".", "..") or (follow and not is_no_file(Path(path))):
        return os.path.realpath(path)
    return os.path.join(os.path.realpath(folder), name)


def link_locally(path: str, target: str) -> None:
    """Make a link on this computer. A link that is there is replaced, and nothing else."""
    if os.path.islink(path):
        os.unlink(path)
    os.symlink(target, path)


@contextmanager
def whole_file(path: Path, *, keep_part: bool = False) -> Iterator[IO[bytes]]:
    """A file to write that gets its name when the block ends well. Otherwise nothing of it is left.

    Until then it lies beside it, under a name that nobody else uses. With `keep_part` that is `part_of(path)`: one that
    is there is gone on with, at its end, and it stays when the block fails. A link at `path` stays, and the file that
    it leads to is replaced. The new file has the mode of the one that it replaces. Raises OSError.
    """
    try:
        old = os.lstat(path)
    except FileNotFoundError:
        old = None
    if old is not None and stat.S_ISLNK(old.st_mode):
        path = Path(os.path.realpath(path, strict=True))
        old = os.stat(path)
    if old is not None and stat.S_ISDIR(old.st_mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
    part = part_of(path) if keep_part else path.with_name(f".{secrets.token_hex(8)}.part")
    if not keep_part:
        _unfinished.add(part)
    try:
        file = part.open("ab" if keep_part else "xb")
    except OSError as error:
        _unfinished.discard(part)
        error.filename = str(path)  # the name that was asked for
        raise
    try:
        with file:
            if old is not None:
                with suppress(OSError):  # a file system without modes
                    os.fchmod(file.fileno(), old.st_mode & 0o777 | (stat.S_IRUSR | stat.S_IWUSR if keep_part else 0))
            yield file
        os.replace(part, path)
    except BaseException as error:
        if isinstance(error, OSError) and error.errno in _NO_SPACE and not error.filename:
            error.filename = str(path)
        if not keep_part:
            with suppress(FileNotFoundError):  # it has its name already
                part.unlink()
        raise
    finally:
        _unfinished.discard(part)


@contextmanager
def no_parts_after_signals() -> Iterator[None]:
    """Let SIGTERM and SIGHUP remove the unfinished files of `whole_file`. They still end the process at once."""

    def end(number: int, _frame: object) -> None:
        for part in list(_unfinished):
            with suppress(OSError):
                part.unlink()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    is_main = threading.current_thread() is threading.main_thread()
    numbers = [each for each in (signal.SIGTERM, signal.SIGHUP) if is_main and signal.getsignal(each) == signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, end)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def part_of(path: Path) -> Path:
    """The name of an unfinished file that a later try goes on with: the same each time, and never too long."""
    return path.with_name(f".{blake2b(os.fsencode(path.name), digest_size=8).hexdigest()}.part")


@contextmanager
def progress_bar(what: str, size: int | None, *, quiet: bool = False) -> Iterator[Callable[[int], None] | None]:
    """Show a bar. Gives a function to call with the bytes so far, or None without a terminal. `size` may be unknown."""
    if quiet or not sys.stderr.isatty():
        yield None
        return
    drawn, what = -BAR_STEP_BYTES, harmless(readable(what))

    def show(done: int) -> None:
        nonlocal drawn
        if done - drawn >= BAR_STEP_BYTES or done == size:
            drawn = done
            sys.stderr.write(f"\r{render_bar(what, done, size)}\x1b[K")
            sys.stderr.flush()

    try:
        yield show
    finally:
        sys.stderr.write("\r\x1b[K")


def render_bar(what: str, done: int, size: int | None) -> str:
    """One line: `notes.txt [######------]  50% 2MiB`."""
    if size is None:
        return f"{what} {format_size(done)}"
    share = min(1.0, done / size) if size else 1.0
    filled = int(share * BAR_WIDTH)
    return f"{what} [{'#' * filled}{'-' * (BAR_WIDTH - filled)}] {share:4.0%} {format_size(done)}"
