"""A file that is open on a mount: a stored version, and the changes that wait on the local disk.

All descriptors that have opened the same version share one `OpenFile`, as they share a file of a local disk. Its
*draft* is a local file without a name, so a mount that is killed leaves nothing of it.

    change     the draft has                      `store`
    append     the bytes behind the version       appends them to whatever has the name now
    rewrite    the whole file                     replaces the version, or raises ESTALE

The caller holds `lock` during each method that changes something. So no write meets a store in progress.
"""

from __future__ import annotations

import asyncio
import errno
import os
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import IO, Literal, NamedTuple

from ..messages import READ_SIZE, AlreadyExists, IsAFolder, NotAFolder, NotFound, OtherVersion
from ..operations import Kind, Stat
from .reading import ReadAhead, StoredVersion
from .remote import Remote
from .reservations import Reservation


class FileStatus(NamedTuple):
    """The status of a file, folder or link, for stat(2)."""

    kind: Kind
    size: int
    mode: int
    mtime_ns: int


def version_of(stat: Stat | None) -> int | None:
    """Return the version of a file, or None for a missing file."""
    return None if stat is None else stat.inode


class Descriptor:
    """One `open` of a file, with all its duplicates. `opener` is the id of the thread that has opened the file."""

    def __init__(self, file: OpenFile, opener: int, flags: int) -> None:
        self.file = file
        self.opener = opener
        self.may_read = flags & os.O_ACCMODE != os.O_WRONLY
        self.may_write = flags & os.O_ACCMODE != os.O_RDONLY
        self.has_changes = False  # it has made, cut or written the file since the last store
        self.last_writer: int | None = None  # a thread
        self.ahead: ReadAhead | None = None
        self.error: OSError | None = None  # why its changes were discarded
        self.is_broken = False  # `error` stays, since later writes would make a file with holes

    def raise_error(self) -> None:
        """Raise the error by which the descriptor has lost changes, if there is one."""
        error = self.error
        if not self.is_broken:
            self.error = None
        if error is not None:
            raise OSError(error.errno, error.strerror)


class OpenFile:
    """The file at `path`, based on the version `stat`. With None it is a new file, which only this mount knows yet."""

    def __init__(self, remote: Remote, folder: Path, path: str, stat: Stat | None, mode: int = 0) -> None:
        self.path = path
        self.has_name = True
        self.stat = stat
        self.mode = mode if stat is None else stat.mode
        self.size = 0 if stat is None else stat.size
        self.mtime_ns = time.time_ns() if stat is None else stat.mtime_ns
        self.change: Literal["append", "rewrite"] | None = "append" if stat is None else None
        self.version: StoredVersion | None = None  # opened only for those who need the stored bytes
        self.reservation: Reservation | None = None
        self.descriptors: list[Descriptor] = []
        self.uses_cache = False  # the kernel has read it for `mmap` or `sendfile`
        self.lock = asyncio.Lock()
        self._remote = remote
        self._folder = folder
        self._draft: IO[bytes] | None = None
        self._draft_start = self.size  # the bytes before it are only in the stored version

    @property
    def status(self) -> FileStatus:
        """The file as its descriptors see it."""
        return FileStatus("file", self.size, self.mode, self.mtime_ns)

    def refresh(self, stat: Stat) -> None:
        """Take the mode and the time from a later `Stat` of the same version."""
        self.stat = stat
        self.mode = stat.mode
        if self.change is None:
            self.mtime_ns = stat.mtime_ns

    # --- reading
    async def read(self, descriptor: Descriptor, start: int, size: int) -> bytes:
        """Return up to `size` bytes from `start` on, with the changes that are not stored yet. Needs no lock."""
        if self.version is None and start < self._draft_start:
            async with self.lock:
                await self._open_version()
        end = min(start + size, self.size)
        border = min(max(start, self._draft_start), end)
        local = os.pread(self._open_draft().fileno(), end - border, border) if border < end else b""
        if start >= border:
            return local
        assert self.version is not None, "it was opened above"
        if descriptor.ahead is None or descriptor.ahead.version is not self.version:
            descriptor.ahead = ReadAhead(self.version)
        return await descriptor.ahead.read(start, border) + local

    async def _open_version(self) -> StoredVersion:
        """Return the stored version, and open it if necessary. Raises ESTALE if the name has another one by now."""
        if self.version is None:
            try:
                version = await StoredVersion.open(self._remote, self.path)
            except FileNotFoundError:
                raise self._stale() from None
            if version_of(version.stat) != version_of(self.stat):
                await version.close()
                raise self._stale()
            self.version = version
        return self.version

    # --- changing the draft
    async def write(self, content: bytes, offset: int | None) -> int:
        """Write at `offset`, or with None at the end. Return how many bytes the local disk has taken."""
        if offset is not None:
            await self._begin_rewrite(self.size)
        start = self.size if offset is None else offset
        written = os.pwrite(self._open_draft().fileno(), content, start)
        self.change = self.change or "append"
        self.size = max(self.size, start + written)
        self.mtime_ns = time.time_ns()
        return written

    async def truncate(self, size: int) -> None:
        """Cut the file, or fill it up with zeros."""
        await self._begin_rewrite(size)
        os.ftruncate(self._open_draft().fileno(), size)
        self.size = size
        self.mtime_ns = time.time_ns()

    async def _begin_rewrite(self, kept_size: int) -> None:
        """Copy the first `kept_size` bytes into the draft, as far as it lacks them."""
        end = min(kept_size, self._draft_start)
        if end:
            ahead = ReadAhead(await self._open_version())
            for start in range(0, end, READ_SIZE):
                piece = await ahead.read(start, min(start + READ_SIZE, end))
                if os.pwrite(self._open_draft().fileno(), piece, start) < len(piece):
                    raise OSError(errno.ENOSPC, f"the local disk of {self._folder} is full", self.path)
        self._draft_start = 0
        self.change = "rewrite"

    def _open_draft(self) -> IO[bytes]:
        if self._draft is None:
            self._draft = tempfile.TemporaryFile(dir=self._folder, buffering=0)  # noqa: SIM115 - `discard` closes it
        return self._draft

    # --- storing
    async def store(self) -> None:
        """Make the changes a new version. A file without a name keeps them to itself."""
        if self.change is not None and self.has_name:
            await (self._append() if self.change == "append" else self._replace())
        self.end_reservation()
        for descriptor in self.descriptors:
            descriptor.has_changes = False
            descriptor.last_writer = None

    async def _replace(self) -> None:
        draft = self._open_draft()
        draft.seek(0)
        async with self._remote.calling(self.path) as progress:
            try:
                stored = await self._remote.files.put(
                    draft,
                    self.path,
                    size=self.size,
                    mode=self.mode if self.stat is None else None,
                    replace=self.stat is not None,
                    expected=None if self.stat is None else self.stat.inode,
                    mtime_ns=self.mtime_ns,
                    progress=progress,
                )
            except (OtherVersion, AlreadyExists, NotFound, IsAFolder, NotAFolder) as error:
                raise self._stale() from error
        self.change = None
        self.refresh(stored)
        await self._close_version()  # the draft has all of the new version

    async def _append(self) -> None:
        files = self._remote.files
        stored = self.stat
        start = 0 if stored is None else stored.size
        async with self._remote.calling(self.path) as progress:
            if self.size > start:
                draft = self._open_draft()
                draft.seek(start)
                stored = await files.append(draft, self.path, size=self.size - start, mode=self.mode, progress=progress)
            elif stored is None:
                try:
                    stored = await files.create(self.path, mode=self.mode, mtime_ns=self.mtime_ns)
                except AlreadyExists:
                    stored = await files.stat(self.path)
        self.stat = stored
        self.discard()
        if self.version is not None:
            await self._follow_append()

    async def _follow_append(self) -> None:
        """Let the readers go on with the present version, which may have the appends of others, too."""
        await self._close_version()
        with suppress(OSError):  # the append is made, and a read will try again
            self.version = await StoredVersion.open(self._remote, self.path)
            self.stat = self.version.stat
            self.discard()

    def discard(self) -> None:
        """Drop the draft, and go back to the stored version. A new file is gone then."""
        if self._draft is not None:
            self._draft.close()
            self._draft = None
        self.change = None
        self.size = self._draft_start = 0 if self.stat is None else self.stat.size
        if self.stat is not None:
            self.refresh(self.stat)

    def end_reservation(self) -> None:
        """Let the empty file of `O_EXCL` stay, also if the mount is killed."""
        if self.reservation is not None:
            self.reservation.end()
            self.reservation = None

    async def close(self) -> None:
        """Drop all that is not stored, and release the version."""
        self.discard()
        reservation = self.reservation
        self.reservation = None
        if reservation is not None:
            await reservation.undo(self._remote)
        await self._close_version()

    async def _close_version(self) -> None:
        version = self.version
        self.version = None
        if version is not None:
            await version.close()

    def _stale(self) -> OSError:
        return OSError(errno.ESTALE, "another writer has changed the file since it was opened", self.path)
