"""A file that is open on a mount: a stored version, and the changes that wait on the local disk.

All descriptors that have opened the same version share one `OpenFile`, as they share a file of a local disk. Its
*draft* is a local file without a name, so a mount that is killed leaves nothing of it.

    change     the draft has                  `store`
    append     the bytes behind the version   appends them to the file, whichever version that has by then
    rewrite    the whole file                 replaces the version, or raises ESTALE

An open file moves on to a later version only if that has the same bytes and more (`Stat.origin`). Other clients may
append before this mount does, so the place of an append is known only once it is stored. Readers get it only then.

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
from typing import IO, Literal

from msgspec.structs import replace

from ..messages import CHUNK_SIZE_MAX, CHUNKS_MAX, READ_SIZE, AlreadyExists, NoRoom, NotAFolder, NotFound, OtherVersion
from ..operations import Guard, Place, SetSettings, Settings, Stat, StoreFile
from .nodes import Node
from .reading import ReadAhead, StoredVersion
from .remote import Remote, Seen, refusal
from .reservations import Reservation

FILE_SIZE_MAX = CHUNKS_MAX * CHUNK_SIZE_MAX

NO_SETTINGS = Settings()


class Descriptor:
    """One `open` of a file, with all its duplicates. `opener` is a thread of the process that has opened it."""

    def __init__(self, node: Node, file: OpenFile, opener: int, flags: int) -> None:
        self.node = node
        self.file = file
        self.opener = opener
        self.may_read = flags & os.O_ACCMODE != os.O_WRONLY
        self.may_write = flags & os.O_ACCMODE != os.O_RDONLY
        self.appends = bool(flags & os.O_APPEND)
        self.has_changes = False  # it has made, cut or written the file since the last store
        self.has_only_emptied = False  # by `O_TRUNC`; it has neither written nor cut the file since
        self.lacks_lock = False  # its last request for a lock waits, or has failed
        self.is_synchronous = False  # its last write had `O_SYNC` or `O_DSYNC`
        self.last_writer: int | None = None  # a thread
        self.ahead: ReadAhead | None = None
        self.error: OSError | None = None  # why its changes were discarded
        self.is_broken = False  # `error` stays, since later writes would make a file with holes

    @property
    def is_locked_out(self) -> bool:
        """Whether it has emptied the file only on the way to a lock, as `exec 9> file; flock 9` does, and has none."""
        return self.has_only_emptied and self.lacks_lock

    def raise_error(self) -> None:
        """Raise the error by which the descriptor has lost changes, if there is one."""
        error = self.error
        if not self.is_broken:
            self.error = None
        if error is not None:
            raise OSError(error.errno, error.strerror)


class OpenFile:
    """The file of `node`, based on the version `stat`. With a `place` it is new, and only this mount knows it yet."""

    def __init__(
        self, remote: Remote, folder: Path, node: Node, stat: Stat, lock: asyncio.Lock, place: Place | None = None
    ) -> None:
        self.node = node  # the latest one, which knows the name best
        self.era = node.era
        self.stat = stat
        self.lock = lock
        self.place = place
        self.has_name = True  # false once this mount has removed or replaced it
        self.is_gone = False  # another client has removed or replaced it
        self.change: Literal["append", "rewrite"] | None = None if place is None else "rewrite"
        self.size = stat.size
        self.settings = NO_SETTINGS  # which the next store sets
        self.version: StoredVersion | None = None  # opened only for those who need the stored bytes
        self.reservation: Reservation | None = None
        self.descriptors: list[Descriptor] = []
        self.is_storing = False
        self.checked_s = time.monotonic()  # when the servers last told of the file
        self._remote = remote
        self._folder = folder
        self._whole: IO[bytes] | None = None  # the draft of a rewrite; after its store, a copy of the version
        self._tail: IO[bytes] | None = None  # the draft of an append
        self._changed_ns = 0
        self._index = 0  # of the log, at which `stat` was the newest version
        self._changes = 0  # `Remote.changes` after this mount has last changed the stored file

    @property
    def status(self) -> Stat:
        """The file as its descriptors see it."""
        if self.change is None and self.settings is NO_SETTINGS:  # by identity: `set_later` makes a new object
            return self.stat
        given = {name: getattr(self.settings, name) for name in Settings.__struct_fields__}
        shown = {name: value for name, value in given.items() if value is not None}
        return replace(self.stat, size=self.size, ctime_ns=self._ctime_ns, **shown)

    @property
    def _ctime_ns(self) -> int:
        """The ctime of a file with changes."""
        return max(self._changed_ns, self._remote.change_times.shown(self.stat).ctime_ns)

    @property
    def has_readers(self) -> bool:
        """Whether a descriptor may need the stored bytes."""
        return any(each.may_read or not each.appends for each in self.descriptors)

    # --- later versions
    def is_newer_than(self, seen: Seen) -> bool:
        """Return whether an answer about the file may be from before this version."""
        return self.is_storing or self._changes > seen.changes or self._index > seen.found.index

    def leads_to(self, stat: Stat) -> bool:
        """Return whether the descriptors may go on with a version: the same, or one that none can tell from appends."""
        if stat.inode == self.stat.inode:
            return True
        return self.change != "rewrite" and (stat.origin == self.stat.origin or not self.has_readers)

    def note(self, seen: Seen) -> bool:
        """Take the settings from an answer about the file. Return whether `follow` has work."""
        stat = seen.found.stat
        self.checked_s = time.monotonic()
        if self.place is not None or self.is_newer_than(seen):
            return False
        if stat is None:
            self.is_gone = True
            return False
        self._index = seen.found.index
        self._take_settings(stat)
        return stat.inode != self.stat.inode and self.leads_to(stat)

    def note_change(self, stat: Stat) -> None:
        """Take the settings from the outcome of a change that this mount has made."""
        self._changes = self._remote.changes
        self._take_settings(stat)

    def _take_settings(self, stat: Stat) -> None:
        if stat.inode == self.stat.inode:
            self.stat = stat
        else:
            # These belong to the file. Size and inode stay those of the open version.
            self.stat = replace(self.stat, mode=stat.mode, owner=stat.owner, group=stat.group)

    async def follow(self, stat: Stat) -> None:
        """Move on to a later version, if this one `leads_to` it. If that has gone already, stay."""
        later = await self._open_later(stat)
        if later is not None:
            await self.move_to(*later)

    async def _open_later(self, stat: Stat) -> tuple[Stat, StoredVersion | None] | None:
        """Return the version to go on with, which is `stat` or a later one, and its content if that is needed."""
        if stat.inode == self.stat.inode or not self.leads_to(stat):
            return None
        if not self.has_readers:
            return stat, None
        with suppress(FileNotFoundError):
            version = await StoredVersion.open(self._remote, self.node, self.stat.id)
            if self.leads_to(version.stat):
                return version.stat, version
            await version.close()
        return None

    async def move_to(self, stat: Stat, version: StoredVersion | None) -> None:
        """Go on with this version or one that it `leads_to`. Appends that wait stay behind the new end."""
        unneeded = version
        if stat.inode != self.stat.inode:
            self.size += stat.size - self.stat.size
            self._whole = _closed(self._whole)
            unneeded = self.version
            self.version = version
        elif self.version is None:
            unneeded = None
            self.version = version
        self.stat = stat
        if unneeded is not None:
            await unneeded.close()

    async def need_content(self) -> None:
        """Open the stored version, unless its bytes are at hand. Raises ESTALE if that version has gone."""
        if self.version is None and self._whole is None and self.stat.size:
            try:
                self.version = await StoredVersion.open(self._remote, self.node, self.stat.id, self.stat.inode)
            except FileNotFoundError:
                raise self._stale() from None

    # --- reading
    async def read(self, descriptor: Descriptor, start: int, size: int) -> bytes:
        """Return up to `size` bytes from `start` on, with the changes that are not stored yet. Needs no lock."""
        if self.version is None and self._whole is None and start < self.stat.size:
            async with self.lock:
                await self.need_content()
        border = self.size if self.change == "rewrite" else self.stat.size
        end = min(start + size, border)
        tail = b""
        if self._tail is not None and not self.has_name and start + size > border:
            tail = os.pread(self._tail.fileno(), start + size - max(start, border), max(start - border, 0))
        if start >= end:
            return tail
        if self._whole is not None:
            return os.pread(self._whole.fileno(), end - start, start) + tail
        version = self.version
        assert version is not None, "it was opened above"
        if descriptor.ahead is None or descriptor.ahead.version is not version:
            descriptor.ahead = ReadAhead(version)
        try:
            return await descriptor.ahead.read(start, end) + tail
        except OSError:
            if self.version is version:
                raise
        return await self.read(descriptor, start, size)  # the version was released for a longer one meanwhile

    async def last_byte(self, descriptor: Descriptor) -> bytes:
        """Return the last byte of a file that is not empty, also of an append that waits."""
        if self._tail is not None:
            return os.pread(self._tail.fileno(), 1, self.size - self.stat.size - 1)
        return await self.read(descriptor, self.size - 1, 1)

    # --- changing the draft
    async def write(self, content: bytes | memoryview, offset: int | None) -> int:
        """Write at `offset`, or with None at the end. Return how many bytes the local disk has taken."""
        start = self.size if offset is None else offset
        self._check_size(start + len(content))
        if offset is None and self.size == self.stat.size == 0 and self.place is None and self.reservation is None:
            self.discard()  # an empty log that was emptied stays the same for those who follow it
        if offset is None and self.change != "rewrite":
            self._tail = self._tail or self._new_draft()
            written = os.pwrite(self._tail.fileno(), content, start - self.stat.size)
            self.change = "append"
        else:
            written = os.pwrite((await self._begin_rewrite(self.size)).fileno(), content, start)
        self.size = max(self.size, start + written)
        self.set_later(Settings(mtime_ns=time.time_ns()))
        return written

    async def truncate(self, size: int) -> None:
        """Cut the file, or fill it up with zeros."""
        self._check_size(size)
        os.ftruncate((await self._begin_rewrite(size)).fileno(), size)
        self.size = size
        self.set_later(Settings(mtime_ns=time.time_ns()))

    def set_later(self, settings: Settings) -> None:
        """Show settings at once, and leave them to the next store."""
        given = {name: getattr(settings, name) for name in Settings.__struct_fields__}
        self.settings = replace(self.settings, **{name: value for name, value in given.items() if value is not None})
        self._changed_ns = time.time_ns()

    def _check_size(self, size: int) -> None:
        if size > FILE_SIZE_MAX:
            raise refusal(errno.EFBIG, self.node)

    async def _begin_rewrite(self, kept_size: int) -> IO[bytes]:
        """Return a draft that has at least the first `kept_size` bytes of the file."""
        if self._whole is None:
            self._whole = await self._fetch(min(kept_size, self.stat.size))
        self.change = "rewrite"
        if self._tail is not None:
            for start in range(self.stat.size, min(kept_size, self.size), READ_SIZE):
                self._write_all(self._whole, os.pread(self._tail.fileno(), READ_SIZE, start - self.stat.size), start)
            self._tail = _closed(self._tail)
        return self._whole

    async def _fetch(self, size: int) -> IO[bytes]:
        """Return a new draft with the first `size` bytes of the version."""
        if not size:
            return self._new_draft()
        await self.need_content()
        assert self.version is not None, "the version has bytes"
        ahead = ReadAhead(self.version)
        draft = self._new_draft()
        try:
            for start in range(0, size, READ_SIZE):
                self._write_all(draft, await ahead.read(start, min(start + READ_SIZE, size)), start)
        except BaseException:
            draft.close()
            raise
        return draft

    def _write_all(self, draft: IO[bytes], piece: bytes, start: int) -> None:
        if os.pwrite(draft.fileno(), piece, start) < len(piece):
            raise OSError(errno.ENOSPC, f"the local disk of {self._folder} is full", str(self.node))

    def _new_draft(self) -> IO[bytes]:
        return tempfile.TemporaryFile(dir=self._folder, buffering=0)

    # --- storing
    async def store(self) -> None:
        """Make the changes a new version. A file without a name keeps them to itself.

        Raises `FileExistsError` if the name of a new file is taken.
        """
        if self.change is not None and self.has_name:
            self.is_storing = True
            try:
                await (self._append() if self.change == "append" else self._replace())
            finally:
                self.is_storing = False
        self.end_reservation()
        for descriptor in self.descriptors:
            descriptor.has_changes = False
            descriptor.last_writer = None

    async def _replace(self) -> None:
        if self.place is None and not self.size and not self.stat.size:
            await self._touch()
            return
        expected = self.stat.inode if self.place is None else None
        self.stat = await self._send(
            self._whole, self.size, StoreFile(Guard(), self.stat.id, None, self.settings, expected, self.place)
        )
        self.place = None
        self.change = None
        self.settings = NO_SETTINGS
        await self._close_version()  # the draft has all of the new version

    async def _touch(self) -> None:
        """Store an empty file that was emptied. It keeps its version, so those who open a lock file do not conflict."""
        change = SetSettings(self._remote.guard(self.era), self.stat.id, self.settings, self.stat.inode)
        with self._remote.changing():
            async with self._remote.calling(self.node, is_patient=True):
                with suppress(OtherVersion, NotFound):  # then the other change counts as the later one
                    stored = await self._remote.metadata.change(change, Stat)
                    self._remote.change_times.note(stored, self._ctime_ns)
                    self.stat = stored
        self._changes = self._remote.changes
        self.discard()

    async def _append(self) -> None:
        change = StoreFile(Guard(), self.stat.id, None, Settings(mtime_ns=self.settings.mtime_ns), is_append=True)
        stored = await self._send(self._tail, self.size - self.stat.size, change)
        later = None
        with suppress(OSError):  # the append is made, and the next read at the end tries again
            later = await self._open_later(stored)
        self.discard()  # only now, so that the size never goes back
        if later is not None:
            await self.move_to(*later)

    async def _send(self, draft: IO[bytes] | None, size: int, change: StoreFile) -> Stat:
        remote = self._remote
        remote.check_era(self.era, self.node)
        remote.guard(self.era)  # so that nothing is uploaded in vain
        if draft is not None:
            draft.seek(0)
        with remote.changing():
            async with remote.calling(self.node, is_patient=True) as progress:
                try:
                    stored = await remote.by_id.store(
                        draft or b"", size, change, lambda: remote.guard(self.era), progress
                    )
                except AlreadyExists as error:
                    raise refusal(errno.EEXIST, self.node) from error
                except (OtherVersion, NotFound, NotAFolder) as error:
                    raise self._stale() from error
                except NoRoom as error:
                    await remote.refuse_if_servers_away(self.node, error)
                    raise
        remote.change_times.note(stored, self._ctime_ns)
        self._changes = remote.changes
        self.checked_s = time.monotonic()
        return stored

    def discard(self) -> None:
        """Drop the drafts, and go back to the stored version. A new file is gone then."""
        if self.change == "rewrite":  # else `_whole` is a copy of the stored version, and still serves reads
            self._whole = _closed(self._whole)
        self._tail = _closed(self._tail)
        self.change = None
        self.settings = NO_SETTINGS
        self.size = self.stat.size

    def end_reservation(self) -> None:
        """Let the empty file of `O_EXCL` stay, also if the mount is killed."""
        if self.reservation is not None:
            self.reservation.end()
            self.reservation = None

    async def close(self) -> None:
        """Drop all that is not stored, and release the version."""
        self.discard()
        self._whole = _closed(self._whole)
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
        return stale(self.node)


def stale(node: Node) -> OSError:
    """Return the error for a writer that another one has overtaken."""
    return OSError(errno.ESTALE, "another writer has changed the file since it was opened", str(node))


def _closed(draft: IO[bytes] | None) -> IO[bytes] | None:
    """Close a draft, if there is one, and return None in its place."""
    if draft is not None:
        draft.close()
    return None
