"""The local end of a copy: reading in a thread, writing a file whole or not at all, and a progress bar.

A read from a pipe can block for any time, but a silent client loses its lease. So a thread reads, and passes the pieces
through a `ThreadQueue`. While no piece comes, the queue yields b"", and the put uses that moment to renew its session.
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import signal
import stat
import sys
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import IO, Any, Generic, TypeVar, cast

from zactor.storage.atomic import is_no_file
from zactor.system.files import copy_xattrs
from zactor.system.polling import becomes_readable
from zactor.system.terminal import takes_escapes
from zactor.units import format_size
from zactor.values.texts.terminal_guard import redraw_line
from zactor.values.texts.text import harmless, readable

from .plans import LocalStat
from .source import Readable

T = TypeVar("T")

PIECE_SIZE = 1 << 20
"""The bytes of one read from a local file: four frames."""

AHEAD = 4
"""The most pieces that are read ahead, so that the disk and the network work at the same time."""

STALL_S = 2.0
"""Seconds after which a source without new bytes yields b"": a quarter of the default lease."""

BAR_WIDTH = 30
BAR_STEP_BYTES = 4 << 20
"""The bytes of progress after which the bar is drawn again. A terminal is slower than a disk."""

OWN_BITS = stat.S_IRUSR | stat.S_IWUSR

_NO_SPACE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)

_unfinished: set[str] = set()
"""The temporary files that `whole_file` is writing, except those kept for `--resume`. A signal removes them."""


class NobodyReads(Exception):
    """Raised in the thread that fills a `ThreadQueue` when the consumer has stopped, and needs no more pieces."""


class ThreadQueue(Generic[T]):
    """A queue from a thread to a coroutine, which holds at most `AHEAD` pieces.

    The thread calls `send` for each piece, and then `end` or `fail`. The coroutine loops over `pieces`, once. While no
    piece comes, the coroutine gets the value `nothing` every `STALL_S` seconds.
    """

    def __init__(self, nothing: T) -> None:
        self._nothing = nothing
        self._slots = threading.Semaphore(AHEAD)
        self._lock = threading.Lock()
        self._items: deque[tuple[T] | BaseException | None] = deque()  # a piece, an error, or the end
        self._wake: Callable[[], object] | None = None
        self._is_closed = False

    def send(self, piece: T) -> None:
        """Add a piece; wait while the queue is full. Raises `NobodyReads`."""
        self._slots.acquire()
        try:
            self._append((piece,))
        except NobodyReads:
            self._slots.release()  # Nobody else frees a slot any more, so the next `send` would wait for ever.
            raise

    def end(self) -> None:
        """Tell the consumer that the last piece was sent. Raises `NobodyReads`."""
        self._append(None)

    def fail(self, error: BaseException) -> None:
        """Let `pieces` raise `error` after the pieces that were sent so far. Raises `NobodyReads`."""
        self._append(error)

    def close(self) -> None:
        """Stop consuming, and drop the queued pieces. A waiting `send`, and each later call, raises `NobodyReads`."""
        with self._lock:
            self._is_closed = True
            self._items.clear()
        self._slots.release()

    def _append(self, item: tuple[T] | BaseException | None) -> None:
        with self._lock:
            if self._is_closed:
                raise NobodyReads
            self._items.append(item)
            wake = self._wake
        if wake is not None:
            with suppress(RuntimeError):  # the loop is closed
                wake()

    async def pieces(self) -> AsyncGenerator[T, None]:
        """Yield the pieces in order, and `nothing` after `STALL_S` without a piece. Raises the error of `fail`."""
        loop = asyncio.get_running_loop()
        arrived = asyncio.Event()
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
    """Yield the content of a file or a pipe, which a thread reads. Yield b"" after `STALL_S` without new bytes.

    `file` should be unbuffered: Python cannot exit while a thread waits in the buffer of standard input.
    """
    queue = ThreadQueue(b"")
    # The thread is a daemon: nothing can wake it from a silent pipe, and Ctrl-C must not wait for it.
    threading.Thread(target=_read_all, args=(file, queue), name="zactor.fs", daemon=True).start()
    pieces = queue.pieces()
    try:
        async for piece in pieces:
            yield piece
    finally:
        queue.close()


def _read_all(file: Readable, queue: ThreadQueue[bytes]) -> None:
    with suppress(NobodyReads):
        try:
            while (piece := file.read(PIECE_SIZE)) != b"":
                if piece is None:  # a non-blocking pipe has no bytes yet, which is not its end
                    becomes_readable(cast("Any", file).fileno())
                else:
                    queue.send(piece)
        except (OSError, ValueError) as error:  # ValueError: the consumer has closed the file
            queue.fail(error)
        else:
            queue.end()


class LocalSide:
    """The local file system as one side of a planned copy. A thread lists each folder, unless `may_block` is set."""

    def __init__(self, *, may_block: bool = False) -> None:
        self._may_block = may_block

    async def stat(self, path: str, follow: bool) -> LocalStat:
        """Return the kind, size and mode of a local path; with `follow`, of the target of a link."""
        return _local_stat(path, follow=follow)

    async def entries(self, folder: str) -> dict[str, LocalStat | OSError]:
        """Return the entries of a folder by name, sorted. An entry that cannot be examined has its error."""
        return _local_entries(folder) if self._may_block else await asyncio.to_thread(_local_entries, folder)

    async def place(self, path: str, follow: bool) -> str:
        """Return a path with its links resolved. A link in the last name is resolved only with `follow`."""
        return _local_place(path, follow=follow)


def _local_stat(path: str, *, follow: bool = False) -> LocalStat:
    try:
        status = os.stat(path, follow_symlinks=follow)
    except OSError as error:
        if error.errno == errno.ELOOP:  # a circle of links counts as a link that leads nowhere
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
    """Make a local symbolic link. An existing link is replaced; a file or a folder of that name raises OSError."""
    if os.path.islink(path):
        os.unlink(path)
    os.symlink(target, path)


@contextmanager
def whole_file(name: str | Path, mode: int = 0o666, *, keep_part: bool = False) -> Iterator[IO[bytes]]:
    """Open a local file for writing, so that the file appears at `name` only if the `with` block succeeds.

    The block writes to a hidden temporary file beside `name`, which is removed after a failure. With `keep_part` the
    temporary file is `part_of(name)`: it stays after a failure, and the next attempt appends to it.

    A link at `name` stays, and the link's target is replaced. As with cp(1), a replaced file keeps its mode, owner and
    extended attributes, and a new file gets `mode` less the umask. Raises OSError.
    """
    path, replaced = _replaced_file(os.fspath(name))  # texts, since `Path` costs a small file a fifth of its time
    hidden = part_of(Path(path)).name if keep_part else f".{secrets.token_hex(8)}.part"
    part = path[: path.rfind("/") + 1] + hidden
    if not keep_part:
        _unfinished.add(part)
    wanted = (mode if replaced is None else replaced.st_mode) & 0o777
    first = wanted | OWN_BITS if replaced is None else OWN_BITS  # a later attempt must be able to open the part
    try:
        file = open(part, "ab" if keep_part else "xb", opener=partial(os.open, mode=first))  # noqa: SIM115
    except OSError as error:
        _unfinished.discard(part)
        error.filename = path  # the user does not know the temporary name
        raise
    try:
        with file:
            yield file
            file.flush()
            with suppress(OSError):  # some file systems have no modes
                if replaced is not None:
                    _take_rights(Path(path), replaced, file.fileno())
                elif wanted & OWN_BITS != OWN_BITS:
                    os.fchmod(file.fileno(), os.fstat(file.fileno()).st_mode & wanted)
        os.replace(part, path)
    except BaseException as error:
        if isinstance(error, OSError) and error.errno in _NO_SPACE and not error.filename:
            error.filename = path
        if not keep_part:
            with suppress(FileNotFoundError):  # an interrupt came just after the rename
                os.unlink(part)
        raise
    finally:
        _unfinished.discard(part)


def _take_rights(path: Path, replaced: os.stat_result, handle: int) -> None:
    """Give an open file the owner, mode and extended attributes of the file at `path`, as far as this user may."""
    with suppress(OSError):
        os.fchown(handle, -1, replaced.st_gid)
        os.fchown(handle, replaced.st_uid, -1)
    copy_xattrs(path, handle)
    has_group = os.fstat(handle).st_gid == replaced.st_gid
    os.fchmod(handle, replaced.st_mode & (0o777 if has_group else 0o707))  # another group must gain nothing


def make_local_folder(path: str, mode: int) -> bool:
    """Make a folder with `mode` less the umask, but open to its owner. Return False if the folder exists already."""
    is_new = not os.path.isdir(path)
    os.makedirs(path, mode & 0o1777 | stat.S_IRWXU, exist_ok=True)
    return is_new


def _replaced_file(path: str) -> tuple[str, os.stat_result | None]:
    """Return the path that a write to `path` replaces, behind any link, and its status if it exists."""
    try:
        status = os.lstat(path)
    except FileNotFoundError:
        return path, None
    if stat.S_ISLNK(status.st_mode):
        path = os.path.realpath(path, strict=True)
        status = os.stat(path)
    if stat.S_ISDIR(status.st_mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    return path, status


@contextmanager
def no_parts_after_signals() -> Iterator[None]:
    """Within the block, let SIGTERM and SIGHUP remove the temporary files of `whole_file` before the process ends."""

    def end(number: int, _frame: object) -> None:
        for part in list(_unfinished):
            with suppress(OSError):
                os.unlink(part)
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
    """Return the hidden path beside `path` at which `--resume` keeps the unfinished file. Its name is a hash."""
    return path.with_name(f".{blake2b(os.fsencode(path.name), digest_size=8).hexdigest()}.part")


@contextmanager
def progress_bar(what: str, size: int | None, *, quiet: bool = False) -> Iterator[Callable[[int], None] | None]:
    """Draw a progress bar with the label `what` on standard error. `size` is the total in bytes, if known.

    The block gets a function to call with the bytes so far. It gets None if `quiet` is set, or without a terminal.
    """
    if quiet or not takes_escapes(sys.stderr):
        yield None
        return
    label = harmless(readable(what))
    drawn = -BAR_STEP_BYTES  # so that the first call draws

    def show(done: int) -> None:
        nonlocal drawn
        if done - drawn >= BAR_STEP_BYTES or done == size:
            drawn = done
            redraw_line(render_bar(label, done, size))

    try:
        yield show
    finally:
        redraw_line("")


def render_bar(what: str, done: int, size: int | None) -> str:
    """Return the line of a progress bar, such as `notes.txt [######------]  50% 2MiB`."""
    if size is None:
        return f"{what} {format_size(done)}"
    share = min(1.0, done / size) if size else 1.0
    filled = int(share * BAR_WIDTH)
    return f"{what} [{'#' * filled}{'-' * (BAR_WIDTH - filled)}] {share:4.0%} {format_size(done)}"
