"""How a client gets a topology's address book: the protocol `Books`, and the source for a client with the folder."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec

from zactor.errors import UserError
from zactor.live.book import Book
from zactor.live.home.book_signal import BookSignalReceiver

if TYPE_CHECKING:
    from zactor.live.home.folders import Home

BOOK = "book.json"

LOOK_S = 0.02
"""The seconds between two reads of a book whose launcher sends no signal. A restart of a process takes longer."""

STOPPED_LOOK_S = 0.15
"""The seconds between two checks while the topology is down. A launcher needs longer to start its processes."""


class Books(Protocol):
    """A source of the successive address books of the topology `name`."""

    name: str

    def look(self) -> tuple[str, Book | None]:
        """Return a name for the current run, or "", and the run's book if that has changed since the last call.

        Raises `UserError` if there will be no book, and OSError if a later call may succeed.
        """

    async def wait(self) -> None:
        """Wait until `look` may have news. Call `look` after each wait."""

    def close(self) -> None:
        """Close the connections of this source."""


class BookFile:
    """Reads the address book that a launcher writes: of the current run of `home`, or always at `path`.

    A killed launcher leaves its book behind. With both arguments, the home's lock shows when the run of `path` is over.
    """

    def __init__(self, home: Home | None, path: Path | None = None) -> None:
        self.name = "" if home is None else home.name
        self._home = home
        self.runs = None if home is None else home.folder / "runs"
        self._path = path
        self._has_run = False  # whether the run of `path` was seen to hold the lock
        self._seen: tuple[Path, int, int] | None = None  # path, time of change, inode
        self._is_stopped = False
        self._is_impatient = home is not None and home.patience_s is not None  # limits the wait for the first book
        self._began_s = time.monotonic()
        self._receiver: BookSignalReceiver | None = None

    def look(self) -> tuple[str, Book | None]:
        """Return the path of the book, and the book if its file has changed. See `Books.look`."""
        try:
            return self._look()
        except OSError:
            self.close()  # the change is still unread, and no further signal may come: poll instead
            raise

    def _look(self) -> tuple[str, Book | None]:
        path = self._present_path()
        self._is_stopped = path is None
        if path is None:
            self._seen = None  # a launcher that takes the run over may leave its book as it is
            return "", None
        try:
            status = path.stat()
            seen = (path, status.st_mtime_ns, status.st_ino)
            if seen == self._seen:
                return str(path), None
            book = _read(path)
        except FileNotFoundError:  # the processes have not started yet, or the folder of an old run was removed
            if self._home is not None and self._is_impatient:
                self._home.check_patience(time.monotonic() - self._began_s)
            return str(path), None
        self._seen = seen
        self._is_impatient = False
        return str(path), book

    def _present_path(self) -> Path | None:
        """Return the path of the book, or None if nothing runs."""
        if self._home is None:
            return self._path
        lock = self._home.running()
        if self._path is None:
            return None if lock is None else self._home.run_folder(lock.run) / BOOK
        if lock is not None and lock.run == self._path.parent.name:
            self._has_run = True
            return self._path
        return None if self._has_run else self._path

    async def wait(self) -> None:
        """Wait until the launcher signals a new address book, or for a short time while no launcher is connected."""
        if self._receiver is not None:
            await self._receiver.received.wait()
            self._receiver = None
            return
        await asyncio.sleep(STOPPED_LOOK_S if self._is_stopped else LOOK_S)
        if self._home is not None and not self._is_stopped and not self._is_impatient:
            with contextlib.suppress(OSError, UserError):  # the launcher starts or ends
                self._receiver = BookSignalReceiver(self._home.sockets)

    def close(self) -> None:
        """Close the connection by which the launcher signals new address books."""
        if self._receiver is not None:
            self._receiver.close()


def _read(path: Path) -> Book:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Book)
    except msgspec.MsgspecError as problem:
        raise UserError(f"{path}: {problem}; was it written by another version of zactor?") from None
